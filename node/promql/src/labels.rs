//! The labels that identify a series.

use std::cmp::Ordering;
use std::fmt;

/// The label with the name of the metric.
pub const METRIC_NAME: &str = "__name__";

/// The labels that say what a metric is. Operations that change the meaning of its values drop them.
pub(crate) const METADATA: [&str; 3] = [METRIC_NAME, "__type__", "__unit__"];

/// Sorted by name. An empty value is the same as a missing label, and is not kept.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Labels {
    /// All names and values in a row, so that a series takes two allocations however many labels it has.
    text: String,
    /// Where each name and its value end.
    ends: Vec<(usize, usize)>,
}

impl Labels {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|label| label.0 == name).map(|(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut start = 0;
        self.ends.iter().map(move |&(name, value)| {
            let label = (&self.text[start..name], &self.text[name..value]);
            start = value;
            label
        })
    }

    /// That of the metric, or nothing.
    pub(crate) fn name(&self) -> &str {
        self.get(METRIC_NAME).unwrap_or_default()
    }

    pub(crate) fn filtered(&self, is_kept: impl Fn(&str) -> bool) -> Self {
        Self::from_sorted(&Vec::from_iter(self.iter().filter(|(name, _)| is_kept(name))))
    }

    pub(crate) fn without_metadata(&self) -> Self {
        self.filtered(|name| !METADATA.contains(&name))
    }

    /// With this label set, or removed if the value is empty.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        self.iter().filter(|label| label.0 != name).chain([(name, value)]).collect()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.text.len() + size_of_val(self.ends.as_slice())
    }

    fn from_sorted<N: AsRef<str>, V: AsRef<str>>(labels: &[(N, V)]) -> Self {
        let bytes = labels.iter().map(|(name, value)| name.as_ref().len() + value.as_ref().len()).sum();
        let (mut text, mut ends) = (String::with_capacity(bytes), Vec::with_capacity(labels.len()));
        for (name, value) in labels {
            text.push_str(name.as_ref());
            let name_end = text.len();
            text.push_str(value.as_ref());
            ends.push((name_end, text.len()));
        }
        Self { text, ends }
    }
}

/// Of several values for one name, the first counts.
impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for Labels {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(labels: I) -> Self {
        let mut labels = Vec::from_iter(labels.into_iter().filter(|(_, value)| !value.as_ref().is_empty()));
        labels.sort_by(|a, b| a.0.as_ref().cmp(b.0.as_ref()));
        labels.dedup_by(|a, b| a.0.as_ref() == b.0.as_ref());
        Self::from_sorted(&labels)
    }
}

impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// As in a selector: `{job="api", "service.name"="shop"}`.
impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, (name, value)) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            if is_plain { write!(f, "{comma}{name}={value:?}")? } else { write!(f, "{comma}{name:?}={value:?}")? }
        }
        f.write_str("}")
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
