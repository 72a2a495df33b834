//! One query, from its text to its answer.

use crate::answer::{Answer, Value};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::grid::Times;
use crate::labels::Labels;
use crate::plan::{Options, Plan, Shape};
use crate::selector::Selector;
use crate::series::Sample;

/// Create it, [`add`](Self::add) the series of its [`selectors`](Self::selectors), and [`finish`](Self::finish) it.
pub struct Evaluation {
    plan: Plan,
    context: Context,
    /// A series was added in part, so any answer would be wrong.
    failure: Option<Error>,
}

impl Evaluation {
    /// Parses and checks a query. Any text is safe on a stack of 2 MiB.
    pub fn new(text: &str, times: Times, options: Options) -> Result<Self> {
        let mut context = Context::new(options.max_bytes);
        let plan = Plan::new(text, times, options, &mut context)?;
        Ok(Self { plan, context, failure: None })
    }

    /// The function is called often. Once it is true, work ends with [`Error::Cancelled`].
    pub fn cancel_when(&mut self, is_cancelled: impl Fn() -> bool + Send + 'static) {
        self.context.cancellation.set(is_cancelled);
    }

    /// The memory that it keeps now, which is at most [`Options::max_bytes`].
    pub fn bytes(&self) -> usize {
        self.context.memory.total()
    }

    /// What has to be read. Equal selectors appear once.
    pub fn selectors(&self) -> &[Selector] {
        &self.plan.selectors
    }

    /// Takes all samples of one series for the selector at `index`. `None` is a stale marker. The values are
    /// `f64`, or [`Sample`]s if some are histograms, which must be [validated](crate::Histogram::validated).
    ///
    /// Series and samples may come in any order. Of samples with equal times, the first counts. A series that the
    /// matchers reject and samples outside the range are ignored, so the caller may select too much.
    pub fn add<T: Clone + Into<Sample>>(
        &mut self,
        index: usize,
        labels: Labels,
        samples: &mut Vec<(i64, Option<T>)>,
    ) -> Result<()> {
        if self.failure.is_none() {
            self.failure = self.try_add(index, &labels, samples).err();
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn try_add<T: Clone + Into<Sample>>(
        &mut self,
        index: usize,
        labels: &Labels,
        samples: &mut Vec<(i64, Option<T>)>,
    ) -> Result<()> {
        self.context.cancellation.check()?;
        let (Some(selector), Some(readers)) = (self.plan.selectors.get(index), self.plan.readers.get(index)) else {
            return Err(Error::Execution(format!("the query has no selector {index}")));
        };
        if !selector.matches(labels) {
            return Ok(());
        }
        if !samples.is_sorted_by(|a, b| a.0 < b.0) {
            samples.sort_by_key(|&(time, _)| time);
            samples.dedup_by_key(|&mut (time, _)| time);
        }
        readers.iter().try_for_each(|&id| self.plan.pipelines[id].add(labels, samples, &mut self.context))
    }

    pub fn finish(self) -> Result<Answer> {
        let Self { plan, mut context, failure } = self;
        failure.map_or(Ok(()), Err)?;
        for pipeline in plan.pipelines {
            context.cancellation.check()?;
            let output = pipeline.finish(&mut context)?;
            context.outputs.push(output);
        }
        let value = match plan.shape {
            Shape::Scalar(time, scalar) => Value::Scalar(time, scalar.at(time, &context.outputs)),
            Shape::String(time, text) => Value::String(time, text),
            Shape::Vector(id) => Value::Vector(context.take(id).into_series().collect()),
            Shape::Matrix(id) => Value::Matrix(context.take(id).sorted().into_series().collect()),
        };
        let (warnings, infos) = context.annotations.into_lists();
        Ok(Answer { value, warnings, infos })
    }
}
