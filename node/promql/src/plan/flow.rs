//! Builds pipelines, and ends one only where its series cannot pass one by one.

use crate::aggregate::Sink;
use crate::distinct::Distinct;
use crate::grid::Grid;
use crate::labels::METRIC_NAME;
use crate::matcher::MatchOp;
use crate::matrix::Matrix;
use crate::memory::Reservation;
use crate::pipeline::{Collect, Pipeline, Source, Stage};
use crate::pointwise::Pointwise;
use crate::relabel::Relabel;
use crate::scalar::Scalar;
use crate::window::{Function, Window};

/// A pipeline that has no sink yet.
pub(super) struct Flow {
    /// Boxed, because the planner recurses with flows on its stack.
    source: Box<Source>,
    pub(super) stages: Vec<Stage>,
    names: Names,
    /// Whether a series may come in parts with equal labels, at different steps.
    has_parts: bool,
}

/// How many names of metrics the series may have.
#[derive(Clone, Copy, PartialEq)]
enum Names {
    None,
    One,
    Many,
}

impl Flow {
    pub(super) fn new(source: Source) -> Self {
        let has_one_name = matches!(&source, Source::Selector(reader) if reader.selector.matchers.iter()
            .any(|matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal));
        let names = if has_one_name { Names::One } else { Names::Many };
        Self { source: Box::new(source), stages: Vec::new(), names, has_parts: false }
    }

    fn reads_selector(&self) -> bool {
        matches!(*self.source, Source::Selector(_))
    }
}

pub(super) struct Pipelines {
    list: Vec<Pipeline>,
    pub(super) memory: Reservation,
}

impl Pipelines {
    pub(super) fn new(memory: &Reservation) -> Self {
        Self { list: Vec::new(), memory: memory.another() }
    }

    pub(super) fn into_list(self) -> Vec<Pipeline> {
        self.list
    }

    /// Returns the number of the pipeline.
    pub(super) fn close(&mut self, flow: Flow, sink: Box<dyn Sink>) -> usize {
        self.list.push(Pipeline { source: *flow.source, stages: flow.stages, sink });
        self.list.len() - 1
    }

    pub(super) fn collect(&mut self, mut flow: Flow) -> usize {
        // The sink makes the same check.
        flow.stages.pop_if(|stage| matches!(stage, Stage::Distinct(_)));
        let sink = Collect { series: Matrix::new(&self.memory), needs_sorting: flow.reads_selector() };
        self.close(flow, Box::new(sink))
    }

    /// Goes on when all series of the flow are there.
    fn wait(&mut self, flow: Flow) -> Flow {
        let names = flow.names;
        Flow { names, ..Flow::new(Source::Output { input: self.collect(flow) }) }
    }

    /// Goes on when a parameter that may depend on other series is known.
    pub(super) fn wait_if(&mut self, flow: Flow, parameter_reads_series: bool) -> Flow {
        if parameter_reads_series && flow.reads_selector() { self.wait(flow) } else { flow }
    }

    pub(super) fn map(&mut self, flow: Flow, function: Pointwise, grid: Grid) -> Flow {
        let (mut flow, keeps_name) = (self.wait_if(flow, function.reads_series()), function.keeps_name());
        flow.stages.push(Stage::Pointwise(function));
        if keeps_name { flow } else { self.drop_name(flow, grid) }
    }

    pub(super) fn slide(&mut self, flow: Flow, window: Window, function: Function, keeps_name: bool) -> Flow {
        // A window has to see all parts of a series.
        let flow = if flow.has_parts { self.wait(flow) } else { flow };
        let mut flow = self.wait_if(flow, function.parameter().is_some_and(Scalar::reads_series));
        flow.stages.push(Stage::Window(window, function));
        match flow.names {
            // Series of one name are parts if only their types or units differed. That is too rare to keep all series
            // for it, so it is an error if a window sees two of them.
            Names::None => self.distinct(flow, window.grid),
            _ if keeps_name => flow,
            _ => self.drop_name(flow, window.grid),
        }
    }

    pub(super) fn relabel(&self, mut flow: Flow, relabel: Relabel, grid: Grid) -> Flow {
        flow.stages.push(Stage::Relabel(relabel));
        self.distinct(Flow { names: Names::Many, has_parts: true, ..flow }, grid)
    }

    pub(super) fn drop_name(&self, mut flow: Flow, grid: Grid) -> Flow {
        if flow.names == Names::None {
            return flow;
        }
        flow.stages.push(Stage::DropName);
        self.distinct(Flow { names: Names::None, has_parts: flow.has_parts || flow.names == Names::Many, ..flow }, grid)
    }

    fn distinct(&self, mut flow: Flow, grid: Grid) -> Flow {
        flow.stages.push(Stage::Distinct(Distinct::new(grid, &self.memory)));
        flow
    }
}
