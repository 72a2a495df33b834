//! Infers the fields of a STRUCT.

use std::collections::HashMap;

use super::InferredType;

/// The fields of all values so far, in order of appearance.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Fields {
    /// The number of fields and lists at any depth. Counting them again for each value would take too long.
    pub count: usize,
    pub all: Vec<(String, InferredType)>,
    /// Positions by lower-case name, for values that have the fields in another order. The last fields may be missing.
    places: HashMap<String, usize>,
}

impl Fields {
    pub(crate) fn add(&mut self, name: String, seen: InferredType) {
        self.count += 1 + seen.fields();
        self.all.push((name, seen));
    }

    /// Adds the fields of another value, which are mostly in the same order.
    pub(crate) fn join(&mut self, more: Self) {
        for (place, (name, seen)) in more.all.into_iter().enumerate() {
            let found = self.find(place, &name);
            match found.and_then(|place| self.all.get_mut(place)) {
                Some((_, guess)) => {
                    let before = guess.fields();
                    guess.take(seen);
                    self.count = self.count - before + guess.fields();
                }
                None => self.add(name, seen),
            }
        }
    }

    fn find(&mut self, likely: usize, name: &str) -> Option<usize> {
        if self.all.get(likely).is_some_and(|(known, _)| known.eq_ignore_ascii_case(name)) {
            return Some(likely);
        }
        for (place, (known, _)) in self.all.iter().enumerate().skip(self.places.len()) {
            self.places.insert(known.to_ascii_lowercase(), place);
        }
        self.places.get(&name.to_ascii_lowercase()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(names: &[&str], guess: &InferredType) -> Fields {
        let mut fields = Fields::default();
        names.iter().for_each(|name| fields.add((*name).to_owned(), guess.clone()));
        fields
    }

    #[test]
    fn fields_are_found_in_any_order_and_the_count_follows_what_is_known_of_them() {
        let list = InferredType::List(Box::new(InferredType::Boolean));
        let mut all = fields(&["a", "B"], &InferredType::Nothing);
        for (names, guess, known, count) in [
            (&["b", "c"][..], &list, "a B c", 5),
            (&["d", "C", "A"][..], &list, "a B c d", 8),
            (&["D", "b"][..], &InferredType::Boolean, "a B c d", 6),
        ] {
            all.join(fields(names, guess));
            let found: Vec<&str> = all.all.iter().map(|(name, _)| name.as_str()).collect();
            assert_eq!((found.join(" ").as_str(), all.count), (known, count), "{names:?}");
        }
    }
}
