//! Sets of `_idx`, and the conditions for them by which DuckDB skips row groups. Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use raftduck_model::PartitionId;

use crate::apply::aliases::Aliases;

/// Sorted, with gaps between them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Ranges(Vec<(u64, u64)>);

impl Ranges {
    /// Returns the parts of the range that are new.
    pub(crate) fn insert(&mut self, range: RangeInclusive<u64>) -> Vec<RangeInclusive<u64>> {
        let (first, last) = range.into_inner();
        let start = self.0.partition_point(|(_, end)| end.saturating_add(1) < first);
        let end = self.0.partition_point(|(begin, _)| *begin <= last.saturating_add(1));
        let (mut new, mut next, mut joined) = (Vec::new(), Some(first), (first, last));
        for &(begin, end) in &self.0[start..end] {
            new.extend(next.filter(|next| *next < begin).map(|next| next..=begin - 1));
            (next, joined) = (end.checked_add(1), (joined.0.min(begin), joined.1.max(end)));
        }
        new.extend(next.filter(|next| *next <= last).map(|next| next..=last));
        self.0.splice(start..end, [joined]);
        new
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The lowest number that it lacks.
    pub(crate) fn floor(&self) -> u64 {
        self.0.first().filter(|(first, _)| *first == 0).map_or(0, |(_, last)| last.saturating_add(1))
    }

    fn condition(&self) -> String {
        let each = self.0.iter().map(|range| match range {
            (first, u64::MAX) => format!("_idx >= {first}"),
            (first, last) => format!("_idx BETWEEN {first} AND {last}"),
        });
        Vec::from_iter(each).join(" OR ")
    }
}

/// The condition for the rows within their partition's ranges, and for their padding. None if there are no ranges.
pub(crate) fn inside(all: &BTreeMap<PartitionId, Ranges>, aliases: &Aliases) -> Option<String> {
    let mut groups = BTreeMap::<&Ranges, Vec<PartitionId>>::new();
    let mut any = Ranges::default();
    for (part, ranges) in all.iter().filter(|(_, ranges)| ranges.len() > 0) {
        groups.entry(ranges).or_default().push(*part);
        ranges.0.iter().for_each(|(first, last)| drop(any.insert(*first..=*last)));
    }
    let term =
        |(ranges, parts): (&Ranges, Vec<_>)| format!("{} AND ({})", aliases.rows_of_all(parts), ranges.condition());
    match Vec::from_iter(groups.into_iter().map(term)).as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        // DuckDB compares only conditions on one column with the statistics of row groups.
        terms => Some(format!("({}) AND ({})", any.condition(), terms.join(" OR "))),
    }
}

/// The condition for all other rows of these partitions. None if there are no ranges.
pub(crate) fn outside(all: &BTreeMap<PartitionId, Ranges>, aliases: &Aliases) -> Option<String> {
    let floor = all.values().map(Ranges::floor).min()?;
    let mut above = all.clone();
    above.values_mut().for_each(|ranges| ranges.0.retain(|(_, last)| *last >= floor));
    let highest = above.values().filter_map(|ranges| Some(ranges.0.last()?.1)).max();
    // The first comparison spares most rows the others.
    let rest = highest.zip(inside(&above, aliases)).map(|(last, inside)| format!("(_idx > {last} OR NOT ({inside}))"));
    (floor > 0).then(|| format!("_idx >= {floor}")).into_iter().chain(rest).reduce(|one, next| one + " AND " + &next)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use duckdb::Connection;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn ranges_and_their_conditions_have_the_numbers_that_were_inserted(
            inserted in prop::collection::vec((1_u32..3, 0_u64..3, 0_u64..14, 0_u64..6), 0..7),
        ) {
            let mut all = BTreeMap::from([1, 2].map(|part| (PartitionId(part), Ranges::default())));
            let mut model = BTreeSet::new();
            for (part, is_later, first, length) in inserted {
                let range = is_later.min(1) * first..=first + length;
                let new = all.get_mut(&PartitionId(part)).unwrap().insert(range.clone());
                let expected = Vec::from_iter(range.filter(|index| model.insert((part, *index))));
                prop_assert_eq!(Vec::from_iter(new.into_iter().flatten()), expected);
            }
            let connection = Connection::open_in_memory().unwrap();
            let rows = |condition: String| -> BTreeSet<(u32, u64)> {
                let sql = format!("FROM range(1, 3) p(_part), range(20) i(_idx) WHERE {condition}");
                let mut statement = connection.prepare(&sql).unwrap();
                statement.query_map([], |row| row.try_into()).unwrap().map(Result::unwrap).collect()
            };
            prop_assert_eq!(&rows(inside(&all, &Aliases::default()).unwrap_or("false".into())), &model);
            prop_assert_eq!(rows(outside(&all, &Aliases::default()).unwrap_or("true".into())), &rows("true".into()) - &model);
        }
    }

    #[test]
    fn a_common_floor_is_one_comparison() {
        let all = BTreeMap::from([1, 2].map(|part| (PartitionId(part), Ranges(vec![(0, 9)]))));
        assert_eq!(outside(&all, &Aliases::default()).unwrap(), "_idx >= 10");
    }
}
