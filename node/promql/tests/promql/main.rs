//! Tests of the crate's interface.
#![cfg(test)]

mod limits;
mod promqltest;
mod semantics;
mod syntax;

use raftduck_promql::{Answer, Error, Evaluation, Labels, Options, Sample, Times, Value, format_float};

type Samples = Vec<(i64, Option<Sample>)>;

/// Offers every series to every selector.
fn evaluate(query: &str, times: Times, series: &[(Labels, Samples)]) -> Result<Answer, Error> {
    let mut evaluation = Evaluation::new(query, times, Options::default())?;
    for index in 0..evaluation.selectors().len() {
        for (labels, samples) in series {
            evaluation.add(index, labels.clone(), &mut samples.clone())?;
        }
    }
    evaluation.finish()
}

/// A series with a sample each minute from the first one on, in promqltest's notation.
fn series(line: &str) -> (Labels, Samples) {
    let line = promqltest::script::Line::parse(line);
    (line.labels.clone(), line.samples(0, 60_000))
}

/// The answer or the error as one line.
fn shown(query: &str, times: Times, series: &[(Labels, Samples)]) -> String {
    match evaluate(query, times, series).map(|answer| answer.value) {
        Ok(Value::Scalar(_, value)) => format_float(value),
        Ok(Value::String(_, text)) => text,
        Ok(Value::Vector(series) | Value::Matrix(series)) => {
            let lines = series.iter().map(|series| {
                let floats = series.points.iter().map(|point| format_float(point.1));
                let values = Vec::from_iter(floats.chain(series.histograms.iter().map(|point| point.1.to_string())));
                format!("{} {}", series.labels, values.join(" "))
            });
            Vec::from_iter(lines).join("; ")
        }
        Err(error) => error.to_string(),
    }
}
