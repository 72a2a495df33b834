//! Finds a table's columns, or a STRUCT's fields, by the names in a body.

use std::collections::HashMap;

use raftduck_model::limits;

/// Up to this many names, comparing all of them is faster than a lookup.
const FEW: usize = 16;

/// Remembers the last position and an index between lookups in a list of names.
#[derive(Default)]
pub(crate) struct NameLookup {
    /// The position after the last match: most bodies have the names in the list's order.
    next: usize,
    /// Positions by lower-case name. Filled once a body has the names in another order.
    by_name: HashMap<String, usize>,
}

impl NameLookup {
    /// The position of the first item in `all` with this name, ignoring case.
    pub(crate) fn find<T>(&mut self, name: &str, all: &[T], name_of: impl Fn(&T) -> &str) -> Option<usize> {
        // Most names have the same case as in the list, and comparing that is faster.
        let is = |one: &T| name_of(one) == name || name_of(one).eq_ignore_ascii_case(name);
        let next = self.next % all.len().max(1);
        let place = if all.get(next).is_some_and(is) {
            Some(next)
        } else if all.len() <= FEW || name.len() > limits::NAME_BYTES {
            // A name can be as long as the body, so it is not copied.
            all.iter().position(is)
        } else {
            if self.by_name.is_empty() {
                // In reverse order, so that the first of equal names is kept.
                let names = all.iter().enumerate().rev();
                self.by_name = names.map(|(place, one)| (name_of(one).to_ascii_lowercase(), place)).collect();
            }
            self.by_name.get(&name.to_ascii_lowercase()).copied()
        };
        self.next = place.map_or(0, |place| place + 1);
        place
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn names_in_another_order_are_not_looked_for_one_by_one() {
        let all: Vec<String> = (0..1_000).map(|place| format!("Name{place}")).collect();
        let (mut places, compared) = (NameLookup::default(), Cell::new(0));
        for (place, name) in all.iter().enumerate().rev() {
            let found = places.find(&name.to_lowercase(), &all, |one| {
                compared.set(compared.get() + 1);
                one
            });
            assert_eq!(found, Some(place));
        }
        assert!(compared.get() < 5 * all.len(), "{compared:?}");
    }

    #[test]
    fn the_first_of_equal_names_is_found_whatever_their_number() {
        for count in [1, FEW, 2 * FEW] {
            let names = (0..count).map(|place| format!("c{place}"));
            let all: Vec<String> = names.chain(["a".to_owned(), "A".to_owned()]).collect();
            let find = |name: &str| NameLookup::default().find(name, &all, |one| one);
            assert_eq!((find("A"), find("C0"), find("b"), find(&"b".repeat(300))), (Some(count), Some(0), None, None));
        }
    }
}
