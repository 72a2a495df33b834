//! Arithmetic and comparisons on two values.

#[derive(Clone, Copy)]
pub(crate) enum Operator {
    Arithmetic(fn(f64, f64) -> f64),
    /// A comparison that keeps or drops a value.
    Filter(fn(&f64, &f64) -> bool),
    /// A comparison with `bool`, which gives 0 or 1.
    Test(fn(&f64, &f64) -> bool),
}

impl Operator {
    pub(crate) fn new(symbol: &str, is_bool: bool) -> Option<Self> {
        let comparison = if is_bool { Self::Test } else { Self::Filter };
        Some(match symbol {
            "+" => Self::Arithmetic(|a, b| a + b),
            "-" => Self::Arithmetic(|a, b| a - b),
            "*" => Self::Arithmetic(|a, b| a * b),
            "/" => Self::Arithmetic(|a, b| a / b),
            "%" => Self::Arithmetic(|a, b| a % b),
            "^" => Self::Arithmetic(f64::powf),
            "atan2" => Self::Arithmetic(f64::atan2),
            "==" => comparison(f64::eq),
            "!=" => comparison(f64::ne),
            "<" => comparison(f64::lt),
            "<=" => comparison(f64::le),
            ">" => comparison(f64::gt),
            ">=" => comparison(f64::ge),
            _ => return None,
        })
    }

    /// A filter that holds gives `kept`.
    pub(crate) fn apply(self, left: f64, right: f64, kept: f64) -> Option<f64> {
        match self {
            Self::Arithmetic(compute) => Some(compute(left, right)),
            Self::Filter(holds) => holds(&left, &right).then_some(kept),
            Self::Test(holds) => Some(f64::from(holds(&left, &right))),
        }
    }

    pub(crate) fn keeps_name(self) -> bool {
        matches!(self, Self::Filter(_))
    }
}
