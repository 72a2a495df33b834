//! The result of a query.

use crate::series::Series;

#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    pub value: Value,
    pub warnings: Vec<String>,
    pub infos: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Scalar(i64, f64),
    String(i64, String),
    /// Each series has one point or one histogram.
    Vector(Vec<Series>),
    /// Sorted by labels.
    Matrix(Vec<Series>),
}
