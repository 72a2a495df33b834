//! A translated statement, and what is needed to run it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pgwire::api::Type;
use raftduck_postgres_codec::types::Column;

use super::edits::SourceMap;
use super::effect::Effect;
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
    /// For each column of the result, the function whose arguments it has instead of its result.
    pub effects: Vec<Option<Effect>>,
    /// The arguments of those calls of `set_config` that are within expressions.
    pub assignments: Vec<(String, String, bool)>,
    /// Which of the names `main` and `public` its constants have.
    pub schema_names: Vec<&'static str>,
    pub warnings: Vec<String>,
    /// In such a statement, UINTEGER means `oid`.
    pub has_oids: bool,
    /// PostgreSQL's name of each result column, where it is not DuckDB's.
    pub(super) names: Vec<Option<String>>,
    /// The names under which the statement selects columns of the catalog whose types DuckDB lacks.
    pub(super) catalog_types: BTreeMap<String, Type>,
    /// Whether each item of the result is `jsonb`, where that is known, and the names of the statement's `jsonb` columns.
    pub(super) are_jsonb: Vec<Option<bool>>,
    pub jsonb_names: Arc<BTreeSet<String>>,
    /// See [`super::scope::Scope::lengths`].
    pub(super) lengths: BTreeMap<String, i32>,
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
        let has_items = self.names.len() == fields.len();
        let columns = fields.enumerate().map(|(at, (name, kind))| {
            let item = Some(at).filter(|_| has_items);
            let name = item.and_then(|at| self.names.get(at)?.as_deref()).unwrap_or(name);
            let column = Column::new(name, &self.type_name(kind));
            let is_jsonb = || {
                item.and_then(|at| *self.are_jsonb.get(at)?)
                    .unwrap_or_else(|| self.jsonb_names.contains(&name.to_ascii_lowercase()))
            };
            match (self.effects.get(at).copied().flatten(), &column.ty) {
                (Some(effect), _) => Column { ty: effect.result(), ..column },
                (_, &(Type::TEXT | Type::TEXT_ARRAY | Type::INT2_ARRAY | Type::OID_ARRAY))
                    if let Some(ty) =
                        self.catalog_types.get(name).filter(|ty| (**ty == Type::CHAR) == (column.ty == Type::TEXT)) =>
                {
                    Column { ty: ty.clone(), ..column }
                }
                (_, &Type::TEXT) if let Some(&modifier @ 0..) = self.lengths.get(&name.to_ascii_lowercase()) => {
                    Column { ty: Type::VARCHAR, modifier, ..column }
                }
                (_, &Type::JSON) if is_jsonb() => Column { ty: Type::JSONB, ..column },
                _ => column,
            }
        });
        columns.collect()
    }
}

/// Whether a text is this word, or a pattern or list with it.
pub(crate) fn has_word(text: &str, word: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').any(|own| own.eq_ignore_ascii_case(word))
}
