//! Native histograms as promqltest writes, makes and compares them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use raftduck_promql::{Histogram, Labels, METRIC_NAME, Sample};
use regex::Regex;

use super::is_close;
use crate::Samples;

/// The endless values of `{{…}}`, `{{…}}+{{…}}` or `{{…}}-{{…}}`.
pub(super) fn sequence(text: &str) -> impl Iterator<Item = Histogram> {
    let (first, rest) = text.split_once("}}").unwrap();
    let (sign, step) = (if rest.starts_with('-') { -1.0 } else { 1.0 }, (!rest.is_empty()).then(|| parse(rest)));
    std::iter::successors(Some(parse(first)), move |last| {
        let Some(step) = &step else { return Some(last.clone()) };
        let add = |counts: &[(i32, f64)], more: &[(i32, f64)]| {
            let mut counts = BTreeMap::from_iter(counts.iter().copied());
            for (index, count) in more {
                let halvings = step.schema - last.schema;
                *counts.entry(((index - 1) >> halvings) + 1).or_default() += sign * count;
            }
            Vec::from_iter(counts)
        };
        Some(Histogram {
            count: last.count + sign * step.count,
            sum: last.sum + sign * step.sum,
            zero_count: last.zero_count + sign * step.zero_count,
            positive: add(&last.positive, &step.positive),
            negative: add(&last.negative, &step.negative),
            is_gauge: last.is_gauge || step.is_gauge,
            ..last.clone()
        })
    })
}

fn parse(text: &str) -> Histogram {
    static FIELD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(\w+): *(?:\[(.*?)\]|([^\s}]+))").unwrap());
    let fields =
        BTreeMap::<&str, &str>::from_iter(FIELD.captures_iter(text).map(|field| field.extract::<2>().1.into()));
    let list =
        |name: &str| fields.get(name).map_or("", |it| *it).split_whitespace().map(|it| it.parse::<f64>().unwrap());
    let number = |name| list(name).next().unwrap_or(0.0);
    Histogram {
        count: number("count"),
        sum: number("sum"),
        schema: number("schema") as i32,
        zero_threshold: number("z_bucket_w"),
        zero_count: number("z_bucket"),
        positive: (number("offset") as i32..).zip(list("buckets")).collect(),
        negative: (number("n_offset") as i32..).zip(list("n_buckets")).collect(),
        custom_bounds: list("custom_values").collect(),
        is_gauge: fields.get("counter_reset_hint") == Some(&"gauge"),
    }
}

/// A histogram with custom buckets for each classic one.
pub(super) fn from_classic(series: &[(Labels, Samples)]) -> Vec<(Labels, Samples)> {
    #[derive(Default)]
    struct Classic {
        buckets: Vec<(f64, f64)>,
        count: Option<f64>,
        sum: f64,
    }
    let mut found = BTreeMap::<Labels, BTreeMap<i64, Classic>>::new();
    for (labels, samples) in series {
        let Some((name, suffix)) = labels.get(METRIC_NAME).and_then(|name| name.rsplit_once('_')) else { continue };
        let others = labels.iter().filter(|label| !["le", METRIC_NAME].contains(&label.0));
        let times = found.entry(others.chain([(METRIC_NAME, name)]).collect()).or_default();
        for (time, sample) in samples {
            let Some(Sample::Float(value)) = *sample else { continue };
            match (suffix, labels.get("le").and_then(|bound| bound.parse::<f64>().ok())) {
                ("bucket", Some(bound)) if !bound.is_nan() => {
                    times.entry(*time).or_default().buckets.push((bound, value))
                }
                ("count", _) => times.entry(*time).or_default().count = Some(value),
                ("sum", _) => times.entry(*time).or_default().sum = value,
                _ => {}
            }
        }
    }
    let convert = |(time, Classic { mut buckets, count, sum }): (i64, Classic)| {
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        buckets.dedup_by_key(|bucket| bucket.0);
        let count = count.unwrap_or(buckets.last()?.1);
        buckets.retain(|bucket| bucket.0 < f64::INFINITY);
        let cumulative = Vec::from_iter([0.0].into_iter().chain(buckets.iter().map(|it| it.1)).chain([count]));
        let positive = (0..).zip(cumulative.windows(2).map(|pair| pair[1] - pair[0])).collect();
        let (schema, custom_bounds) = (Histogram::CUSTOM_SCHEMA, buckets.iter().map(|it| it.0).collect());
        Some((time, Some(Histogram { count, sum, schema, positive, custom_bounds, ..Histogram::default() }.into())))
    };
    found.into_iter().map(|(labels, times)| (labels, times.into_iter().filter_map(convert).collect())).collect()
}

/// A result may be a gauge where the script does not say so.
pub(super) fn is_like(got: &Histogram, wanted: &Histogram) -> bool {
    let are_close = |a: &[(i32, f64)], b: &[(i32, f64)]| {
        let [a, b] = [a, b].map(|counts| Vec::from_iter(counts.iter().filter(|bucket| bucket.1 != 0.0)));
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && is_close(a.1, b.1))
    };
    (got.schema, got.zero_threshold, &got.custom_bounds)
        == (wanted.schema, wanted.zero_threshold, &wanted.custom_bounds)
        && is_close(got.count, wanted.count)
        && is_close(got.sum, wanted.sum)
        && is_close(got.zero_count, wanted.zero_count)
        && are_close(&got.positive, &wanted.positive)
        && are_close(&got.negative, &wanted.negative)
        && (got.is_gauge || !wanted.is_gauge)
}
