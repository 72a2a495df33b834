//! Decodes the requests of remote write.

use bytes::Bytes;
use prost::Message;
use prost::encoding::WireType::LengthDelimited;
use raftduck_control::Problem;

use super::histogram;
use super::proto::{Histogram, Label, Points, RequestV1, RequestV2, STALE_BITS, Sample, TimeSeriesV2};
use crate::batch::Batch;
use crate::message::{self, Footprint, take_field};
use crate::series::{MAX_LABELS, Series, label_set};
use crate::tables::TIMES;

/// The text of its labels, its value and its time.
type Exemplar = (Result<String, String>, f64, i64);

const NAME_AND_LABELS: usize = 1 + MAX_LABELS;
const USUAL_LABELS: usize = 16;
const NOT_UTF8: &str = "a label is not UTF-8";
const MALFORMED: &str = "a label is not the expected protobuf message";

pub(super) fn decode_v1(body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    for encoded in message::decode::<RequestV1>(body, &mut batch.budget)?.timeseries {
        let Some(sent) = decode_series::<Points>(encoded.clone(), batch)? else { continue };
        let series = || Series::new(labels_in(&encoded)?.into_iter());
        let exemplars = sent.exemplars.iter().map(|one| (text(pairs(&one.labels)), one.value, one.timestamp));
        push(batch, series, &sent.samples, &sent.histograms, exemplars)?;
    }
    Ok(())
}

pub(super) fn decode_v2(body: Bytes, batch: &mut Batch) -> Result<(), Problem> {
    let RequestV2 { symbols, timeseries } = message::decode(body, &mut batch.budget)?;
    let symbols: Vec<_> = symbols.iter().map(|symbol| str::from_utf8(symbol).ok()).collect();
    for encoded in timeseries {
        let Some(sent) = decode_series::<TimeSeriesV2>(encoded, batch)? else { continue };
        let series = || Series::new(resolve(&sent.labels_refs, &symbols)?.into_iter());
        let exemplars =
            sent.exemplars.iter().map(|one| (text(resolve(&one.labels_refs, &symbols)), one.value, one.timestamp));
        push(batch, series, &sent.samples, &sent.histograms, exemplars)?;
    }
    Ok(())
}

fn decode_series<T: Message + Default + Footprint>(encoded: Bytes, batch: &mut Batch) -> Result<Option<T>, Problem> {
    let series = message::decode_record(encoded, &mut batch.budget)?;
    Ok(series.inspect_err(|reason| batch.rejected.add(1, format_args!("a series: {reason}"))).ok())
}

/// At most one more than a series may have, which is enough to reject it.
type Labels<'a> = Result<Vec<(&'a str, &'a str)>, &'static str>;

fn pairs(labels: &[Label]) -> Labels<'_> {
    let pairs = labels.iter().map(|label| str::from_utf8(&label.name).ok().zip(str::from_utf8(&label.value).ok()));
    pairs.take(NAME_AND_LABELS + 1).collect::<Option<_>>().ok_or(NOT_UTF8)
}

/// The labels of an encoded `TimeSeries`.
fn labels_in(mut series: &[u8]) -> Labels<'_> {
    let mut labels = Vec::with_capacity(USUAL_LABELS);
    while !series.is_empty() && labels.len() <= NAME_AND_LABELS {
        match take_field(&mut series) {
            Some((1, LengthDelimited, label)) => labels.push(name_and_value(label)?),
            Some((1, ..)) | None => return Err(MALFORMED),
            Some(_) => {}
        }
    }
    Ok(labels)
}

fn name_and_value(mut label: &[u8]) -> Result<(&str, &str), &'static str> {
    let (mut name, mut value): (&[u8], &[u8]) = (&[], &[]);
    while !label.is_empty() {
        match take_field(&mut label) {
            Some((1, LengthDelimited, text)) => name = text,
            Some((2, LengthDelimited, text)) => value = text,
            Some((1 | 2, ..)) | None => return Err(MALFORMED),
            Some(_) => {}
        }
    }
    str::from_utf8(name).ok().zip(str::from_utf8(value).ok()).ok_or(NOT_UTF8)
}

fn resolve<'a>(references: &[u32], symbols: &[Option<&'a str>]) -> Labels<'a> {
    let invalid = "labels are not pairs of the request's symbols";
    let symbol = |reference: &u32| symbols.get(*reference as usize).ok_or(invalid)?.ok_or(NOT_UTF8);
    let (pairs, []) = references.as_chunks::<2>() else { return Err(invalid) };
    pairs.iter().take(NAME_AND_LABELS + 1).map(|[name, value]| Ok((symbol(name)?, symbol(value)?))).collect()
}

fn text(labels: Labels<'_>) -> Result<String, String> {
    label_set(labels?.into_iter())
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
        match nanos(timestamp) {
            Ok(time) => series.push_sample(batch, time, (bits != STALE_BITS).then_some(f64::from_bits(bits)))?,
            Err(reason) => batch.rejected.add(1, format_args!("{}: {reason}", series.name)),
        }
    }
    for sent in histograms {
        match (nanos(sent.timestamp), histogram::decode(sent)) {
            (Ok(time), Ok(histogram)) => series.push_histogram(batch, time, &histogram)?,
            (Err(reason), _) | (_, Err(reason)) => batch.rejected.add(1, format_args!("{}: {reason}", series.name)),
        }
    }
    for (labels, value, timestamp) in exemplars {
        match (nanos(timestamp).map_err(String::from), labels) {
            (Ok(time), Ok(labels)) => series.push_exemplar(batch, time, value, &labels)?,
            (Err(reason), _) | (_, Err(reason)) => batch.rejected.add(1, format_args!("{}: {reason}", series.name)),
        }
    }
    Ok(())
}

fn nanos(millis: i64) -> Result<i128, &'static str> {
    let micros = millis.checked_mul(1_000).filter(|time| TIMES.contains(time));
    micros.map(|micros| i128::from(micros) * 1_000).ok_or("a time is not in the years 1 to 9999")
}

#[cfg(test)]
mod tests {
    use super::super::proto::{Exemplar, ExemplarV2, TimeSeries};
    use super::*;
    use crate::batch::Budget;

    const NOT_TEXT: &[u8] = b"caf\xe9";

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
        let invalid = [&[3, 4][..], &[1, 2, 3], &[1, 9], &[1, 2, 0, 3], &[1, 2, 3, 3, 3, 4], &[1, 2, 3, 5]];
        timeseries.extend(invalid.map(|refs| series(refs, 0, 0)));
        let symbols =
            ["", "__name__", "up", "a", "ü\""].map(Bytes::from).into_iter().chain([NOT_TEXT.into()]).collect();
        let timeseries = timeseries.iter().map(|series| series.encode_to_vec().into()).collect();
        let request = RequestV2 { symbols, timeseries };
        let mut batch = Batch::new(Budget::of(1 << 20));
        decode_v2(request.encode_to_vec().into(), &mut batch).unwrap();
        assert_eq!(
            batch.lines("metric_samples"),
            [r#"up|{"a":"ü\"","ü\"":"a"}|1970-01-01T00:00:00.001|NaN"#, "up|{}|1970-01-01T00:00:00.002|"]
        );
        assert_eq!(batch.lines("metric_exemplars"), [r#"up|{}|1970-01-01T00:00:00.002|1.5|{"a":"up"}"#]);
        assert_eq!(batch.rejected.count, 7);
    }

    #[test]
    fn an_invalid_series_or_exemplar_of_version_1_is_rejected_alone() {
        let labels = |name: Bytes| vec![Label { name: "__name__".into(), value: name }];
        let series = |name| TimeSeries {
            labels: labels(name),
            samples: vec![Sample::default()],
            exemplars: vec![Exemplar { labels: labels(NOT_TEXT.into()), ..Exemplar::default() }],
            histograms: Vec::new(),
        };
        let timeseries = [series(NOT_TEXT.into()).encode_to_vec(), vec![0x0a, 9], series("up".into()).encode_to_vec()];
        let request = RequestV1 { timeseries: timeseries.map(Bytes::from).into() };
        let mut batch = Batch::new(Budget::of(1 << 20));
        decode_v1(request.encode_to_vec().into(), &mut batch).unwrap();
        assert_eq!(batch.lines("metric_samples"), ["up|{}|1970-01-01T00:00:00|0.0"]);
        assert_eq!(batch.rejected.count, 4);
    }

    #[test]
    fn labels_are_read_as_prost_reads_them_whichever_byte_is_changed() {
        let label = |name: &'static str, value: &'static str| Label { name: name.into(), value: value.into() };
        let labels = vec![label("__name__", "up"), label("a", ""), label("", "ü"), label("b", "c")];
        let whole = TimeSeries { labels, ..TimeSeries::default() }.encode_to_vec();
        for (place, byte) in (0..whole.len()).flat_map(|place| (0..=u8::MAX).map(move |byte| (place, byte))) {
            let mut changed = whole.clone();
            changed[place] = byte;
            // Such a series is rejected before its labels are read.
            if Points::decode(&changed[..]).is_err() {
                continue;
            }
            let decoded = TimeSeries::footprint(&changed, 0).and_then(|_| TimeSeries::decode(&changed[..]).ok());
            let expected = decoded.as_ref().and_then(|series| pairs(&series.labels).ok());
            let found = Points::footprint(&changed, 0).and_then(|_| labels_in(&changed).ok());
            assert_eq!(found, expected, "{changed:?}");
        }
    }
}
