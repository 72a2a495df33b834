//! Amounts in Kubernetes' notation, mainly of bytes.

use std::fmt;
use std::str::FromStr;

/// A positive number of bytes, parsed from texts such as `512Mi`, `2G` or `1.5Ti`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Bytes(u64);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an amount of bytes: write a number and Mi, Gi or Ti, such as 100Gi")]
pub struct InvalidBytes {
    text: String,
}

/// The suffixes of sizes. Exponents are not supported for bytes, since nobody writes them on purpose.
const UNITS: [(&str, u64); 12] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("Ei", 1 << 60),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
    ("", 1),
];

impl Bytes {
    /// As Kubernetes reads it, in Gi if that is exact.
    pub(crate) fn to_quantity(self) -> String {
        if self.0.is_multiple_of(1 << 30) { format!("{}Gi", self.0 >> 30) } else { self.0.to_string() }
    }

    /// The size that a volume of this size should get if it has so many bytes left: half as much again, in whole GiB.
    pub(crate) fn grown_for(self, free: u64) -> Option<Self> {
        (free < self.0 / 4).then(|| Self(self.0.saturating_add(self.0 / 2).div_ceil(1 << 30).saturating_mul(1 << 30)))
    }
}

impl Bytes {
    pub(crate) fn mebibytes(self) -> u64 {
        self.0.div_ceil(1 << 20)
    }

    /// DuckDB's memory in a container with this limit: a quarter, but at least the 32 MiB that a process needs.
    pub(crate) fn duckdb_share(self) -> Self {
        Self((self.0 / 4).max(32 << 20))
    }
}

impl FromStr for Bytes {
    type Err = InvalidBytes;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        read(text).filter(|bytes| *bytes > 0).map(Self).ok_or_else(|| InvalidBytes { text: text.to_owned() })
    }
}

fn read(text: &str) -> Option<u64> {
    // The program's own flags also accept `GiB`.
    let text = text.strip_suffix('B').filter(|text| text.ends_with('i')).unwrap_or(text);
    // Kubernetes writes fractions of bytes as thousandths: 1.2Ti comes back as 1319413953331200m.
    let (text, parts) = text.strip_suffix('m').map_or((text, 1000), |thousandths| (thousandths, 1_000_000));
    let (number, unit) = UNITS.iter().find_map(|(suffix, unit)| Some((text.strip_suffix(suffix)?, *unit)))?;
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    // Kubernetes keeps three decimal places.
    if whole.is_empty() || part.len() > 3 || !number.chars().all(|c| c.is_ascii_digit() || c == '.') {
        return None;
    }
    let thousandths = format!("{part:0<3}").parse::<u128>().ok()?;
    let total = (whole.parse::<u128>().ok()?.checked_mul(1000)? + thousandths).checked_mul(unit.into())?;
    // Kubernetes cannot represent larger amounts.
    u64::try_from(total / parts).ok().filter(|bytes| *bytes <= i64::MAX as u64)
}

/// Whether two texts stand for the same amount of anything. Kubernetes stores `1.5` as `1500m`, and `1024Mi` as `1Gi`.
pub(crate) fn are_equal(one: &str, other: &str) -> bool {
    one == other || billionths(one).is_some_and(|amount| billionths(other) == Some(amount))
}

/// Whether `one` is known to be a smaller amount than `other`.
pub(crate) fn is_less(one: &str, other: &str) -> bool {
    billionths(one).zip(billionths(other)).is_some_and(|(one, other)| one < other)
}

/// The amount in billionths, the smallest unit that Kubernetes distinguishes.
fn billionths(text: &str) -> Option<u128> {
    let (number, unit) = split(text);
    let known = UNITS.iter().find(|(suffix, _)| *suffix == unit);
    let unit = match (known, unit) {
        (Some((_, unit)), _) => u128::from(*unit) * 1_000_000_000,
        (None, "n") => 1,
        (None, "u") => 1_000,
        (None, "m") => 1_000_000,
        (None, "E") => 10_u128.pow(27),
        (None, exponent) => {
            let exponent: i32 = exponent.strip_prefix(['e', 'E'])?.parse().ok()?;
            10_u128.checked_pow(u32::try_from(exponent.checked_add(9)?).ok()?)?
        }
    };
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{part}").parse().ok()?;
    let scale = 10_u128.checked_pow(u32::try_from(part.len()).ok()?)?;
    Some(digits.checked_mul(unit)?.div_ceil(scale))
}

/// Splits a text into its number and its unit.
fn split(text: &str) -> (&str, &str) {
    let text = text.strip_prefix('+').unwrap_or(text);
    text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()))
}

/// Whether Kubernetes accepts this text as an amount of anything, such as processors: `500m`, `1.5` or `2e3`.
pub(crate) fn is_quantity(text: &str) -> bool {
    let (number, unit) = split(text);
    let is_number = number.chars().any(|c| c.is_ascii_digit()) && number.matches('.').count() <= 1;
    let is_exponent = unit.strip_prefix(['e', 'E']).is_some_and(|exponent| exponent.parse::<i64>().is_ok());
    let is_unit = matches!(unit, "n" | "u" | "m" | "E") || UNITS.iter().any(|(suffix, _)| *suffix == unit);
    is_number && (is_unit || is_exponent)
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffixes_are_kubernetes_own() {
        for (text, bytes) in [
            ("512Mi", 512 << 20),
            ("100Gi", 100 << 30),
            ("1.5Ti", 3 << 39),
            ("2G", 2_000_000_000),
            ("10k", 10_000),
            ("7", 7),
            ("4GiB", 4 << 30),
            ("1.2Ti", 1_319_413_953_331),
            ("1319413953331200m", 1_319_413_953_331),
        ] {
            assert_eq!(text.parse::<Bytes>().unwrap(), Bytes(bytes), "{text}");
        }
    }

    #[test]
    fn quantities_are_what_kubernetes_takes() {
        for text in ["2", "500m", "0.5", ".5", "+1", "16Gi", "1E", "1e3", "2E-3", "100k"] {
            assert!(is_quantity(text), "{text}");
        }
        for text in ["", ".", "Gi", "-1", "16GB", "4GiB", "1.2.3", "2 Gi", "1e", "1e3m", "two"] {
            assert!(!is_quantity(text), "{text}");
        }
    }

    #[test]
    fn amounts_are_equal_in_whatever_words() {
        for (one, other) in
            [("1.5", "1500m"), (".5", "500m"), ("1024Mi", "1Gi"), ("2e3", "2k"), ("1E", "1e18"), ("+1E-3", "1m")]
        {
            assert!(are_equal(one, other) && are_equal(other, one), "{one} {other}");
        }
        for (one, other) in [("1.5", "1501m"), ("1G", "1Gi"), ("1", "one"), ("9e99", "8e99"), ("", "0")] {
            assert!(!are_equal(one, other), "{one} {other}");
        }
    }

    #[test]
    fn what_is_no_amount_is_refused_with_an_example() {
        for text in
            ["", "Gi", "0", "-1Gi", "+1Gi", "1 Gi", "10GB", "1e9", "500m", "1.2.3Gi", ".5Gi", "99999999Ti", "9Ei"]
        {
            let error = text.parse::<Bytes>().unwrap_err();
            assert!(error.to_string().contains("100Gi"), "{text}: {error}");
        }
    }
}
