//! Reduces a sequence of changes to the stored rows that go, and the new rows that stay.

use std::collections::HashMap;

#[derive(Clone, Debug)]
pub enum Step {
    /// Takes the next row.
    Insert,
    /// Takes the next old key.
    Delete,
    /// Takes both. The columns at these positions keep their values.
    Update { unchanged: Vec<usize> },
}

/// Where a value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Origin {
    Row(usize),
    /// The stored row with the old key of this number.
    Stored(usize),
}

pub(super) struct NewRow {
    pub row: usize,
    pub inherited: Vec<(usize, Origin)>,
}

impl NewRow {
    pub(super) fn origin(&self, column: usize) -> Origin {
        self.inherited.iter().find(|(it, _)| *it == column).map_or(Origin::Row(self.row), |(_, origin)| *origin)
    }
}

pub(super) struct Folded {
    /// The numbers of old keys. Each deletes one stored row, if there is one left.
    pub deleted: Vec<usize>,
    pub inserted: Vec<NewRow>,
}

/// If the key `is_unique`, a new row replaces any other that has it. None if rows or keys are missing.
pub(super) fn fold(steps: &[Step], old_keys: &[&[u8]], new_keys: &[&[u8]], is_unique: bool) -> Option<Folded> {
    let (mut old, mut new) = (old_keys.iter().enumerate(), new_keys.iter().enumerate());
    let (mut pending, mut deleted) = (HashMap::<&[u8], Vec<NewRow>>::new(), Vec::new());
    for step in steps {
        let mut inherited = Vec::new();
        if !matches!(step, Step::Insert) {
            let (number, key) = old.next()?;
            let earlier = pending.get_mut(key).and_then(Vec::pop);
            if let Step::Update { unchanged } = step {
                let origin = |column| earlier.as_ref().map_or(Origin::Stored(number), |row| row.origin(column));
                inherited.extend(unchanged.iter().map(|column| (*column, origin(*column))));
            }
            if earlier.is_none() || is_unique {
                deleted.push((number, earlier.is_none() && !inherited.is_empty()));
            }
        }
        if !matches!(step, Step::Delete) {
            let (row, key) = new.next()?;
            let rows = pending.entry(key).or_default();
            if is_unique {
                rows.clear();
            }
            rows.push(NewRow { row, inherited });
        }
    }
    // A row that will be replaced need not be looked up.
    let is_replaced = |number: usize| is_unique && pending.get(old_keys[number]).is_some_and(|rows| !rows.is_empty());
    deleted.retain(|(number, is_read)| *is_read || !is_replaced(*number));
    let mut inserted = Vec::from_iter(pending.into_values().flatten());
    inserted.sort_unstable_by_key(|new| new.row);
    Some(Folded { deleted: deleted.into_iter().map(|(number, _)| number).collect(), inserted })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each key is one letter.
    fn folded(steps: &[Step], old: &str, new: &str, is_unique: bool) -> (Vec<usize>, Vec<(usize, Origin)>) {
        let [old, new] = [old, new].map(|keys| Vec::from_iter(keys.as_bytes().chunks(1)));
        let Folded { deleted, inserted } = fold(steps, &old, &new, is_unique).unwrap();
        (deleted, inserted.iter().map(|new| (new.row, new.origin(1))).collect())
    }

    #[test]
    fn a_delete_after_an_upsert_reaches_the_stored_row_but_not_a_second_equal_one() {
        assert_eq!(folded(&[Step::Insert, Step::Delete], "a", "a", true), (vec![0], vec![]));
        assert_eq!(folded(&[Step::Insert, Step::Delete], "a", "a", false), (vec![], vec![]));
    }

    #[test]
    fn an_unchanged_value_follows_its_row_through_several_keys() {
        let update = Step::Update { unchanged: vec![1] };
        assert_eq!(
            folded(&[update.clone(), update.clone()], "ab", "ba", true),
            (vec![0, 1], vec![(1, Origin::Stored(0))])
        );
        assert_eq!(folded(&[Step::Insert, update], "a", "aa", true), (vec![], vec![(1, Origin::Row(0))]));
    }
}
