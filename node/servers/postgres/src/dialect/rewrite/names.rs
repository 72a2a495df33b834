//! Names of the catalog's tables, and the names that PostgreSQL gives to the columns of a result.

use std::sync::Arc;

use pgwire::api::Type;
use raftduck_model::catalog::{DATABASE, ObjectKind, ObjectName};
use raftduck_model::ident;

use super::{Place, Rewriter};
use crate::catalog::views::{self, INFORMATION_SCHEMA, INTERNAL, PG_CATALOG};
use crate::dialect::kind::{self, UNKNOWN};
use crate::dialect::term::{self, Call, Form, Term, select_list};
use crate::dialect::{Context, literal};
use crate::error::{Error, Result, sqlstate};

/// Functions that are called without parentheses. The core knows those for users.
const NILADIC: &[&str] = &["current_catalog", "current_schema"];
const JOIN_WORDS: &[&str] =
    &["anti", "asof", "cross", "full", "inner", "left", "natural", "positional", "right", "semi"];
/// Words that only DuckDB reserves.
const RESERVED: &[&str] = &["anti", "asof", "at", "positional", "semi", "unpack"];
const UNNAMED: &str = "?column?";

impl Rewriter<'_, '_> {
    pub(super) fn name(&mut self, term: &Term<'_>, place: Place, next: Option<&Term<'_>>) -> Result<Option<String>> {
        let parts = match term.parts() {
            [database, rest @ ..] if database == DATABASE && rest.len() > 1 => rest,
            parts => parts,
        };
        let has_alias = next.is_some_and(|next| next.is(&["as"]) || is_alias(next));
        match (place, parts) {
            _ if term.is(RESERVED)
                && next.is_none_or(|next| follows_name(next) || term.is(&["at"]) && next.is(JOIN_WORDS)) =>
            {
                Ok(Some(format!("\"{}\"", term.text)))
            }
            (_, [first, _, ..]) if RESERVED.contains(&first.as_str()) => {
                Ok(Some(Vec::from_iter(parts.iter().map(|part| ident::quote(part))).join(".")))
            }
            (Place::Other, _) => Ok(None),
            (Place::Table, _)
                if self.state.has_word("last_value")
                    && let Some(sequence) = self.sequence_named(parts) =>
            {
                let query = self.expand("_pg_sequence_state($x)", &[("$x", sequence)])?;
                Ok(Some(if has_alias { query } else { format!("{query} AS {}", ident::quote(term.last_part())) }))
            }
            (Place::Table, [name]) => {
                let view = views::find(PG_CATALOG, name).or(self.arguments.and(views::find(INTERNAL, name)));
                view.map(|view| self.read(view)).transpose()
            }
            (_, [schema, rest @ ..]) if !rest.is_empty() && (schema == PG_CATALOG || schema == INFORMATION_SCHEMA) => {
                let name = rest.iter().map(|part| ident::quote(part)).collect::<Vec<_>>().join(".");
                if place != Place::Table {
                    return Ok(Some(name));
                }
                let missing = || {
                    Error::new(sqlstate::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", parts.join(".")))
                };
                let clause = self.read(views::find(schema, &rest.join(".")).ok_or_else(missing)?)?;
                Ok(Some(if has_alias || clause == name { clause } else { format!("{clause} AS {name}") }))
            }
            (_, [name]) if term.is(NILADIC) => {
                self.find(name, false, Vec::new).map(|function| self.apply(function, &[], &[])).transpose()
            }
            _ => Ok(None),
        }
    }

    /// The full name as a constant, if only a sequence has this one. PostgreSQL reads it like a table.
    fn sequence_named(&self, parts: &[String]) -> Option<String> {
        let (Context { catalog, path, .. }, name) = (self.state.scope.context, ObjectName::from_parts(parts)?);
        let sequence = catalog.object(ObjectKind::Sequence, &catalog.resolve(ObjectKind::Sequence, &name, path))?;
        let is_free = catalog.occupant(ObjectKind::Table, &catalog.resolve(ObjectKind::Table, &name, path)).is_none();
        is_free.then(|| literal::quote(&sequence.name.sql()))
    }

    /// Names the items whose text was replaced, after which DuckDB would name them. Casts keep their column's name,
    /// where another query or a new table gets them.
    pub(super) fn add_aliases(&mut self, terms: &[Term<'_>], is_edited: &[bool], place: Place) -> Result<()> {
        let is_result = place == Place::Other && !terms.first().is_some_and(|first| first.is(&["create"]));
        for range in select_list(terms) {
            let item = terms.get(range.clone()).unwrap_or_default();
            if let [column @ alias] | [column, Term { form: Form::Keyword("as"), .. }, alias] = item
                && self.state.translation.has_oids
                && let Some(ty) = catalog_type(column)
            {
                self.state.translation.catalog_types.insert(alias.last_part().to_owned(), ty);
            }
            let is_cast = matches!(item, [Term { form: Form::Cast(_), .. }]);
            if (is_edited.get(range).is_some_and(|edits| edits.contains(&true)) || (is_cast && !is_result))
                && let Some(name) = implicit_name(item)
            {
                let end = term::span(item).end;
                self.replace(end..end, format!("AS {}", ident::quote(&name)))?;
            }
        }
        Ok(())
    }

    /// The result's names are changed on the wire: as aliases, they could change what other names refer to.
    pub(super) fn result_names(&mut self, statement: &[Term<'_>]) {
        self.state.translation.jsonb_names = Arc::new(self.state.scope.jsonb_names().collect());
        self.state.translation.lengths = std::mem::take(&mut self.state.scope.lengths);
        let returns = statement.iter().any(|term| term.is(&["returning"]));
        if statement.first().is_some_and(|first| first.is(&["select", "with"])) && !returns {
            let items = select_list(statement).into_iter().filter_map(|range| statement.get(range));
            let is_jsonb =
                |item| Some(self.state.scope.kind_of_item(item)).filter(|it| *it != UNKNOWN).map(|it| it == "jsonb");
            (self.state.translation.names, self.state.translation.are_jsonb) =
                items.map(|item| (implicit_name(item), is_jsonb(item))).unzip();
        }
    }
}

/// Whether the term after a table is its alias.
pub(super) fn is_alias(term: &Term<'_>) -> bool {
    matches!(term.form, Form::Name(_) | Form::Call(_)) && !term.is(JOIN_WORDS)
}

/// Gives the translation of a function in FROM the name that its only column has in PostgreSQL.
pub(super) fn with_column_name(table: String, call: &Call<'_>, next: Option<&Term<'_>>) -> String {
    if !table.starts_with("unnest(")
        || next.is_some_and(|next| next.is(&["as", "with"]) || is_alias(next) || matches!(next.form, Form::Call(_)))
    {
        return table;
    }
    let name = call.name.last_part();
    format!("{table} AS \"{name}\"(\"{}\")", if name.contains("_array_elements") { "value" } else { name })
}

/// The type of a column of the catalog, or of an array of it, if DuckDB has no such type.
fn catalog_type(value: &Term<'_>) -> Option<Type> {
    if let Form::Call(call) = &value.form
        && call.name.is(&["array_agg"])
    {
        return (views::column_type(call.arguments.first()?.last_part())? == &Type::NAME).then_some(Type::NAME_ARRAY);
    }
    views::column_type(value.last_part())
        .filter(|ty| [Type::CHAR, Type::INT2_VECTOR, Type::OID_VECTOR].contains(ty))
        .cloned()
}

/// Whether one of [`RESERVED`] before this term is a name.
fn follows_name(next: &Term<'_>) -> bool {
    let is_type = || kind::of_type(next.text) != UNKNOWN && !next.is(&["time"]);
    if next.is_operand() { next.is(&["asc", "desc", "nulls", "at"]) || is_type() } else { !next.is(&["join"]) }
}

/// PostgreSQL's name for an item. None if it has an alias, is a column, or may make several columns.
fn implicit_name(item: &[Term<'_>]) -> Option<String> {
    let is_star = |at: usize| item.get(at).is_some_and(|term| term.is(&["*"]));
    let is_expanded =
        |term: &Term<'_>| term.text.as_bytes().windows(8).any(|word| word.eq_ignore_ascii_case(b"columns("));
    if is_star(0) || item.iter().any(|term| term.is(&[".", ":", "as"]) || is_expanded(term)) {
        return None;
    }
    match item {
        [term] if !term.bare().parts().is_empty() && !term.is(NILADIC) && !term.is(&["null", "true", "false"]) => None,
        [term] => Some(own_name(term).or_else(|| fallback_name(term)).unwrap_or_else(|| UNNAMED.to_owned())),
        [.., Term { form: Form::Keyword(_) | Form::Symbol(_), .. }, last] if !matches!(last.form, Form::Keyword(_)) => {
            Some(UNNAMED.to_owned())
        }
        _ => None,
    }
}

/// The name of the column or function that a term is, also within casts and subscripts.
fn own_name(term: &Term<'_>) -> Option<String> {
    let term = term.bare();
    match &term.form {
        Form::Name(_) if term.is(&["null", "true", "false"]) => None,
        Form::Name(_) if term.text.ends_with('"') => term::tokens(term.text).last()?.name(),
        Form::Name(_) => Some(term.last_part().to_owned()),
        Form::Call(call) => own_name(&call.name),
        Form::Cast(cast) => own_name(term::single(&cast.value)?),
        Form::Suffixed(pair) => match pair.as_ref() {
            [_, Term { form: Form::Symbol(field), .. }] => term::tokens(field).last()?.name(),
            [operand, _] => own_name(operand),
        },
        Form::Group(query) => match query.get(select_list(query).into_iter().next()?)? {
            [item] | [.., Term { form: Form::Keyword("as"), .. }, item] => own_name(item),
            _ => None,
        },
        _ => None,
    }
}

fn fallback_name(term: &Term<'_>) -> Option<String> {
    let name = match &term.bare().form {
        Form::Cast(cast) => match cast.to.name.as_str() {
            "smallint" => "int2",
            "int" | "integer" => "int4",
            "bigint" => "int8",
            "real" => "float4",
            "float" | "double" => "float8",
            "boolean" => "bool",
            name => name,
        },
        Form::Group(_) if term.bare().text.starts_with(['c', 'C']) => "case",
        Form::Group(_) if term.bare().text.starts_with(['i', 'I']) => "interval",
        _ => return None,
    };
    Some(name.to_owned())
}
