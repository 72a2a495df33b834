//! Decodes the requests of remote write.

use bytes::Bytes;
use raftduck_control::Problem;

use super::histogram;
use super::proto::{Histogram, RequestV2, STALE_BITS, Sample, SeriesList};
use crate::batch::Batch;
use crate::message;
use crate::series::Series;
use crate::tables::TIMES;

pub(super) fn decode_v1(body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    for sent in message::decode::<SeriesList>(body, &mut batch.budget)?.timeseries {
        let series = || Series::new(sent.labels.iter().map(|label| (&*label.name, &*label.value)));
        push(batch, series, &sent.samples, &sent.histograms)?;
    }
    Ok(())
}

pub(super) fn decode_v2(body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    let RequestV2 { symbols, timeseries } = message::decode(body, &mut batch.budget)?;
    let symbol = |reference: &u32| symbols.get(*reference as usize).map(String::as_str);
    for sent in timeseries {
        let series = || match sent.labels_refs.as_chunks() {
            (pairs, []) if sent.labels_refs.iter().all(|reference| symbol(reference).is_some()) => {
                Series::new(pairs.iter().filter_map(|[name, value]| symbol(name).zip(symbol(value))))
            }
            _ => Err("the labels of a series are not pairs of the request's symbols".to_owned()),
        };
        push(batch, series, &sent.samples, &sent.histograms)?;
    }
    Ok(())
}

fn push<'a>(
    batch: &mut Batch,
    series: impl FnOnce() -> Result<Series<'a>, String>,
    samples: &[Sample],
    histograms: &[Histogram],
) -> Result<(), Problem> {
    let count = samples.len() + histograms.len();
    // It has only metadata or exemplars.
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
    Ok(())
}

fn micros(millis: i64) -> Result<i64, &'static str> {
    millis.checked_mul(1_000).filter(|time| TIMES.contains(time)).ok_or("a time is not in the years 1 to 9999")
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::super::proto::TimeSeriesV2;
    use super::*;
    use crate::batch::Budget;

    #[test]
    fn valid_series_are_kept_with_canonical_labels() {
        let series = |refs: &[u32], bits, timestamp| TimeSeriesV2 {
            labels_refs: refs.into(),
            samples: vec![Sample { bits, timestamp }],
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
        assert_eq!(batch.rejected.count, 6);
    }
}
