//! The results of EXPLAIN and EXPLAIN ANALYZE for a statement that writes. They have the columns of a query's.

use std::collections::BTreeMap;
use std::time::Duration;

use raftduck_request::answer::{Answer, record_batch, string_array};
use raftduck_request::meter::StoreTrace;

use super::{INDENT, Row, by_stores, operators, table};
use crate::error::internal;
use crate::hidden_columns::with_table_names;
use crate::select::coverage;
use crate::{Execution, StatementError};

impl Execution<'_> {
    /// The plan, with one line in each row.
    pub fn planned_write(self, plan: &[String]) -> Result<Answer, StatementError> {
        let view = self.control.view();
        let visible = self.asked.call.visible_catalog(&view.meta);
        let lines = plan.iter().map(|line| with_table_names(line, &visible));
        let rows = record_batch(vec![("plan", string_array(lines))]).map_err(internal)?;
        Ok(Answer::of(rows, coverage(&view), self.asked.max_rows))
    }

    /// The plan of a write that has just ended, and the answers that its meter has traced. These are apart from the
    /// plan, since a write may run several queries. The last row has its `outcome`, with the number of written rows.
    pub fn analyzed_write(
        self,
        plan: &[String],
        outcome: &str,
        written: Option<u64>,
    ) -> Result<Answer, StatementError> {
        let (view, meter) = (self.control.view(), &self.asked.call.meter);
        let line = |text: &String| Row {
            depth: (text.len() - text.trim_start().len()) / INDENT,
            text: text.trim_start().to_owned(),
            ..Row::default()
        };
        let (mut rows, traced) = (Vec::from_iter(plan.iter().map(line)), meter.traced());
        for (name, answers) in by_name(&traced) {
            let text = if name.is_empty() { "the stores answer".to_owned() } else { format!("the stores send {name}") };
            rows.push(Row { text, ..Row::default() });
            rows.extend(by_stores(answers, 1, &view.meta));
        }
        let on_gateway = operators(&meter.profile(), 1, &view.meta);
        if !on_gateway.is_empty() {
            rows.push(Row { text: "on the gateway".to_owned(), ..Row::default() });
            rows.extend(on_gateway);
        }
        let visible = self.asked.call.visible_catalog(&view.meta);
        for row in &mut rows {
            row.text = with_table_names(&row.text, &visible);
        }
        let sent: Duration = traced.iter().map(|(.., end)| *end).max().unwrap_or_default();
        let (start, time) = (Some(sent), Some(meter.elapsed().saturating_sub(sent)));
        rows.push(Row { depth: 0, text: outcome.to_owned(), counted: [written, None, None], start, time });
        Ok(Answer::of(table(&rows)?, coverage(&view), self.asked.max_rows))
    }
}

/// The answers for each part of a query, in the order in which the parts have begun.
fn by_name(traced: &[StoreTrace]) -> Vec<(&str, Vec<&StoreTrace>)> {
    let mut groups = BTreeMap::<&str, Vec<&StoreTrace>>::new();
    for trace in traced {
        groups.entry(trace.0.name.as_str()).or_default().push(trace);
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, answers)| answers.iter().map(|(_, start, _)| *start).min());
    groups
}
