//! Arithmetic and comparisons on two values.

use crate::annotations::Annotations;
use crate::native::Histogram;
use crate::series::Sample;

#[derive(Clone, Copy)]
pub(crate) struct Operator {
    definition: &'static (&'static str, Floats),
    /// Whether a comparison gives 0 or 1, instead of keeping or dropping a value.
    is_bool: bool,
}

enum Floats {
    Arithmetic(fn(f64, f64) -> f64),
    Comparison(fn(&f64, &f64) -> bool),
    /// It only trims histograms.
    Undefined,
}

static DEFINITIONS: [(&str, Floats); 15] = [
    ("*", Floats::Arithmetic(|a, b| a * b)),
    ("+", Floats::Arithmetic(|a, b| a + b)),
    ("-", Floats::Arithmetic(|a, b| a - b)),
    ("/", Floats::Arithmetic(|a, b| a / b)),
    ("%", Floats::Arithmetic(|a, b| a % b)),
    ("^", Floats::Arithmetic(f64::powf)),
    ("atan2", Floats::Arithmetic(f64::atan2)),
    ("==", Floats::Comparison(f64::eq)),
    ("!=", Floats::Comparison(f64::ne)),
    ("<", Floats::Comparison(f64::lt)),
    ("<=", Floats::Comparison(f64::le)),
    (">", Floats::Comparison(f64::gt)),
    (">=", Floats::Comparison(f64::ge)),
    ("</", Floats::Undefined),
    (">/", Floats::Undefined),
];

impl Operator {
    pub(crate) const TIMES: Self = Self { definition: &DEFINITIONS[0], is_bool: false };

    pub(crate) fn new(symbol: &str, is_bool: bool) -> Option<Self> {
        DEFINITIONS.iter().find(|known| known.0 == symbol).map(|definition| Self { definition, is_bool })
    }

    /// A filter that holds gives `kept`.
    pub(crate) fn apply(self, left: f64, right: f64, kept: f64) -> Option<f64> {
        match self.definition.1 {
            Floats::Arithmetic(compute) => Some(compute(left, right)),
            Floats::Comparison(holds) => self.verdict(holds(&left, &right), kept),
            Floats::Undefined => None,
        }
    }

    /// A filter that holds gives `left`. Where the operator has no meaning, an annotation says so.
    pub(crate) fn apply_to_samples(self, left: Sample, right: Sample, annotations: &mut Annotations) -> Option<Sample> {
        use Sample::{Float as F, Histogram as H};
        let symbol = self.definition.0;
        let result = match (&left, symbol, &right) {
            (F(a), _, F(b)) if self.takes_floats() => return self.apply(*a, *b, *a).map(F),
            (H(a), "==" | "!=", H(b)) => return self.verdict((a == b) == (symbol == "=="), left),
            (H(histogram), "*", F(factor)) | (F(factor), "*", H(histogram)) => {
                Some(Histogram::clone(histogram).times(*factor))
            }
            (H(histogram), "/", F(divisor)) => Some(Histogram::clone(histogram).divided_by(*divisor)),
            (H(histogram), "</" | ">/", F(limit)) => Some(histogram.trimmed(*limit, symbol == "</")),
            (H(a), "+", H(b)) => a.plus(b, annotations),
            (H(a), "-", H(b)) => a.minus(b, annotations).map(|difference| Histogram { is_gauge: true, ..difference }),
            _ => {
                let types = [left, right].map(|it| if matches!(it, F(_)) { "float" } else { "histogram" });
                self.report_types(types, annotations);
                return None;
            }
        };
        if result.is_none() {
            annotations.warn(&format!("incompatible bucket layout encountered for binary operator {symbol}"));
        }
        result.map(Sample::from)
    }

    pub(crate) fn report_types(self, [left, right]: [&str; 2], annotations: &mut Annotations) {
        let (symbol, problem) = (self.definition.0, "incompatible sample types encountered for binary operator");
        annotations.inform(&format!("{problem} {symbol:?}: {left} {symbol} {right}"));
    }

    pub(crate) fn keeps_name(self) -> bool {
        !matches!(self.definition.1, Floats::Arithmetic(_)) && !self.is_bool
    }

    pub(crate) fn takes_floats(self) -> bool {
        !matches!(self.definition.1, Floats::Undefined)
    }

    fn verdict<T: From<f64>>(self, holds: bool, kept: T) -> Option<T> {
        if self.is_bool { Some(f64::from(holds).into()) } else { holds.then_some(kept) }
    }
}
