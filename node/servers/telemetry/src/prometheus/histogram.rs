//! Converts native histograms between the spans and deltas of the protocol, and the indexes and counts of the table.

use super::proto::{self, BucketSpan, STALE_BITS};
use crate::series::{Buckets, CUSTOM_BOUNDS, Histogram, SCALES};

/// Prometheus accepts schemas up to this one. Those beyond [`SCALES`] are reduced when they are read.
const FINEST_SCHEMA: i32 = 52;
/// The hint that the counter was not reset since the previous sample.
const NOT_RESET: i32 = 2;

pub(super) fn decode(sent: &proto::Histogram) -> Result<Histogram, &'static str> {
    if sent.sum.to_bits() == STALE_BITS {
        return Ok(Histogram::default());
    }
    if !(*SCALES.start()..=FINEST_SCHEMA).contains(&sent.schema) && sent.schema != CUSTOM_BOUNDS {
        return Err("a histogram's schema is unknown");
    }
    let invalid = "a histogram's spans do not match its buckets, or a count is negative";
    let histogram = Histogram {
        count: Some(sent.count_float.unwrap_or(sent.count_int.unwrap_or(0) as f64)),
        sum: Some(sent.sum),
        scale: sent.schema,
        zero_threshold: sent.zero_threshold,
        zero_count: sent.zero_count_float.unwrap_or(sent.zero_count_int.unwrap_or(0) as f64),
        positive: buckets(&sent.positive_spans, &sent.positive_deltas, &sent.positive_counts).ok_or(invalid)?,
        negative: buckets(&sent.negative_spans, &sent.negative_deltas, &sent.negative_counts).ok_or(invalid)?,
        custom_bounds: sent.custom_values.clone(),
        reset_hint: sent.reset_hint,
    };
    histogram.check()?;
    // Observed NaNs are in no bucket, and the counts of float histograms are rounded.
    if let Some(count) = sent.count_int.filter(|count| !sent.sum.is_nan() && *count < 1 << f64::MANTISSA_DIGITS) {
        let in_buckets: f64 = histogram.positive.counts.iter().chain(&histogram.negative.counts).sum();
        if count as f64 != in_buckets + histogram.zero_count {
            return Err("a histogram's count is not that of its buckets");
        }
    }
    Ok(histogram)
}

fn buckets(spans: &[BucketSpan], deltas: &[i64], counts: &[f64]) -> Option<Buckets> {
    let (mut counts, mut count) = (counts.to_vec(), 0_u64);
    for delta in deltas {
        count = count.checked_add_signed(*delta)?;
        counts.push(count as f64);
    }
    let spanned: usize = spans.iter().map(|span| span.length as usize).sum();
    if spanned != counts.len() || spans.iter().skip(1).any(|span| span.offset < 0) {
        return None;
    }
    let (mut indexes, mut end) = (Vec::with_capacity(spanned), 0_i32);
    for span in spans {
        let start = end.checked_add(span.offset)?;
        end = start.checked_add_unsigned(span.length)?;
        indexes.extend(start..end);
    }
    Some(Buckets { indexes, counts })
}

pub(super) fn encode(stored: Histogram, timestamp: i64) -> proto::Histogram {
    // OTLP has finer scales than Prometheus.
    let schema = stored.scale.min(*SCALES.end());
    let halvings = stored.scale.abs_diff(schema).min(i32::BITS);
    let (positive_spans, positive_counts) = spans(&stored.positive, halvings);
    let (negative_spans, negative_counts) = spans(&stored.negative, halvings);
    proto::Histogram {
        count_float: Some(stored.count.unwrap_or(0.0)),
        sum: if stored.count.is_some() { stored.sum.unwrap_or(0.0) } else { f64::from_bits(STALE_BITS) },
        schema,
        zero_threshold: stored.zero_threshold,
        zero_count_float: Some(stored.zero_count),
        positive_spans,
        positive_counts,
        negative_spans,
        negative_counts,
        // The sample that this hint refers to may never have arrived.
        reset_hint: if stored.reset_hint == NOT_RESET { 0 } else { stored.reset_hint },
        timestamp,
        custom_values: stored.custom_bounds,
        ..proto::Histogram::default()
    }
}

/// Each halving of the resolution merges pairs of buckets.
fn spans(buckets: &Buckets, halvings: u32) -> (Vec<BucketSpan>, Vec<f64>) {
    let (mut spans, mut counts, mut end) = (Vec::<BucketSpan>::new(), Vec::<f64>::new(), 0);
    for (index, count) in buckets.indexes.iter().zip(&buckets.counts) {
        let index = ((i64::from(*index) - 1) >> halvings) + 1;
        if let Some(last) = counts.last_mut().filter(|_| index < end) {
            *last += count;
            continue;
        }
        match spans.last_mut() {
            Some(span) if index == end => span.length += 1,
            _ => spans.push(BucketSpan { offset: (index - end) as i32, length: 1 }),
        }
        counts.push(*count);
        end = index + 1;
    }
    (spans, counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_become_indexes_and_back() {
        let sent = [BucketSpan { offset: -1, length: 3 }, BucketSpan { offset: 3, length: 1 }];
        let stored = buckets(&sent, &[2, 1, -2, 4], &[]).unwrap();
        assert_eq!(stored, Buckets { indexes: vec![-1, 0, 1, 5], counts: vec![2.0, 3.0, 1.0, 5.0] });
        assert_eq!(spans(&stored, 0), (sent.to_vec(), stored.counts.clone()));
        let halved = vec![BucketSpan { offset: 0, length: 2 }, BucketSpan { offset: 1, length: 1 }];
        assert_eq!(spans(&stored, 1), (halved, vec![5.0, 1.0, 5.0]));
        assert_eq!(buckets(&sent, &[2, 1], &[]), None);
        assert_eq!(buckets(&sent, &[2, -3, 1, 1], &[]), None);
    }

    #[test]
    fn only_what_queries_can_read_is_accepted() {
        let two_buckets = |schema: i32, bounds: &[f64]| proto::Histogram {
            count_float: Some(3.0),
            schema,
            positive_spans: vec![BucketSpan { offset: 0, length: 2 }],
            positive_counts: vec![1.0, 2.0],
            custom_values: bounds.to_vec(),
            ..proto::Histogram::default()
        };
        for sent in [two_buckets(-4, &[]), two_buckets(FINEST_SCHEMA, &[]), two_buckets(CUSTOM_BOUNDS, &[1.0])] {
            assert_eq!(decode(&sent).map(|stored| stored.scale), Ok(sent.schema));
        }
        let invalid = [
            two_buckets(-5, &[]),
            two_buckets(FINEST_SCHEMA + 1, &[]),
            two_buckets(CUSTOM_BOUNDS, &[]),
            two_buckets(CUSTOM_BOUNDS, &[1.0, 1.0]),
            two_buckets(CUSTOM_BOUNDS, &[f64::NAN]),
            proto::Histogram { zero_count_float: Some(1.0), ..two_buckets(CUSTOM_BOUNDS, &[1.0]) },
            proto::Histogram { zero_threshold: -1.0, ..two_buckets(0, &[]) },
            proto::Histogram { zero_threshold: f64::NAN, ..two_buckets(0, &[]) },
            proto::Histogram { positive_counts: vec![-1.0, 4.0], ..two_buckets(0, &[]) },
        ];
        for (case, sent) in invalid.iter().enumerate() {
            assert!(decode(sent).is_err(), "{case}");
        }
    }

    #[test]
    fn a_stale_marker_stays_one() {
        let marker = encode(Histogram::default(), 1);
        assert_eq!((marker.sum.to_bits(), decode(&marker)), (STALE_BITS, Ok(Histogram::default())));
    }
}
