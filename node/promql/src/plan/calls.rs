//! Lowers the calls of functions that give a vector. The parser has checked the number and types of their arguments.

use promql_parser::parser::value::ValueType;
use promql_parser::parser::{Call, Expr, MatrixSelector};

use super::flow::Flow;
use super::{Planner, experimental, unwrapped};
use crate::aggregate::{self, Histograms};
use crate::error::{Error, Result};
use crate::grid::Grid;
use crate::histogram::Statistic;
use crate::labels::Labels;
use crate::matcher::MatchOp;
use crate::pipeline::{Source, Stage};
use crate::pointwise::Pointwise;
use crate::re2::Groups;
use crate::relabel::Relabel;
use crate::scalar::Scalar;
use crate::syntax::invalid;
use crate::window::Function;

impl Planner<'_> {
    pub(super) fn call(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        let lower = match call.func.name {
            "absent" | "absent_over_time" => Self::absent,
            "histogram_fraction" | "histogram_quantile" => Self::histogram,
            "label_join" | "label_replace" => Self::relabel,
            "sort" | "sort_desc" => Self::sort,
            "timestamp" => Self::timestamp,
            "vector" => Self::scalar_as_vector,
            _ if call.func.arg_types.contains(&ValueType::Matrix) => Self::over_time,
            _ => Self::pointwise,
        };
        lower(self, call, grid)
    }

    fn parameter(&mut self, call: &Call, index: usize, grid: Grid) -> Result<Scalar> {
        self.scalar(argument(call, index)?, grid)
    }

    fn pointwise(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        let function = self.pointwise_function(call, grid)?;
        match call.args.args.first() {
            Some(vector) => self.map(vector, function, grid),
            // Functions of dates default to the time of the step.
            None => Ok(self.pipelines.map(Flow::new(Source::Scalar { scalar: Scalar::Time, grid }), function, grid)),
        }
    }

    fn pointwise_function(&mut self, call: &Call, grid: Grid) -> Result<Pointwise> {
        let mut parameter = |index: Option<usize>, default: f64| match index.and_then(|index| call.args.args.get(index))
        {
            Some(scalar) => self.scalar(scalar, grid),
            None => Ok(Scalar::Constant(default)),
        };
        let (min, max) = match call.func.name {
            "clamp" => (Some(1), Some(2)),
            "clamp_min" => (Some(1), None),
            "clamp_max" => (None, Some(1)),
            "round" => return parameter(Some(1), 1.0).map(Pointwise::Round),
            name => return Pointwise::named(name).ok_or_else(|| experimental(name)),
        };
        Ok(Pointwise::Clamp(parameter(min, f64::NEG_INFINITY)?, parameter(max, f64::INFINITY)?))
    }

    fn over_time(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        let name = call.func.name;
        let (function, index) = match name {
            "quantile_over_time" => (Function::Quantile(self.parameter(call, 0, grid)?), 1),
            "predict_linear" => (Function::Predict(self.parameter(call, 1, grid)?), 0),
            _ => (Function::named(name).ok_or_else(|| experimental(name))?, 0),
        };
        let (mut flow, window) = self.range(argument(call, index)?, grid)?;
        if matches!(name, "rate" | "irate" | "increase" | "resets") {
            flow.stages.push(Stage::Counter(name));
        }
        if let Some(extension) = window.extension.filter(|extension| !extension.functions().contains(&name)) {
            let (modifier, functions) = (extension.name(), extension.functions().join(", "));
            let problem = format!("{modifier} modifier can only be used with: {functions} - not with {name}");
            return Err(Error::Execution(problem));
        }
        let keeps_name = matches!(name, "first_over_time" | "last_over_time" | "absent_over_time");
        Ok(self.pipelines.slide(flow, window, function, keeps_name))
    }

    fn scalar_as_vector(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        self.parameter(call, 0, grid).map(|scalar| Flow::new(Source::Scalar { scalar, grid }))
    }

    fn timestamp(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        match unwrapped(argument(call, 0)?) {
            Expr::VectorSelector(selector) => {
                self.instant(selector, grid, true).map(|flow| self.pipelines.drop_name(flow, grid))
            }
            computed => self.map(computed, Pointwise::Timestamp, grid),
        }
    }

    fn sort(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        if grid.len > 1 {
            self.annotations.warn("sort is ineffective for range queries since results are always ordered by labels");
            let mut flow = self.vector(argument(call, 0)?, grid)?;
            flow.stages.push(Stage::Pointwise(Pointwise::Function(|value| value)));
            return Ok(flow);
        }
        let input = self.collect(argument(call, 0)?, grid)?;
        Ok(Flow::new(Source::Sort { input, is_descending: call.func.name == "sort_desc" }))
    }

    fn absent(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        let argument = argument(call, 0)?;
        let flow = if call.func.name == "absent" { self.vector(argument, grid) } else { self.over_time(call, grid) }?;
        let input = self.pipelines.close(flow, aggregate::only(grid, Histograms::Count, &self.pipelines.memory));
        self.absent_labels(argument).map(|labels| Flow::new(Source::Absent { input, labels, grid }))
    }

    /// Of a selector, the labels whose last matcher is their only `=`.
    fn absent_labels(&self, argument: &Expr) -> Result<Labels> {
        let (Expr::VectorSelector(selector) | Expr::MatrixSelector(MatrixSelector { vs: selector, .. })) =
            unwrapped(argument)
        else {
            return Ok(Labels::default());
        };
        let mut matchers = self.terms.matchers(selector)?;
        matchers.sort_by(|a, b| a.name.cmp(&b.name));
        let labels = matchers.chunk_by(|a, b| a.name == b.name).filter_map(|same| {
            let (last, others) = same.split_last()?;
            let is_only = last.op == MatchOp::Equal && others.iter().all(|other| other.op != MatchOp::Equal);
            is_only.then_some((&last.name, &last.value))
        });
        Ok(Labels::from_iter(labels).without_metadata())
    }

    fn histogram(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        let (statistic, index) = match (call.func.name, self.parameter(call, 0, grid)?) {
            ("histogram_quantile", quantile) => (Statistic::Quantile(quantile), 1),
            (_, lower) => (Statistic::Fraction(lower, self.parameter(call, 1, grid)?), 2),
        };
        let input = self.collect(argument(call, index)?, grid)?;
        Ok(self.pipelines.drop_name(Flow::new(Source::Histogram { input, statistic, grid }), grid))
    }

    fn relabel(&mut self, call: &Call, grid: Grid) -> Result<Flow> {
        let flow = self.vector(argument(call, 0)?, grid)?;
        self.relabel_flow(call, flow, grid)
    }

    fn relabel_flow(&mut self, call: &Call, flow: Flow, grid: Grid) -> Result<Flow> {
        let strings = call.args.args.iter().skip(1).map(|string| self.string(string)).collect::<Result<Vec<_>>>()?;
        let relabel = match (call.func.name, strings.as_slice()) {
            ("label_replace", [target, template, source, pattern]) => {
                let pattern = self.compiler.compile(pattern, Groups::Captured);
                let pattern = pattern.map_err(|error| Error::Execution(format!("label_replace(): {error}")))?;
                Relabel::replace(target, template, source, pattern)?
            }
            ("label_join", [target, separator, sources @ ..]) => Relabel::join(target, separator, sources)?,
            _ => return Err(too_few_arguments(call)),
        };
        Ok(self.pipelines.relabel(flow, relabel, grid))
    }
}

pub(super) fn argument(call: &Call, index: usize) -> Result<&Expr> {
    call.args.args.get(index).map(|argument| &**argument).ok_or_else(|| too_few_arguments(call))
}

fn too_few_arguments(call: &Call) -> Error {
    invalid(&format!("too few arguments in call to {}()", call.func.name))
}
