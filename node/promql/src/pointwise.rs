//! Functions and operators that map each point of a series by itself.

use std::f64::consts::PI;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::context::Context;
use crate::error::Result;
use crate::matrix::Matrix;
use crate::native::Histogram;
use crate::operator::Operator;
use crate::scalar::Scalar;
use crate::series::{Point, Sample, Series};

/// The calendar repeats after 400 years.
const SECONDS_OF_400_YEARS: i64 = 146_097 * 86_400;

pub(crate) enum Pointwise {
    Function(fn(f64) -> f64),
    /// A function of native histograms, which ignores floats.
    OfHistogram(fn(&Histogram) -> f64),
    Timestamp,
    Round(Scalar),
    Clamp(Scalar, Scalar),
    ScalarLeft(Operator, Scalar),
    ScalarRight(Operator, Scalar),
}

impl Pointwise {
    pub(crate) const NEGATION: Self = Self::ScalarLeft(Operator::TIMES, Scalar::Constant(-1.0));

    /// The function of this name whose only argument is a vector.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Some(Self::Function(match name {
            "abs" => f64::abs,
            "acos" => f64::acos,
            "acosh" => f64::acosh,
            "asin" => f64::asin,
            "asinh" => f64::asinh,
            "atan" => f64::atan,
            "atanh" => f64::atanh,
            "ceil" => f64::ceil,
            "cos" => f64::cos,
            "cosh" => f64::cosh,
            "deg" => |value| value * (180.0 / PI),
            "exp" => f64::exp,
            "floor" => f64::floor,
            "ln" => f64::ln,
            "log10" => f64::log10,
            "log2" => f64::log2,
            "rad" => |value| value * (PI / 180.0),
            "sgn" => |value| if value == 0.0 { value } else { value.signum() },
            "sin" => f64::sin,
            "sinh" => f64::sinh,
            "sqrt" => f64::sqrt,
            "tan" => f64::tan,
            "tanh" => f64::tanh,
            "day_of_month" => |value| calendar(value, |time, _| time.day().into()),
            "day_of_week" => |value| calendar(value, |time, _| time.weekday().to_sunday_zero_offset().into()),
            "day_of_year" => |value| calendar(value, |time, _| time.day_of_year().into()),
            "days_in_month" => |value| calendar(value, |time, _| time.days_in_month().into()),
            "hour" => |value| calendar(value, |time, _| time.hour().into()),
            "minute" => |value| calendar(value, |time, _| time.minute().into()),
            "month" => |value| calendar(value, |time, _| time.month().into()),
            "year" => |value| calendar(value, |time, years| i64::from(time.year()) + years),
            "histogram_avg" => return Some(Self::OfHistogram(|histogram| histogram.sum / histogram.count)),
            "histogram_count" => return Some(Self::OfHistogram(|histogram| histogram.count)),
            "histogram_stddev" => return Some(Self::OfHistogram(|histogram| histogram.variance().sqrt())),
            "histogram_stdvar" => return Some(Self::OfHistogram(Histogram::variance)),
            "histogram_sum" => return Some(Self::OfHistogram(|histogram| histogram.sum)),
            _ => return None,
        }))
    }

    pub(crate) fn apply(&self, series: &mut Series, context: &mut Context) -> Result<()> {
        if let Self::ScalarLeft(operator, _) | Self::ScalarRight(operator, _) = self
            && !operator.takes_floats()
            && !series.points.is_empty()
        {
            operator.report_types(["float"; 2], &mut context.annotations);
        }
        let (points, mut kept) = (&mut series.points, 0);
        for index in 0..points.len() {
            // Counted here, because a scalar may have thousands of terms.
            context.cancellation.count(0)?;
            if let Some(value) = self.value(points[index], &context.outputs) {
                points[kept] = (points[index].0, value);
                kept += 1;
            }
        }
        points.truncate(kept);
        for (time, histogram) in std::mem::take(&mut series.histograms) {
            context.cancellation.count(histogram.work())?;
            let scalar = |scalar: &Scalar| Sample::Float(scalar.at(time, &context.outputs));
            let result = match self {
                Self::OfHistogram(function) => Some(function(&histogram).into()),
                Self::Timestamp => self.value((time, f64::NAN), &[]).map(Sample::Float),
                Self::ScalarLeft(operator, left) => {
                    operator.apply_to_samples(scalar(left), Sample::Histogram(histogram), &mut context.annotations)
                }
                Self::ScalarRight(operator, right) => {
                    operator.apply_to_samples(Sample::Histogram(histogram), scalar(right), &mut context.annotations)
                }
                Self::Function(_) | Self::Round(_) | Self::Clamp(..) => None,
            };
            if let Some(result) = result {
                series.push(time, result);
            }
        }
        if series.points.len() > kept {
            series.points.sort_by_key(|point| point.0);
        }
        Ok(())
    }

    fn value(&self, (time, value): Point, outputs: &[Matrix]) -> Option<f64> {
        match self {
            Self::Function(function) => Some(function(value)),
            Self::OfHistogram(_) => None,
            Self::Timestamp => Some(time as f64 / 1000.0),
            Self::Round(nearest) => {
                // Dividing by the inverse gives 0.3 where multiplying by 0.1 gives 0.30000000000000004.
                let inverse = 1.0 / nearest.at(time, outputs);
                Some((value * inverse + 0.5).floor() / inverse)
            }
            Self::Clamp(min, max) => match (min.at(time, outputs), max.at(time, outputs)) {
                (min, max) if min.is_nan() || max.is_nan() => Some(f64::NAN),
                (min, max) => (min <= max).then(|| value.clamp(min, max)),
            },
            Self::ScalarLeft(operator, scalar) => operator.apply(scalar.at(time, outputs), value, value),
            Self::ScalarRight(operator, scalar) => operator.apply(value, scalar.at(time, outputs), value),
        }
    }

    pub(crate) fn keeps_name(&self) -> bool {
        matches!(self, Self::ScalarLeft(operator, _) | Self::ScalarRight(operator, _) if operator.keeps_name())
    }

    pub(crate) fn reads_series(&self) -> bool {
        match self {
            Self::Function(_) | Self::OfHistogram(_) | Self::Timestamp => false,
            Self::Round(scalar) | Self::ScalarLeft(_, scalar) | Self::ScalarRight(_, scalar) => scalar.reads_series(),
            Self::Clamp(min, max) => min.reads_series() || max.reads_series(),
        }
    }
}

/// A part of the date in UTC. Jiff ends at the year 9999, so `part` gets a like date and the years to add to it.
fn calendar(seconds: f64, part: fn(DateTime, i64) -> i64) -> f64 {
    let whole = seconds as i64;
    match Timestamp::from_second(whole.rem_euclid(SECONDS_OF_400_YEARS)) {
        Ok(time) if seconds.is_finite() => {
            part(Offset::UTC.to_datetime(time), 400 * whole.div_euclid(SECONDS_OF_400_YEARS)) as f64
        }
        _ => f64::NAN,
    }
}
