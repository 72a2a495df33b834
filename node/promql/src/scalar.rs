//! Expressions with one number for each step.

use crate::matrix::Matrix;
use crate::operator::Operator;

pub(crate) enum Scalar {
    Constant(f64),
    Time,
    /// The only series of this pipeline, or NaN where it has no point.
    Output(usize),
    Binary(Operator, Box<Scalar>, Box<Scalar>),
}

impl Scalar {
    pub(crate) fn binary(operator: Operator, left: Self, right: Self) -> Self {
        let is_constant = matches!((&left, &right), (Self::Constant(_), Self::Constant(_)));
        let scalar = Self::Binary(operator, Box::new(left), Box::new(right));
        if is_constant { Self::Constant(scalar.at(0, &[])) } else { scalar }
    }

    pub(crate) fn at(&self, time: i64, outputs: &[Matrix]) -> f64 {
        let value = match self {
            Self::Constant(value) => Some(*value),
            Self::Time => Some(time as f64 / 1000.0),
            Self::Output(id) => outputs[*id].first().and_then(|series| {
                series.points.binary_search_by_key(&time, |&(time, _)| time).ok().map(|index| series.points[index].1)
            }),
            Self::Binary(operator, left, right) => {
                let left = left.at(time, outputs);
                operator.apply(left, right.at(time, outputs), left)
            }
        };
        value.unwrap_or(f64::NAN)
    }

    /// Whether it is known only when all series were added.
    pub(crate) fn reads_series(&self) -> bool {
        match self {
            Self::Constant(_) | Self::Time => false,
            Self::Output(_) => true,
            Self::Binary(_, left, right) => left.reads_series() || right.reads_series(),
        }
    }
}
