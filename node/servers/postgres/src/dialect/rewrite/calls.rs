//! Calls of functions.

use super::{Place, Rewriter};
use crate::catalog::views::{INFORMATION_SCHEMA, PG_CATALOG};
use crate::dialect::kind::{self, Kind};
use crate::dialect::macros::{self, CLAUSES, Level, Macro, OID, REST};
use crate::dialect::term::{self, Call, Form, Term};
use crate::dialect::{literal, picture};
use crate::error::{Error, Result};

/// Rounding to so few places needs none of the digits that `::numeric` cannot hold.
const FEW_PLACES: u8 = 15;
/// A chain of operators has no brackets that would bound the recursion.
const MAX_DEPTH: usize = 128;

impl Rewriter<'_, '_> {
    pub(super) fn call(&mut self, call: &Call<'_>, place: Place) -> Result<Option<String>> {
        let name = match call.name.parts() {
            _ if place == Place::Other => None,
            [name] => Some(name),
            [schema, name] if schema == PG_CATALOG || schema == INFORMATION_SCHEMA => Some(name),
            _ => None,
        };
        if let Some(name) = name {
            if let Some(arguments) = self.effect(call)? {
                return Ok(Some(arguments));
            }
            let (signature, arguments) = call.signature();
            if let Some(text) = self.by_constant(name, &arguments)? {
                return Ok(Some(text));
            }
            let kinds = || arguments.iter().map(|argument| self.kind(argument)).collect();
            let find = |is_table| self.find(&signature, is_table, kinds);
            // A macro that only corrects a function leaves to DuckDB what it cannot pass on.
            let fits = |it: &&Macro| {
                it.level == Level::Everywhere
                    || call.is_plain() && (call.clauses.is_empty() || it.body.contains(CLAUSES))
            };
            if let Some(function) = find(place == Place::Table).filter(fits) {
                return self.apply(function, &arguments, &call.clauses).map(Some);
            }
            // In FROM, any function makes a table.
            if let Some(function) = find(false).filter(|it| place == Place::Table && it.level == Level::Everywhere) {
                return Ok(Some(format!("unnest([{}])", self.apply(function, &arguments, &call.clauses)?)));
            }
            if call.name.parts().len() > 1 {
                self.replace(call.name.span(), raftduck_model::ident::quote(name).into_owned())?;
            }
        }
        self.sequence(&call.arguments, Place::Value)?;
        self.sequence(&call.clauses, Place::Value).map(|()| None)
    }

    /// `unnest(a, b)` in FROM, which DuckDB has for one array only. Returns how many further terms it has translated.
    pub(super) fn zip(&mut self, term: &Term<'_>, call: &Call<'_>, after: &[Term<'_>]) -> Result<usize> {
        let arrays = term::items(&call.arguments).into_iter().map(|array| self.value(array, Place::Value));
        let mut arrays = arrays.collect::<Result<Vec<_>>>()?;
        let ordinality = after.get(1).filter(|word| word.is(&["ordinality"]));
        arrays.extend(ordinality.map(|_| format!("generate_series(1, greatest(len({})))", arrays.join("), len("))));
        let alias = ordinality.map_or("", |_| " AS ordinality");
        let query = format!("(SELECT unnest({}){alias})", arrays.join(") AS unnest, unnest("));
        self.replace(term.offset..ordinality.unwrap_or(term).span().end, query)?;
        Ok(ordinality.map_or(0, |_| 2))
    }

    pub(super) fn kind(&self, terms: &[Term<'_>]) -> Kind {
        if self.arguments.is_none() { self.state.scope.kind(terms) } else { kind::UNKNOWN }
    }

    /// The macro for a call or an operator, unless that stays as it is.
    pub(super) fn find(
        &self,
        name: &str,
        is_table: bool,
        arguments: impl FnOnce() -> Vec<Kind>,
    ) -> Option<&'static Macro> {
        if self.state.is_stored && ["current_setting", "pg_has_role"].contains(&name) {
            return None;
        }
        let level = if self.arguments.is_none() { self.state.scope.level() } else { Level::Everywhere };
        macros::fitting(name, level, arguments).find(|it| it.is_table == is_table).filter(|it| !it.body.is_empty())
    }

    pub(super) fn apply(&mut self, function: &Macro, given: &[&[Term<'_>]], clauses: &[Term<'_>]) -> Result<String> {
        if !clauses.is_empty() && !function.body.contains(CLAUSES) {
            return Err(Error::unsupported(format!("{} with FILTER or OVER is not supported", function.name)));
        }
        self.state.depth += 1;
        if self.state.depth > MAX_DEPTH {
            return Err(Error::limit(format!("operators and calls are nested at most {MAX_DEPTH} deep")));
        }
        let mut arguments = vec![(CLAUSES, self.text(clauses, Place::Value)?), ("$op", function.name.clone())];
        // An argument that is not used must not add its inputs and views.
        for (at, (name, kind)) in
            function.parameters.iter().enumerate().filter(|(_, (name, _))| function.body.contains(*name))
        {
            let rest = given.get(at..).unwrap_or_default();
            let text = if *name == REST {
                rest.iter().map(|terms| self.converted(terms, *kind)).collect::<Result<Vec<_>>>()?.join(", ")
            } else if let Some(text) = self.quoted_as(rest.first().copied().unwrap_or_default(), *kind)? {
                text
            } else {
                self.value(
                    rest.first().copied().unwrap_or_default(),
                    if *name == OID { Place::Compared } else { Place::Value },
                )?
            };
            arguments.push((name, text));
        }
        self.state.depth -= 1;
        self.expand(function.body, &arguments)
    }

    /// An argument after the macro `"as FORM"` for its kind, if there is one.
    fn converted(&mut self, argument: &[Term<'_>], form: Option<&str>) -> Result<String> {
        match form.and_then(|form| self.find(&format!("as {form}"), false, || vec![self.kind(argument)])) {
            Some(conversion) => self.apply(conversion, &[argument], &[]),
            None => self.text(argument, Place::Value),
        }
    }

    /// Makes `'{…}'` an array if another of these values is one. In an INSERT, a probe finds its type.
    pub(super) fn type_arrays(&mut self, values: &[&[Term<'_>]]) -> Result<()> {
        let is_constant = |value: &&&[Term<'_>]| matches!(value, [only] if only.text.starts_with("'{"));
        if self.state.is_insert || !values.iter().any(|value| is_constant(&value)) {
            return Ok(());
        }
        let found = values.iter().map(|value| self.kind(value)).find(|found| kind::is(found, "array"));
        for value in values.iter().filter(is_constant) {
            if let Some(array) = self.quoted_as(value, found.map(|it| if it == "ints" { "array" } else { it }))? {
                self.replace(term::span(value), array)?;
            }
        }
        Ok(())
    }

    /// Gives an argument without a type that of its parameter.
    fn quoted_as(&mut self, argument: &[Term<'_>], wanted: Option<Kind>) -> Result<Option<String>> {
        let to = match wanted.filter(|_| self.kind(argument) == kind::QUOTED) {
            Some("document" | "jsonb") => "jsonb",
            Some("texts") => "text[]",
            Some(name @ ("interval" | "int")) => name,
            Some("array") if let Some(items) = literal::string(argument).and_then(|text| literal::elements(&text)) => {
                // Arrays of text have definitions of their own.
                let is_number = |item: &&str| item.parse::<i64>().is_ok();
                let items = items.iter().map(|item| Some(item.trim_matches('\'')).filter(is_number).unwrap_or(item));
                return Ok(Some(format!("[{}]", items.collect::<Vec<_>>().join(", "))));
            }
            _ => return Ok(None),
        };
        let value = literal::string(argument).map(|text| Ok(literal::quote(&text)));
        let value = value.unwrap_or_else(|| self.value(argument, Place::Value))?;
        match value.starts_with('\'') {
            true => self.expand(&format!("{value}::{to}"), &[]).map(Some),
            false => self.expand(&format!("$x::{to}"), &[("$x", value)]).map(Some),
        }
    }

    /// Functions whose translation depends on a constant among their arguments.
    fn by_constant(&mut self, name: &str, arguments: &[&[Term<'_>]]) -> Result<Option<String>> {
        let constant = |terms: &[Term<'_>]| {
            literal::string(terms).filter(|text| text.len() <= picture::MAX_BYTES).ok_or_else(|| {
                Error::unsupported(format!("{name} needs a short constant here, and no parameter or column"))
                    .at(term::span(terms).start)
            })
        };
        let is_text =
            |terms: &[Term<'_>], text: &str| literal::string(terms).is_some_and(|own| own.eq_ignore_ascii_case(text));
        let mut values = arguments.get(..1).unwrap_or_default().to_vec();
        let body = match (name, arguments) {
            ("to_char", [_, format]) => picture::to_char(&constant(format)?)?,
            ("to_date", [_, format]) => {
                format!("strptime($1, {})::DATE", picture::strptime_format(&constant(format)?)?)
            }
            ("to_timestamp", [_, format]) => {
                format!("strptime($1, {})::TIMESTAMPTZ", picture::strptime_format(&constant(format)?)?)
            }
            ("format", [format, ..]) if literal::string(format).is_some_and(|text| is_postgres_format(&text)) => {
                values = arguments.to_vec();
                picture::format(&constant(format)?, arguments.len())?
            }
            ("decode", [_, format]) if is_text(format, "hex") => "unhex($1)".to_owned(),
            ("decode", [_, format]) if is_text(format, "base64") => "from_base64(replace($1, chr(10), ''))".to_owned(),
            ("round", [value, [places]]) if places.text.parse().is_ok_and(|places: u8| places <= FEW_PLACES) => {
                let Some(Form::Cast(cast)) = term::single(value).map(|term| &term.form) else { return Ok(None) };
                let is_computed =
                    !term::single(&cast.value).is_some_and(|term| matches!(term.form, Form::Text | Form::Parameter));
                if !(cast.to.is_unbounded_numeric() && is_computed) || cast.is_try {
                    return Ok(None);
                }
                values = vec![&cast.value];
                format!("round(_pg_rounded_numeric($1), {0})::DECIMAL(38, {0})", places.text)
            }
            // A sequence is named by its text.
            ("nextval" | "currval", [[Term { form: Form::Cast(cast), .. }]]) if cast.to.is_object_identifier() => {
                values = vec![&cast.value];
                format!("{name}($1)")
            }
            ("set_config", [setting, value, [is_local]]) if is_local.is(&["true", "false"]) => {
                self.state.translation.assignments.push((constant(setting)?, constant(value)?, is_local.is(&["true"])));
                format!("{}::VARCHAR", literal::quote(&constant(value)?))
            }
            _ => return Ok(None),
        };
        let names: Vec<_> = (1..=values.len()).map(|number| format!("${number}")).collect();
        let mut arguments = Vec::new();
        for (parameter, terms) in names.iter().zip(values) {
            let value = match name {
                "format" => format!("({})", self.converted(terms, Some("output"))?),
                _ => self.value(terms, Place::Value)?,
            };
            arguments.push((parameter.as_str(), value));
        }
        self.expand(&body, &arguments).map(Some)
    }
}

/// DuckDB's `format` has fields such as `{}`, `{0}` and `{:5}`.
fn is_postgres_format(format: &str) -> bool {
    let is_field = |after: &str| after.starts_with(|c: char| c.is_ascii_digit() || c == '}' || c == ':');
    format.contains('%') && !format.split('{').skip(1).any(is_field)
}
