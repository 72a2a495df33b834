//! Decodes the requests of remote write.

use bytes::Bytes;
use raftduck_control::Problem;

use super::histogram;
use super::proto::{Histogram, Label, RequestV2, STALE_BITS, Sample, SeriesList};
use crate::batch::Batch;
use crate::message;
use crate::series::{Series, label_set};
use crate::tables::TIMES;

/// The text of its labels, its value and its time.
type Exemplar = (Result<String, String>, f64, i64);

pub(super) fn decode_v1(body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    for sent in message::decode::<SeriesList>(body, &mut batch.budget)?.timeseries {
        let exemplars = sent.exemplars.iter().map(|one| (label_set(pairs(&one.labels)), one.value, one.timestamp));
        push(batch, || Series::new(pairs(&sent.labels)), &sent.samples, &sent.histograms, exemplars)?;
    }
    Ok(())
}

pub(super) fn decode_v2(body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    let RequestV2 { symbols, timeseries } = message::decode(body, &mut batch.budget)?;
    for sent in timeseries {
        let series = || Series::new(resolve(&sent.labels_refs, &symbols)?);
        let exemplars = sent
            .exemplars
            .iter()
            .map(|one| (resolve(&one.labels_refs, &symbols).and_then(label_set), one.value, one.timestamp));
        push(batch, series, &sent.samples, &sent.histograms, exemplars)?;
    }
    Ok(())
}

fn pairs(labels: &[Label]) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|label| (&*label.name, &*label.value))
}

fn resolve<'a>(references: &[u32], symbols: &'a [String]) -> Result<impl Iterator<Item = (&'a str, &'a str)>, String> {
    let symbol = move |reference: &u32| symbols.get(*reference as usize).map(String::as_str);
    match references.as_chunks() {
        (pairs, []) if references.iter().all(|reference| symbol(reference).is_some()) => {
            Ok(pairs.iter().filter_map(move |[name, value]| symbol(name).zip(symbol(value))))
        }
        _ => Err("labels are not pairs of the request's symbols".to_owned()),
    }
}

fn push<'a>(
    batch: &mut Batch,
    series: impl FnOnce() -> Result<Series<'a>, String>,
    samples: &[Sample],
    histograms: &[Histogram],
    exemplars: impl ExactSizeIterator<Item = Exemplar>,
) -> Result<(), Problem> {
    let count = samples.len() + histograms.len() + exemplars.len();
    // It has only metadata.
    if count == 0 {
        return Ok(());
    }
    let Ok(series) = series().inspect_err(|reason| batch.rejected.add(count, reason)) else { return Ok(()) };
    for &Sample { bits, timestamp } in samples {
        match micros(timestamp) {
            Ok(time) => series.push_sample(batch, time, (bits != STALE_BITS).then_some(f64::from_bits(bits)))?,
            Err(reason) => batch.rejected.add(1, format_args!("{}: {reason}", series.name)),
        }
    }
    for sent in histograms {
        match (micros(sent.timestamp), histogram::decode(sent)) {
            (Ok(time), Ok(histogram)) => series.push_histogram(batch, time, &histogram)?,
            (Err(reason), _) | (_, Err(reason)) => batch.rejected.add(1, format_args!("{}: {reason}", series.name)),
        }
    }
    for (labels, value, timestamp) in exemplars {
        match (micros(timestamp).map_err(String::from), labels) {
            (Ok(time), Ok(labels)) => series.push_exemplar(batch, time, value, &labels)?,
            (Err(reason), _) | (_, Err(reason)) => batch.rejected.add(1, format_args!("{}: {reason}", series.name)),
        }
    }
    Ok(())
}

fn micros(millis: i64) -> Result<i64, &'static str> {
    millis.checked_mul(1_000).filter(|time| TIMES.contains(time)).ok_or("a time is not in the years 1 to 9999")
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::super::proto::{ExemplarV2, TimeSeriesV2};
    use super::*;
    use crate::batch::Budget;

    #[test]
    fn valid_series_are_kept_with_canonical_labels() {
        let series = |refs: &[u32], bits, timestamp| TimeSeriesV2 {
            labels_refs: refs.into(),
            samples: vec![Sample { bits, timestamp }],
            exemplars: Vec::from_iter((timestamp == 2).then(|| ExemplarV2 {
                labels_refs: vec![3, 2],
                value: 1.5,
                timestamp,
            })),
            histograms: Vec::new(),
        };
        let mut timeseries = vec![
            series(&[4, 3, 1, 2, 3, 4, 2, 0], f64::NAN.to_bits(), 1),
            series(&[1, 2], STALE_BITS, 2),
            series(&[1, 2], 0, i64::MAX),
        ];
        let invalid = [&[3, 4][..], &[1, 2, 3], &[1, 9], &[1, 2, 0, 3], &[1, 2, 3, 3, 3, 4]];
        timeseries.extend(invalid.map(|refs| series(refs, 0, 0)));
        let request = RequestV2 { symbols: ["", "__name__", "up", "a", "ü\""].map(String::from).into(), timeseries };
        let mut batch = Batch::new(Budget::of(1 << 20));
        decode_v2(request.encode_to_vec().into(), &mut batch).unwrap();
        assert_eq!(
            batch.lines("metric_samples"),
            [r#"up|{"a":"ü\"","ü\"":"a"}|1970-01-01T00:00:00.001|NaN"#, "up|{}|1970-01-01T00:00:00.002|"]
        );
        assert_eq!(batch.lines("metric_exemplars"), [r#"up|{}|1970-01-01T00:00:00.002|1.5|{"a":"up"}"#]);
        assert_eq!(batch.rejected.count, 6);
    }
}
