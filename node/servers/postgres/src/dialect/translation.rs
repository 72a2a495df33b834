//! A translated statement, and what is needed to run it.

use std::collections::{BTreeMap, BTreeSet};

use pgwire::api::Type;
use raftduck_postgres_codec::types::Column;

use super::edits::SourceMap;
use crate::error::{Error, sqlstate};

/// How to read constants without a cast that look like `bytea` or like arrays. Only their context gives them a type.
#[derive(Clone, Copy)]
pub(crate) enum Literals<'a> {
    /// They become parameters, whose types the core can infer.
    Probe,
    /// DuckDB's names of the inferred types, by the constants' offsets.
    Typed(&'a BTreeMap<usize, String>),
}

#[derive(Default)]
pub(crate) struct Translation {
    pub sql: String,
    /// The number of the client's parameters.
    pub parameters: usize,
    /// The names of the texts that follow them as further parameters.
    pub inputs: Vec<String>,
    /// The numbers of the parameters that `sql` has. A macro may drop an argument.
    pub used_parameters: Vec<String>,
    /// For each constant that became an input, its offset and the index of its parameter.
    pub probes: Vec<(usize, usize)>,
    /// The types of parameters, by index, whose casts were replaced.
    pub parameter_types: BTreeMap<usize, String>,
    /// The SET statements that calls of `set_config` stand for.
    pub assignments: Vec<String>,
    pub warnings: Vec<String>,
    /// In such a statement, UINTEGER means `oid`.
    pub has_oids: bool,
    /// PostgreSQL's name of each result column, where it is not DuckDB's.
    pub(super) names: Vec<Option<String>>,
    /// The names under which the statement selects `"char"` columns of the catalog.
    pub(super) char_names: BTreeSet<String>,
    pub(super) source_map: SourceMap,
}

impl Translation {
    /// Moves an error's position back into the client's text.
    pub(crate) fn locate(&self, mut error: Error) -> Error {
        error.offset = error.offset.map(|offset| self.source_map.original(offset));
        // `_pg_missing` can raise its error only as DuckDB's.
        if self.has_oids && error.message.starts_with("Invalid Input Error: relation \"") {
            error.sqlstate = sqlstate::UNDEFINED_TABLE;
        }
        error
    }

    /// The name of a type, with `OID` where the client expects that.
    pub(crate) fn type_name(&self, kind: String) -> String {
        match kind.strip_prefix("UINTEGER") {
            Some(dimensions) if self.has_oids => format!("OID{dimensions}"),
            _ => kind,
        }
    }

    /// The result's columns, from DuckDB's names and types.
    pub(crate) fn columns<'a>(&self, fields: impl ExactSizeIterator<Item = (&'a str, String)>) -> Vec<Column> {
        // If the numbers differ, an item has made several columns.
        let mut names = self.names.iter().take(if self.names.len() == fields.len() { usize::MAX } else { 0 });
        let columns = fields.map(|(name, kind)| {
            let name = names.next().and_then(Option::as_deref).unwrap_or(name);
            let column = Column::new(name, &self.type_name(kind));
            let is_char = self.has_oids && column.ty == Type::TEXT && self.char_names.contains(name);
            if is_char { Column { ty: Type::CHAR, ..column } } else { column }
        });
        columns.collect()
    }
}
