//! Lowers the tree of a query into pipelines, each of which only needs the outputs of those before it.

mod calls;
mod flow;
mod operators;

use promql_parser::parser::value::ValueType;
use promql_parser::parser::{Expr, SubqueryExpr, VectorSelector};

use self::flow::{Flow, Pipelines};
use crate::aggregate::{self, Histograms};
use crate::annotations::Annotations;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::grid::{Grid, MAX_DURATION, Times};
use crate::operator::Operator;
use crate::pattern::Compiler;
use crate::pipeline::{Pipeline, Source, Stage};
use crate::pointwise::Pointwise;
use crate::scalar::Scalar;
use crate::selector::{Latest, Reader, Selector};
use crate::syntax::{self, Terms, invalid};
use crate::window::{Extension, Function, Window};

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How long a sample stays current.
    pub lookback: i64,
    /// The step of a subquery that states none.
    pub subquery_step: i64,
    /// The limit for all that an evaluation keeps, its answer included.
    pub max_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self { lookback: 5 * 60_000, subquery_step: 60_000, max_bytes: 256 << 20 }
    }
}

pub(crate) struct Plan {
    pub(crate) pipelines: Vec<Pipeline>,
    pub(crate) selectors: Vec<Selector>,
    /// For each selector, the numbers of the pipelines that read it.
    pub(crate) readers: Vec<Vec<usize>>,
    pub(crate) shape: Shape,
}

/// What the answer is: a value with its time, or the output of a pipeline.
pub(crate) enum Shape {
    Scalar(i64, Scalar),
    String(i64, String),
    Vector(usize),
    Matrix(usize),
}

impl Plan {
    pub(crate) fn new(text: &str, times: Times, options: Options, context: &mut Context) -> Result<Self> {
        if [options.lookback, options.subquery_step].iter().any(|duration| !(1..=MAX_DURATION).contains(duration)) {
            return Err(Error::Invalid("the lookback and the step of subqueries must be from 1ms to 292 years".into()));
        }
        let (grid, mut compiler) = (Grid::new(times)?, Compiler::default());
        let (expression, terms) = syntax::parse(text, times, &mut compiler)?;
        let pipelines = Pipelines::new(&context.memory);
        let mut planner =
            Planner { terms: &terms, options, compiler, annotations: &mut context.annotations, pipelines };
        let shape = planner.answer(&expression, grid, matches!(times, Times::Instant(_)))?;
        let pipelines = planner.pipelines.into_list();
        let (selectors, readers) = selectors(&pipelines);
        Ok(Self { pipelines, selectors, readers, shape })
    }
}

/// Selectors with equal matchers and overlapping times are read as one.
fn selectors(pipelines: &[Pipeline]) -> (Vec<Selector>, Vec<Vec<usize>>) {
    let mut wanted = Vec::from_iter(pipelines.iter().enumerate().filter_map(|(id, pipeline)| match &pipeline.source {
        Source::Selector(reader) => Some((id, reader.selector.clone())),
        _ => None,
    }));
    wanted.sort_by_key(|(_, selector)| selector.start);
    let mut shared = Vec::<(Selector, Vec<usize>)>::new();
    for (id, mut selector) in wanted {
        selector.matchers.sort_by(|a, b| (&a.name, a.op as u8, &a.value).cmp(&(&b.name, b.op as u8, &b.value)));
        match shared.iter_mut().find(|(other, _)| selector.start <= other.end && other.matchers == selector.matchers) {
            Some((other, readers)) => {
                other.end = other.end.max(selector.end);
                readers.push(id);
            }
            None => shared.push((selector, vec![id])),
        }
    }
    shared.into_iter().unzip()
}

struct Planner<'a> {
    terms: &'a Terms,
    options: Options,
    compiler: Compiler,
    annotations: &'a mut Annotations,
    pipelines: Pipelines,
}

impl<'a> Planner<'a> {
    fn answer(&mut self, expression: &Expr, grid: Grid, is_instant: bool) -> Result<Shape> {
        Ok(match (expression.value_type(), is_instant) {
            (ValueType::Scalar, true) => Shape::Scalar(grid.start, self.scalar(expression, grid)?),
            (ValueType::String, true) => Shape::String(grid.start, self.string(expression)?.into()),
            (ValueType::Vector, _) => {
                let flow = self.vector(expression, grid)?;
                let id = self.pipelines.collect(flow);
                if is_instant { Shape::Vector(id) } else { Shape::Matrix(id) }
            }
            (ValueType::Scalar, false) => {
                let flow = Flow::new(Source::Scalar { scalar: self.scalar(expression, grid)?, grid });
                Shape::Matrix(self.pipelines.collect(flow))
            }
            (ValueType::Matrix, true) => {
                let (mut flow, window) = self.range(expression, grid)?;
                flow.stages.extend(window.extension.map(|_| Stage::Extend(window)));
                Shape::Matrix(self.pipelines.collect(flow))
            }
            (other, false) => {
                let name = if other == ValueType::String { "string" } else { "range vector" };
                let problem =
                    format!("invalid expression type {name:?} for range query, must be Scalar or instant Vector");
                return Err(Error::Invalid(problem));
            }
        })
    }

    fn string(&self, expression: &Expr) -> Result<&'a str> {
        match unwrapped(expression) {
            Expr::StringLiteral(literal) => self.terms.string(&literal.val),
            other => Err(wrong_type("string", other)),
        }
    }

    fn scalar(&mut self, expression: &Expr, grid: Grid) -> Result<Scalar> {
        Ok(match unwrapped(expression) {
            Expr::NumberLiteral(literal) => Scalar::Constant(self.terms.number(literal.val)?),
            Expr::Unary(unary) => {
                Scalar::binary(Operator::TIMES, Scalar::Constant(-1.0), self.scalar(&unary.expr, grid)?)
            }
            Expr::Binary(binary) => {
                let operator = operators::operator(binary)?;
                Scalar::binary(operator, self.scalar(&binary.lhs, grid)?, self.scalar(&binary.rhs, grid)?)
            }
            Expr::Call(call) => match call.func.name {
                "pi" => Scalar::Constant(std::f64::consts::PI),
                "time" => Scalar::Time,
                "scalar" => Scalar::Output(self.only(calls::argument(call, 0)?, grid)?),
                name => return Err(experimental(name)),
            },
            other => return Err(wrong_type("scalar", other)),
        })
    }

    fn only(&mut self, expression: &Expr, grid: Grid) -> Result<usize> {
        let flow = self.vector(expression, grid)?;
        Ok(self.pipelines.close(flow, aggregate::only(grid, Histograms::Skip, &self.pipelines.memory)))
    }

    fn vector(&mut self, expression: &Expr, grid: Grid) -> Result<Flow> {
        match unwrapped(expression) {
            Expr::VectorSelector(selector) => self.instant(selector, grid, false),
            Expr::Unary(unary) => self.map(&unary.expr, Pointwise::NEGATION, grid),
            Expr::Binary(binary) => self.binary(binary, grid),
            Expr::Aggregate(aggregate) => self.aggregate(aggregate, grid),
            Expr::Call(call) => self.call(call, grid),
            other => Err(wrong_type("vector", other)),
        }
    }

    fn map(&mut self, expression: &Expr, function: Pointwise, grid: Grid) -> Result<Flow> {
        self.vector(expression, grid).map(|flow| self.pipelines.map(flow, function, grid))
    }

    /// The pipeline that keeps all series of a vector.
    fn collect(&mut self, expression: &Expr, grid: Grid) -> Result<usize> {
        self.vector(expression, grid).map(|flow| self.pipelines.collect(flow))
    }

    fn instant(&mut self, selector: &VectorSelector, grid: Grid, is_timestamp: bool) -> Result<Flow> {
        let ((shift, extension), lookback) = (self.terms.modifiers(selector.offset.as_ref())?, self.options.lookback);
        if extension == Some(Extension::Smoothed) && !is_timestamp {
            let window = Window { grid, shift, range: 0, extension, lookback };
            let mut flow = self.read(selector, window, None)?;
            flow.stages.push(Stage::Window(window, Function::Interpolate));
            return Ok(flow);
        }
        let window = Window { grid, shift, range: lookback, extension: None, lookback };
        self.read(selector, window, Some(Latest { grid, shift, lookback, is_timestamp }))
    }

    fn read(&self, selector: &VectorSelector, window: Window, latest: Option<Latest>) -> Result<Flow> {
        let (start, end) = window.bounds();
        let selector = Selector { matchers: self.terms.matchers(selector)?, start, end };
        Ok(Flow::new(Source::Selector(Reader { selector, latest })))
    }

    /// The points of a range selector or a subquery, and the window that slides over them.
    fn range(&mut self, expression: &Expr, grid: Grid) -> Result<(Flow, Window)> {
        let window = |range, offset| -> Result<Window> {
            let (shift, extension) = self.terms.modifiers(offset)?;
            Ok(Window { grid, shift, range: self.terms.duration(range)?, extension, lookback: self.options.lookback })
        };
        match unwrapped(expression) {
            Expr::MatrixSelector(selector) => {
                let window = window(selector.range, selector.vs.offset.as_ref())?;
                self.read(&selector.vs, window, None).map(|flow| (flow, window))
            }
            Expr::Subquery(subquery) => {
                let window = window(subquery.range, subquery.offset.as_ref())?;
                self.subquery(subquery, window).map(|flow| (flow, window))
            }
            other => Err(wrong_type("matrix", other)),
        }
    }

    fn subquery(&mut self, subquery: &SubqueryExpr, window: Window) -> Result<Flow> {
        if let Some(extension) = window.extension {
            return Err(invalid(&format!("{} modifier is not supported for subqueries", extension.name())));
        }
        let step = subquery.step.map_or(Ok(self.options.subquery_step), |step| self.terms.duration(step))?;
        let (start, end) = window.bounds();
        self.vector(&subquery.expr, Grid::of_subquery(start, end, step)?)
    }
}

fn unwrapped(mut expression: &Expr) -> &Expr {
    while let Expr::Paren(parentheses) = expression {
        expression = &parentheses.expr;
    }
    expression
}

fn wrong_type(expected: &str, expression: &Expr) -> Error {
    invalid(&format!("expected type {expected}, got {}", expression.value_type()))
}

fn experimental(name: &str) -> Error {
    invalid(&format!("{name}() is experimental in Prometheus, and not supported"))
}
