//! Calls of functions.

use std::collections::BTreeMap;

use raftduck_model::catalog::ObjectKind;

use super::{Place, Rewriter};
use crate::catalog::views::{INFORMATION_SCHEMA, PG_CATALOG};
use crate::dialect::kind::{self, Kind};
use crate::dialect::macros::{self, Level, MODIFIERS, Macro, OID, REST};
use crate::dialect::term::{self, Call, Term};
use crate::dialect::{clause, literal, picture, refusals};
use crate::error::{Error, Result};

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
            if let Some(text) = self.built_in(name, call, place == Place::Table)? {
                return Ok(Some(text));
            }
            if call.name.parts().len() > 1 {
                self.replace(call.name.span(), raftduck_model::ident::quote(name).into_owned())?;
            }
        }
        self.sequence(&call.arguments, Place::Value)?;
        self.sequence(&call.clauses, Place::Value).map(|()| None)
    }

    /// The text for a call of one of PostgreSQL's functions. None if DuckDB's does the same.
    fn built_in(&mut self, name: &str, call: &Call<'_>, is_table: bool) -> Result<Option<String>> {
        let ((signature, mut arguments), modifiers) = (call.signature(), call.modifiers());
        if name == "jsonb_build_object" && self.state.context.has_semantics {
            arguments = sorted_members(&arguments).unwrap_or(arguments);
        }
        let exists = |kind| self.state.context.definition(kind, call.name.parts()).is_some();
        let is_users = self.arguments.is_none() && (exists(ObjectKind::Macro) || exists(ObjectKind::TableMacro));
        if let Some(text) = self.effect(call)?.or(self.folded(name, &arguments)?) {
            return Ok(Some(text));
        }
        if let Some(text) = self.by_constant(name, &arguments)? {
            return Ok(Some(text));
        }
        // A macro that only corrects a function leaves to DuckDB what it cannot pass on.
        let fits = |it: &Macro| {
            !(it.is_addition && is_users)
                && (it.level == Level::Everywhere || call.is_plain() && passes_on(it, &modifiers))
        };
        let kinds = || arguments.iter().map(|argument| self.kind(argument)).collect();
        let find = |is_table| self.find_where(&signature, |it| it.is_table == is_table && fits(it), kinds);
        let is_item = self.state.resolution.item_calls.contains(&call.name.offset);
        let is_unordered = matches!(modifiers, [[_], [], _]) && !call.clauses.iter().any(|word| word.is(&["over"]));
        let variant = is_item.then_some("item").or(is_unordered.then_some("distinct"));
        let special = variant.and_then(|variant| self.find_where(&format!("{signature} {variant}"), fits, kinds));
        if let Some(function) = special.or_else(|| find(is_table)) {
            return self.apply(function, &arguments, &modifiers).map(Some);
        }
        // In FROM, any function makes a table.
        if let Some(function) = find(false).filter(|it| is_table && it.level == Level::Everywhere) {
            let value = self.apply(function, &arguments, &modifiers)?;
            return Ok(Some(if value.starts_with("unnest(") { value } else { format!("unnest([{value}])") }));
        }
        match name {
            _ if is_users => Ok(None),
            "to_number"
                if let [value, format] = arguments[..]
                    && let Some(format) = literal::string(format) =>
            {
                self.expand_with(&picture::to_number(&format)?, &[value]).map(Some)
            }
            "time_bucket"
                if self.state.context.has_semantics
                    && let [width, time, third] = arguments[..]
                    && let Some(width) = argument_for(width, "bucket_width")
                    && let Some(time) = argument_for(time, "ts")
                    && let Some(zone) = argument_for(third, "timezone")
                    // Otherwise, it may be an origin or an offset.
                    && (zone.len() < third.len() || literal::string(zone).is_some() || self.kind(zone) == "text") =>
            {
                self.expand_with("_pg_zoned_bucket($1, $2, $3)", &[width, time, zone]).map(Some)
            }
            // A sum of bigints is a numeric here, which is not rounded as the HUGEINT that it is to DuckDB.
            "interpolate"
                if let Some(value) = arguments.first()
                    && self.kind(value) == "numeric" =>
            {
                let span = term::span(value);
                self.replace(span.start..span.start, "CAST(".to_owned())?;
                self.replace(span.end..span.end, " AS DOUBLE)".to_owned()).map(|()| None)
            }
            "make_interval" => self.make_interval(&arguments).map(Some),
            _ => refusals::check_function(name).and_then(|()| self.guarded_call(call)),
        }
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
        if self.arguments.is_none() { self.state.resolution.kinds.of(terms) } else { kind::UNKNOWN }
    }

    /// The macro for a call or an operator, unless that stays as it is.
    pub(super) fn find(
        &self,
        name: &str,
        is_table: bool,
        arguments: impl FnOnce() -> Vec<Kind>,
    ) -> Option<&'static Macro> {
        self.find_where(name, |it| it.is_table == is_table, arguments)
    }

    fn find_where(
        &self,
        name: &str,
        fits: impl Fn(&Macro) -> bool,
        arguments: impl FnOnce() -> Vec<Kind>,
    ) -> Option<&'static Macro> {
        if self.state.is_stored && ["current_setting", "pg_has_role"].contains(&name) {
            return None;
        }
        let level = if self.arguments.is_none() { self.state.context.level() } else { Level::Everywhere };
        macros::fitting(name, level, arguments).find(|it| fits(it)).filter(|it| !it.body.is_empty())
    }

    pub(super) fn apply(
        &mut self,
        function: &Macro,
        given: &[&[Term<'_>]],
        modifiers: &[&[Term<'_>]],
    ) -> Result<String> {
        if !passes_on(function, modifiers) {
            return Err(Error::unsupported(format!(
                "{} with DISTINCT, ORDER BY, FILTER or OVER is not supported",
                function.name
            )));
        }
        let arguments = self.nested(|it| it.arguments_of(function, given, modifiers))?;
        self.expand(function.body, &arguments)
    }

    pub(super) fn nested<T>(&mut self, translate: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.state.depth += 1;
        if self.state.depth > MAX_DEPTH {
            return Err(Error::limit(format!("operators and calls are nested at most {MAX_DEPTH} deep")));
        }
        translate(self).inspect(|_| self.state.depth -= 1)
    }

    fn arguments_of(
        &mut self,
        function: &Macro,
        given: &[&[Term<'_>]],
        modifiers: &[&[Term<'_>]],
    ) -> Result<Vec<(&'static str, String)>> {
        let mut arguments = vec![("$op", function.name.clone())];
        for (name, terms) in MODIFIERS.into_iter().zip(modifiers) {
            arguments.push((name, self.text(terms, Place::Value)?));
        }
        let mut guarded = self.guarded(&function.name, given)?;
        // An argument that is not used must not add its inputs and views.
        for (at, (name, kind)) in
            function.parameters.iter().enumerate().filter(|(_, (name, _))| function.body.contains(*name))
        {
            let rest = given.get(at..).unwrap_or_default();
            let text = if *name == REST {
                rest.iter().map(|terms| self.converted(terms, *kind)).collect::<Result<Vec<_>>>()?.join(", ")
            } else if let Some((_, text)) = guarded.take_if(|(position, _)| *position == at) {
                text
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
        Ok(arguments)
    }

    /// An argument after the macro `"as FORM"` for its kind, if there is one.
    pub(super) fn converted(&mut self, argument: &[Term<'_>], form: Option<&str>) -> Result<String> {
        match form.and_then(|form| self.find(&format!("as {form}"), false, || vec![self.kind(argument)])) {
            Some(conversion) => self.apply(conversion, &[argument], &[]),
            None => self.text(argument, Place::Value),
        }
    }

    /// Gives an argument without a type that of its parameter.
    fn quoted_as(&mut self, argument: &[Term<'_>], wanted: Option<Kind>) -> Result<Option<String>> {
        let to = match wanted.filter(|_| self.kind(argument) == kind::QUOTED) {
            Some("document" | "jsonb") => "jsonb",
            Some("texts" | "enums") => "text[]",
            Some("inet") => return self.address(argument).map(Some),
            Some("ints") => "int[]",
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
}

/// The value of an argument, unless it has the name of another parameter.
fn argument_for<'t, 'a>(argument: &'t [Term<'a>], parameter: &str) -> Option<&'t [Term<'a>]> {
    match argument {
        [name, rest @ ..] if rest.first().is_some_and(|arrow| arrow.is(&["=>", ":"])) => {
            name.is(&[parameter]).then(|| clause::skip(rest, &["=>", ":", "="]))
        }
        _ => Some(argument),
    }
}

fn passes_on(function: &Macro, modifiers: &[&[Term<'_>]]) -> bool {
    MODIFIERS.iter().zip(modifiers).all(|(name, terms)| terms.is_empty() || function.body.contains(name))
}

/// Keys and values in the order of `jsonb`, with only the last of equal keys. None unless all keys are constants.
fn sorted_members<'t, 'a>(arguments: &[&'t [Term<'a>]]) -> Option<Vec<&'t [Term<'a>]>> {
    let (pairs, []) = arguments.as_chunks::<2>() else { return None };
    let mut sorted = BTreeMap::new();
    for pair in pairs {
        let key = literal::string(pair[0])?;
        sorted.insert((key.len(), key), *pair);
    }
    Some(sorted.into_values().flatten().collect())
}
