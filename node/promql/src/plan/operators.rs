//! Lowers binary operators and aggregations.

use promql_parser::parser::value::ValueType;
use promql_parser::parser::{AggregateExpr, BinaryExpr, Expr, LabelModifier, VectorMatchCardinality};

use super::flow::Flow;
use super::{Planner, experimental};
use crate::aggregate::{self, CountValues, Sink};
use crate::error::{Error, Result};
use crate::grid::Grid;
use crate::groups::Grouping;
use crate::labels::METADATA;
use crate::matching::{Cardinality, Join, Matching, Operation};
use crate::operator::Operator;
use crate::pipeline::Source;
use crate::pointwise::Pointwise;
use crate::syntax::{TRIM_MARK, invalid};
use crate::top::Top;

impl Planner<'_> {
    pub(super) fn binary(&mut self, binary: &BinaryExpr, grid: Grid) -> Result<Flow> {
        let lhs = trimmed(binary).unwrap_or(&binary.lhs);
        let (vector, function) = if binary.rhs.value_type() == ValueType::Scalar {
            (lhs, Pointwise::ScalarRight(operator(binary)?, self.scalar(&binary.rhs, grid)?))
        } else if lhs.value_type() == ValueType::Scalar {
            (&*binary.rhs, Pointwise::ScalarLeft(operator(binary)?, self.scalar(lhs, grid)?))
        } else {
            let (left, right) = (self.collect(lhs, grid)?, self.collect(&binary.rhs, grid)?);
            return self.matching(binary, left, right, grid);
        };
        self.map(vector, function, grid)
    }

    fn matching(&self, binary: &BinaryExpr, left: usize, right: usize, grid: Grid) -> Result<Flow> {
        let modifier = binary.modifier.as_ref();
        let grouping = match modifier.and_then(|modifier| modifier.matching.as_ref()) {
            Some(labels) => self.grouping(labels)?,
            None => Grouping::without(Vec::new()),
        };
        let cardinality = match modifier.map(|modifier| &modifier.card) {
            Some(VectorMatchCardinality::ManyToOne(names)) => Cardinality::ManyToOne(self.terms.names(names)?),
            Some(VectorMatchCardinality::OneToMany(names)) => Cardinality::OneToMany(self.terms.names(names)?),
            _ => Cardinality::OneToOne(grouping.clone()),
        };
        let operation = match symbol(binary)?.as_str() {
            "and" => Operation::And,
            "or" => Operation::Or,
            "unless" => Operation::Unless,
            _ => Operation::Join(Join { operator: operator(binary)?, cardinality }),
        };
        let matching = Matching { grouping: grouping.ignoring(&METADATA), grid, operation };
        Ok(Flow::new(Source::Binary { left, right, matching }))
    }

    fn grouping(&self, modifier: &LabelModifier) -> Result<Grouping> {
        let names = self.terms.names(modifier.labels())?;
        Ok(if modifier.is_include() { Grouping::by(names) } else { Grouping::without(names) })
    }

    pub(super) fn aggregate(&mut self, aggregate: &AggregateExpr, grid: Grid) -> Result<Flow> {
        self.vector(&aggregate.expr, grid).and_then(|flow| self.aggregate_flow(aggregate, flow, grid))
    }

    fn aggregate_flow(&mut self, aggregate: &AggregateExpr, mut flow: Flow, grid: Grid) -> Result<Flow> {
        let grouping = match &aggregate.modifier {
            Some(modifier) => self.grouping(modifier)?.ignoring(&METADATA),
            None => Grouping::by(Vec::new()),
        };
        let name = aggregate.op.to_string();
        let sink: Box<dyn Sink> = match (name.as_str(), &aggregate.param) {
            ("quantile", Some(quantile)) => {
                let (quantile, input) = (self.scalar(quantile, grid)?, self.pipelines.collect(flow));
                return Ok(Flow::new(Source::Quantile { input, quantile, grouping, grid }));
            }
            ("topk" | "bottomk", Some(count)) => {
                let count = self.scalar(count, grid)?;
                flow = self.pipelines.wait_if(flow, count.reads_series());
                Box::new(Top::new(count, name == "topk", grouping, grid, &self.pipelines.memory))
            }
            ("count_values", Some(label)) => match self.string(label)? {
                "" => return Err(Error::Execution(r#"invalid label name """#.into())),
                label => Box::new(CountValues::new(label.into(), grouping, grid, &self.pipelines.memory)),
            },
            _ => aggregate::named(&name, grouping, grid, &self.pipelines.memory).ok_or_else(|| experimental(&name))?,
        };
        Ok(Flow::new(Source::Output { input: self.pipelines.close(flow, sink) }))
    }
}

pub(super) fn operator(binary: &BinaryExpr) -> Result<Operator> {
    let symbol = symbol(binary)?;
    Operator::new(&symbol, binary.return_bool()).ok_or_else(|| invalid(&format!("{symbol} needs two vectors")))
}

fn symbol(binary: &BinaryExpr) -> Result<String> {
    match binary.modifier.as_ref().map(|modifier| &modifier.fill_values) {
        Some(fill) if fill.lhs.is_some() || fill.rhs.is_some() => Err(experimental("fill")),
        _ if trimmed(binary).is_none() => Ok(binary.op.to_string()),
        _ if binary.return_bool() => Err(invalid("bool modifier can only be used on comparison operators")),
        _ => Ok(format!("{}/", binary.op)),
    }
}

/// The left side, if the operator is `</` or `>/`. See [`TRIM_MARK`].
fn trimmed(binary: &BinaryExpr) -> Option<&Expr> {
    let Expr::Binary(left) = &*binary.lhs else { return None };
    matches!(&*left.rhs, Expr::NumberLiteral(number) if number.val == TRIM_MARK).then_some(&*left.lhs)
}
