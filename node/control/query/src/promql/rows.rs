//! Reads series from the rows that stores send.

use std::collections::BTreeMap;

use arrow::array::{
    Array, ArrayRef, AsArray, Float64Array, ListArray, RecordBatch, StringArray, TimestampMicrosecondArray,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, TimeUnit, TimestampMicrosecondType};
use raftduck_promql::{Labels, METRIC_NAME, Matcher};
use raftduck_request::problem::{Code, Problem};

use crate::StatementError;
use crate::cache::MemorySize;
use crate::error::internal;

/// A time in milliseconds, and a value. None is a stale marker.
pub(super) type Sample = (i64, Option<f64>);

/// What a series or one of its labels takes beside its texts.
const ITEM_BYTES: usize = 48;

impl MemorySize for Labels {
    fn bytes(&self) -> usize {
        ITEM_BYTES + self.iter().map(|(name, value)| ITEM_BYTES + name.len() + value.len()).sum::<usize>()
    }
}

pub(super) fn is_selected(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default()))
}

/// The column `name`, and `labels` if it follows.
pub(super) struct SeriesRows {
    names: StringArray,
    labels: Option<StringArray>,
}

impl SeriesRows {
    pub(super) fn of(batch: &RecordBatch) -> Result<Self, StatementError> {
        let texts = |column: &ArrayRef| {
            cast(column, &DataType::Utf8).map(|texts| texts.as_string::<i32>().clone()).map_err(internal)
        };
        let names = texts(batch.columns().first().ok_or_else(unexpected)?)?;
        Ok(Self { names, labels: batch.columns().get(1).map(texts).transpose()? })
    }

    /// Whether a row has the same texts as the one before it.
    pub(super) fn repeats(&self, row: usize) -> bool {
        let repeats = |texts: &StringArray| {
            texts.is_valid(row) && texts.is_valid(row - 1) && texts.value(row) == texts.value(row - 1)
        };
        row > 0 && repeats(&self.names) && self.labels.as_ref().is_none_or(repeats)
    }

    /// The labels of a row, and whether they are spelled as the telemetry server spells them. No two rows that are have
    /// the same labels. But rows from SQL may have other spellings.
    pub(super) fn get(&self, row: usize) -> Result<(Labels, bool), StatementError> {
        let name = self.names.is_valid(row).then(|| self.names.value(row));
        let text = self.labels.as_ref().filter(|texts| texts.is_valid(row)).map(|texts| texts.value(row));
        parse(name, text).map_err(|why| {
            let detail =
                format!("the labels {:.200} of {:.200} {why}", text.unwrap_or_default(), name.unwrap_or_default());
            StatementError::Final(Problem::new(Code::BadValue, detail).hint("update or delete these rows"))
        })
    }
}

fn parse(name: Option<&str>, text: Option<&str>) -> Result<(Labels, bool), String> {
    let mut labels: BTreeMap<String, Option<String>> = serde_json::from_str(text.unwrap_or("{}"))
        .map_err(|error| format!("are not a JSON object of strings: {error}"))?;
    labels.retain(|_, value| value.as_ref().is_some_and(|value| !value.is_empty()));
    if labels.contains_key(METRIC_NAME) {
        return Err(format!("have {METRIC_NAME}, which belongs in the column name"));
    }
    let is_canonical = name.is_some() && text.is_some() && serde_json::to_string(&labels).ok().as_deref() == text;
    let pairs = labels.iter().map(|(label, value)| (label.as_str(), value.as_deref().unwrap_or_default()));
    Ok((pairs.chain([(METRIC_NAME, name.unwrap_or_default())]).collect(), is_canonical))
}

/// The two lists that follow `name` and `labels`. An admin may have created the table with other types of times or numbers.
pub(super) struct SampleRows {
    lists: [ListArray; 2],
    times: TimestampMicrosecondArray,
    values: Float64Array,
}

impl SampleRows {
    pub(super) fn of(batch: &RecordBatch) -> Result<Self, StatementError> {
        let list = |place: usize| batch.columns().get(place)?.as_list_opt::<i32>().cloned();
        let (times, values) = list(2).zip(list(3)).ok_or_else(unexpected)?;
        let lists = [times, values];
        let times = cast(lists[0].values(), &DataType::Timestamp(TimeUnit::Microsecond, None)).map_err(internal)?;
        let values = cast(lists[1].values(), &DataType::Float64).map_err(internal)?;
        // What the cast cannot convert becomes NULL, and would count as a stale marker.
        if values.null_count() > lists[1].values().null_count() {
            return Err(StatementError::Final(Problem::new(Code::BadValue, "the value of a sample is not a number")));
        }
        Ok(Self {
            lists,
            times: times.as_primitive::<TimestampMicrosecondType>().clone(),
            values: values.as_primitive::<Float64Type>().clone(),
        })
    }

    pub(super) fn append(&self, row: usize, samples: &mut Vec<Sample>) -> Result<(), StatementError> {
        let [times, values] = self.lists.each_ref().map(|list| {
            let offsets = list.value_offsets();
            offsets[row] as usize..offsets[row + 1] as usize
        });
        if times.len() != values.len() {
            return Err(unexpected());
        }
        let sample = |(time, value): (usize, usize)| {
            (self.times.value(time).div_euclid(1_000), self.values.is_valid(value).then(|| self.values.value(value)))
        };
        samples.extend(times.zip(values).filter(|(time, _)| self.times.is_valid(*time)).map(sample));
        Ok(())
    }
}

/// Sorts by time, and keeps one sample for each. Lists do not tell which was written first, and each replica may have
/// another order. So the values decide, as in remote read.
pub(super) fn sort_and_deduplicate(samples: &mut Vec<Sample>) {
    if !samples.is_sorted_by(|earlier, later| earlier.0 < later.0) {
        // Lists consist of sorted runs, which the stable sort only merges.
        samples.sort_by_key(|(time, value)| (*time, value.map_or(u64::MAX, f64::to_bits)));
        samples.dedup_by_key(|(time, _)| *time);
    }
}

fn unexpected() -> StatementError {
    StatementError::Internal("the query for series has returned other columns".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_spelling_of_a_series_is_canonical() {
        let (expected, is_canonical) = parse(Some("up"), Some(r#"{"a":"1","b":"é"}"#)).unwrap();
        assert!(is_canonical);
        for text in [
            r#"{"b":"é","a":"1"}"#,
            r#"{"a": "1", "b": "é"}"#,
            r#"{"a":"1","b":"\u00e9"}"#,
            r#"{"a":"1","b":"é","c":""}"#,
            r#"{"a":"1","b":"é","c":null}"#,
        ] {
            assert_eq!(parse(Some("up"), Some(text)), Ok((expected.clone(), false)), "{text}");
        }
        let (bare, is_canonical) = parse(Some("up"), Some("{}")).unwrap();
        assert_eq!((parse(Some("up"), None), is_canonical), (Ok((bare, false)), true));
        for text in ["", "[]", r#"{"a":1}"#, r#"{"__name__":"up"}"#] {
            assert!(parse(Some("up"), Some(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn the_choice_among_duplicates_does_not_depend_on_their_order() {
        let given = [(2, Some(1.0)), (1, None), (1, Some(5.0)), (1, Some(3.0))];
        for turn in 0..given.len() {
            let mut samples = given.to_vec();
            samples.rotate_left(turn);
            sort_and_deduplicate(&mut samples);
            assert_eq!(samples, [(1, Some(3.0)), (2, Some(1.0))]);
        }
    }
}
