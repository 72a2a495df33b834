//! Operators between two vectors, which pair series by their labels at each step.

use crate::annotations::Annotations;
use crate::context::Context;
use crate::distinct::Distinct;
use crate::error::{Error, Result};
use crate::grid::Grid;
use crate::groups::{Grouping, Groups, Steps};
use crate::labels::Labels;
use crate::matrix::Matrix;
use crate::operator::Operator;
use crate::series::{Point, Sample, Series};

pub(crate) struct Matching {
    /// Series match if they have the same key.
    pub(crate) grouping: Grouping,
    pub(crate) grid: Grid,
    pub(crate) operation: Operation,
}

pub(crate) enum Operation {
    And,
    Or,
    Unless,
    Join(Join),
}

pub(crate) struct Join {
    pub(crate) operator: Operator,
    pub(crate) cardinality: Cardinality,
}

pub(crate) enum Cardinality {
    /// With the labels that the result keeps.
    OneToOne(Grouping),
    /// `group_left`, with the labels that the result takes from the right.
    ManyToOne(Vec<String>),
    /// `group_right`, with the labels that the result takes from the left.
    OneToMany(Vec<String>),
}

/// The side of a join that has at most one series for each key and step.
struct OneSide {
    /// Without their floats.
    series: Vec<Series>,
    /// An index into `series`, and the value on its timeline.
    points: Groups<Steps<Option<(u32, f64)>>>,
}

impl Matching {
    pub(crate) fn apply(&self, left: Matrix, right: Matrix, context: &mut Context) -> Result<Matrix> {
        let empty = Matrix::new(&context.memory);
        let output = match &self.operation {
            Operation::And => self.filter(left, &self.presence(&right, context)?, true, empty, context)?,
            Operation::Unless => self.filter(left, &self.presence(&right, context)?, false, empty, context)?,
            Operation::Or => self.filter(right, &self.presence(&left, context)?, false, left, context)?,
            Operation::Join(join) if join.is_swapped() => self.join(join, right, left, context)?,
            Operation::Join(join) => self.join(join, left, right, context)?,
        };
        output.merged()
    }

    /// The steps at which each key has a point.
    fn presence(&self, input: &Matrix, context: &mut Context) -> Result<Groups<Steps<bool>>> {
        let mut presence = Groups::<Steps<bool>>::new(&context.memory);
        for series in input.iter() {
            context.cancellation.count(series.points.len())?;
            let (steps, memory) = presence.entry(&self.grouping.key(&series.labels))?;
            steps.update(self.grid, &series.timeline(), memory, |is_present, _| *is_present = true)?;
        }
        Ok(presence)
    }

    /// Adds the points to `output` whose key is present at their step, or else those whose key is not.
    fn filter(
        &self,
        input: Matrix,
        presence: &Groups<Steps<bool>>,
        if_present: bool,
        mut output: Matrix,
        context: &mut Context,
    ) -> Result<Matrix> {
        for mut series in input.into_series() {
            context.cancellation.count(series.points.len())?;
            let steps = presence.get(&self.grouping.key(&series.labels));
            let is_present = |time| steps.and_then(|steps| steps.get(self.grid, time)) == Some(&true);
            series.points.retain(|&(time, _)| is_present(time) == if_present);
            series.histograms.retain(|point| is_present(point.0) == if_present);
            output.push(series)?;
        }
        Ok(output)
    }

    fn join(&self, join: &Join, many: Matrix, one: Matrix, context: &mut Context) -> Result<Matrix> {
        let one = self.index(join, one, &many, context)?;
        let (mut output, mut matches) = (Matrix::new(&context.memory), Distinct::new(self.grid, &context.memory));
        for series in many.into_series() {
            let key = self.grouping.key(&series.labels);
            let Some(steps) = one.points.get(&key) else { continue };
            let partner = |&point: &Point| Some((point, (*steps.get(self.grid, point.0)?)?));
            let mut pairs = Vec::from_iter(series.timeline().iter().filter_map(partner));
            // The sort is stable, so the points of each partner stay in the order of time.
            pairs.sort_by_key(|&(_, (partner, _))| partner);
            context.cancellation.count(series.points.len())?;
            for pairs in pairs.chunk_by(|a, b| a.1.0 == b.1.0) {
                let partner = &one.series[pairs[0].1.0 as usize];
                let labels = join.labels(&series.labels, &partner.labels);
                let mut points = Vec::from_iter(pairs.iter().map(|&(point, _)| point));
                let (result, advice) = match join.cardinality {
                    Cardinality::OneToOne(_) => {
                        (None, "many-to-one matching must be explicit (group_left/group_right)")
                    }
                    _ => (Some(&labels), "grouping labels must ensure unique matches"),
                };
                if !matches.insert((&key, result), &points)? {
                    return Err(Error::Execution(format!("multiple matches for labels: {advice}")));
                }
                points.clear();
                let mut joined = Series::new(labels, points);
                if join.operator.takes_floats() && series.histograms.is_empty() && partner.histograms.is_empty() {
                    let values =
                        pairs.iter().filter_map(|&((time, many), (_, one))| Some((time, join.value(many, one)?)));
                    joined.points.extend(values);
                } else {
                    context.cancellation.count(series.work() + partner.work())?;
                    for &((time, many), (_, one)) in pairs {
                        let (many, one) = (series.sample((time, many)), partner.sample((time, one)));
                        if let Some(sample) = join.sample(many, one, &mut context.annotations) {
                            joined.push(time, sample);
                        }
                    }
                }
                output.push(joined)?;
            }
        }
        Ok(output)
    }

    fn index(&self, join: &Join, one: Matrix, many: &Matrix, context: &mut Context) -> Result<OneSide> {
        // As in Prometheus, duplicates are no error at steps where the other side is empty.
        let (mut needed, mut needed_memory) = (Steps::<bool>::default(), context.memory.another());
        for series in many.iter() {
            needed.update(self.grid, &series.timeline(), &mut needed_memory, |is_needed, _| *is_needed = true)?;
        }
        let mut side = OneSide { series: Vec::new(), points: Groups::new(&context.memory) };
        for (index, series) in (0..).zip(one.into_series()) {
            let (labels, points) = (&series.labels, series.timeline());
            context.cancellation.count(points.len())?;
            let (key, mut rival) = (self.grouping.key(labels), None);
            let (steps, memory) = side.points.entry(&key)?;
            steps.update(self.grid, &points, memory, |cell, (time, value)| {
                if let Some((other, _)) = cell.replace((index, value))
                    && needed.get(self.grid, time) == Some(&true)
                {
                    rival = Some(other);
                }
            })?;
            if let Some(rival) = rival {
                return Err(join.duplicate(&key, [labels, &side.series[rival as usize].labels]));
            }
            memory.grow(2 * size_of::<Series>() + labels.heap_bytes() + series.histogram_bytes())?;
            side.series.push(Series { points: Vec::new(), ..series });
        }
        Ok(side)
    }
}

impl Join {
    /// Whether the side with many series is the right one.
    fn is_swapped(&self) -> bool {
        matches!(self.cardinality, Cardinality::OneToMany(_))
    }

    fn value(&self, many: f64, one: f64) -> Option<f64> {
        let (left, right) = if self.is_swapped() { (one, many) } else { (many, one) };
        self.operator.apply(left, right, left)
    }

    fn sample(&self, many: Sample, one: Sample, annotations: &mut Annotations) -> Option<Sample> {
        let (left, right) = if self.is_swapped() { (one, many) } else { (many, one) };
        self.operator.apply_to_samples(left, right, annotations)
    }

    fn labels(&self, many: &Labels, one: &Labels) -> Labels {
        let labels = if self.operator.keeps_name() { many.clone() } else { many.without_metadata() };
        match &self.cardinality {
            Cardinality::OneToOne(kept) => kept.key(&labels),
            Cardinality::ManyToOne(taken) | Cardinality::OneToMany(taken) => {
                let is_taken = |label: &(&str, &str)| taken.iter().any(|name| name == label.0);
                labels.iter().filter(|label| !is_taken(label)).chain(one.iter().filter(is_taken)).collect()
            }
        }
    }

    fn duplicate(&self, key: &Labels, mut series: [&Labels; 2]) -> Error {
        series.sort();
        let ([first, second], side) = (series, if self.is_swapped() { "left" } else { "right" });
        Error::Execution(format!(
            "found duplicate series for the match group {key} on the {side} hand-side of the operation: \
             [{first}, {second}];many-to-many matching not allowed: matching labels must be unique on one side"
        ))
    }
}
