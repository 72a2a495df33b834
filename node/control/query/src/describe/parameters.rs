//! The types of the parameters that a client has not declared.

use raftduck_duckdb::Scratch;
use raftduck_model::ident::quote;
use raftduck_model::promql;
use raftduck_sql::infer::{parameter, probes};
use raftduck_sql::{Change, Insert, ParsedStatement, Tree};

use crate::prepare::TREE_BYTES;
use crate::{Execution, StatementError};

impl Execution<'_> {
    /// Fills in the types that follow from the statement. Errors in it are left to its description or execution.
    pub async fn infer_parameters(self, types: &mut [Option<String>]) -> Result<(), StatementError> {
        let (query, columns) = match &*self.asked.head {
            ParsedStatement::Select { text, .. } => (text.clone(), Vec::new()),
            ParsedStatement::CreateTableAs(head) => (head.sql.clone(), Vec::new()),
            ParsedStatement::InsertValues(head) | ParsedStatement::InsertSelect(head) => {
                (head.rows.clone(), self.inserted_types(head)?)
            }
            // The query has its parts in another order, in which `?` would get other numbers.
            ParsedStatement::Change(head) if self.asked.sql.contains('$') => {
                (as_query(&self.asked.sql, head), Vec::new())
            }
            _ => return Ok(()),
        };
        let (declared, arguments) = (types.to_vec(), self.promql_arguments(&query).await?);
        let read = move |scratch: &Scratch| {
            let tree = Tree::parse(&scratch.parse(&query).ok().filter(|json| json.len() <= TREE_BYTES)?).ok()?;
            let rows = tree.rows().iter().map(Vec::as_slice).chain([tree.query().items()]);
            let cells = rows.flat_map(|row| row.iter().zip(&columns));
            let known: Vec<_> =
                cells.filter_map(|(cell, kind)| Some((parameter(cell)?.to_owned(), kind.clone()))).collect();
            let named: std::collections::HashSet<_> = known.iter().map(|(name, _)| name).collect();
            // The usual INSERT needs no probe.
            let has_type =
                |(kind, number): (&Option<String>, usize)| kind.is_some() || named.contains(&number.to_string());
            if declared.iter().zip(1..).all(has_type) {
                return Some((known, Vec::new()));
            }
            let arguments = arguments.iter().filter_map(|sql| Tree::parse(&scratch.parse(sql).ok()?).ok());
            let probes = probes(&tree, &declared)
                .into_iter()
                .chain(arguments.flat_map(|tree| probes(&tree, &declared)))
                .filter_map(|probe| Some((scratch.unparse(&probe.query.to_json()).ok()?, probe.uses)));
            Some((known, probes.collect::<Vec<_>>()))
        };
        let (mut known, probes) = self.scratch(read).await?.unwrap_or_default();
        // A probe reads no rows, but it names the columns that an UPDATE only writes.
        let mut asked = self.asked.clone();
        if let ParsedStatement::Change(head) = &*self.asked.head
            && let Ok(table) = self.target(&self.control.view().meta, &head.table)
        {
            asked.call.unguard(table.qualified_name());
        }
        let work = Execution { asked: &asked, ..self };
        for (sql, uses) in probes {
            let columns = match work.columns_of(&sql).await {
                Ok(columns) => columns.unwrap_or_default(),
                Err(StatementError::Busy) => return Err(StatementError::Busy),
                // As for a subquery that names a column of the query around it.
                Err(_) => continue,
            };
            known.extend(uses.into_iter().filter_map(|used| {
                let (_, kind) = columns.get(used.column)?;
                Some((used.name, if used.is_operand { other_operand(kind) } else { kind }.to_owned()))
            }));
        }
        for (name, kind) in known {
            if let Some(unknown @ None) =
                name.parse::<usize>().ok().and_then(|number| types.get_mut(number.checked_sub(1)?))
            {
                *unknown = Some(kind);
            }
        }
        Ok(())
    }

    /// For each call of `promql()`, a query that casts its arguments. Only resolving tells it from a user's macro.
    async fn promql_arguments(self, query: &str) -> Result<Vec<String>, StatementError> {
        if !query.to_ascii_lowercase().contains(promql::FUNCTION) {
            return Ok(Vec::new());
        }
        let catalog = self.view_for(query).meta.clone();
        match self.parse(query, &catalog).await {
            Ok(parsed) => Ok(parsed.promql_calls().iter().map(|call| call.arguments.clone()).collect()),
            Err(StatementError::Busy) => Err(StatementError::Busy),
            Err(_) => Ok(Vec::new()),
        }
    }

    /// The types of the columns that an INSERT fills by position.
    pub fn inserted_types(self, head: &Insert) -> Result<Vec<String>, StatementError> {
        let meta = self.control.view().meta.clone();
        let table = self.target(&meta, &head.table)?;
        let named = |name: &String| table.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name));
        let columns: Vec<_> = match &head.columns {
            _ if head.by_name => Vec::new(),
            Some(names) => names.iter().map_while(named).collect(),
            None => table.columns.iter().filter(|column| column.generated.is_none()).collect(),
        };
        Ok(columns.iter().map(|column| column.kind.to_string()).collect())
    }
}

/// A query in which the parameters of an UPDATE or DELETE have the same neighbours.
fn as_query(sql: &str, head: &Change) -> String {
    let part = |before: &str, range: Option<&std::ops::Range<usize>>| {
        range.and_then(|range| sql.get(range.clone())).map(|text| format!("{before} {text}\n")).unwrap_or_default()
    };
    let set = head
        .set
        .iter()
        .flatten()
        .map(|(column, value)| format!(", {}.{} = {})", quote(&head.alias), quote(column), part("(", Some(value))));
    [
        part("", head.with.as_ref()),
        "SELECT 1".to_owned(),
        set.collect(),
        part(" FROM", Some(&head.target)),
        part(",", head.others.as_ref()),
        part("WHERE", head.filter.as_ref()),
    ]
    .concat()
}

/// What is usually added to, or multiplied with, a value of this type.
fn other_operand(kind: &str) -> &str {
    match kind {
        "DATE" => "INTEGER",
        "INTERVAL" => "DOUBLE",
        _ if kind.starts_with("TIME") => "INTERVAL",
        _ => kind,
    }
}
