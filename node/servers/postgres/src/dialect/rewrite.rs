//! Walks through the terms of a statement or of a definition, and collects the edits.

mod calls;
mod casts;
mod clauses;
mod columns;
mod comparisons;
mod constants;
mod effects;
mod fields;
mod folding;
mod guards;
mod names;
mod operations;
mod operators;
mod order;
mod special_calls;

use std::collections::HashSet;
use std::ops::Range;

use raftduck_sql::head::explained_write_offset;
use raftduck_sql::token::{Kind, scan};

use super::context::Context;
use super::edits::{Edits, SourceMap};
use super::resolve::{Resolution, resolve};
use super::term::{self, Form, Term};
use super::translation::{Literals, Translation, has_word};
use super::{clause, function};
use crate::catalog::views::{PG_CATALOG, View};
use crate::error::{Error, Result};

/// The core refuses longer statements.
const MAX_STATEMENT_BYTES: usize = 1 << 20;
/// Macros repeat their arguments, so nested calls grow exponentially. This bounds all text that is generated on the way.
const MAX_GENERATED_BYTES: usize = 16 << 20;
/// The type of a `numeric` parameter, until it has a value.
const ANY_DECIMAL: &str = "DECIMAL(38,18)";
/// The first words of statements without expressions.
const VERBATIM: &[&str] = &["comment", "drop", "grant", "reassign", "reset", "revoke", "set", "show", "use"];

/// The words after CREATE or ALTER for the same.
const VERBATIM_OBJECTS: &[&str] = &["default", "group", "role", "system", "token", "user"];
const RECORDS: [&str; 4] = ["json_to_record", "json_to_recordset", "jsonb_to_record", "jsonb_to_recordset"];
/// Columns that exist only for statements that name them.
const HIDDEN_COLUMNS: [&str; 2] = ["last_value", "tableoid"];

pub(crate) fn translate(sql: &str, literals: Literals<'_>, context: Context<'_>) -> Result<Translation> {
    let mut tokens = if sql.len() > MAX_STATEMENT_BYTES { Vec::new() } else { term::tokens(sql) };
    // EXPLAIN ANALYZE runs its write, which has to mean the same as alone.
    let explained = explained_write_offset(sql);
    if let Some(offset) = explained {
        tokens.retain(|token| token.offset >= offset);
    }
    let terms = term::parse(sql, &tokens)?;
    if let Some(definition) = function::as_macro(sql, &terms, context)? {
        let translation = translate(&definition, literals, context).map_err(|error| error.shifted(None))?;
        return Ok(Translation { source_map: SourceMap::whole(), ..translation });
    }
    let is_insert = terms.first().is_some_and(|first| first.is(&["insert"]));
    let head =
        terms.split_first().filter(|(first, _)| first.is(&["create", "alter"])).map_or(&[][..], |(_, rest)| rest);
    let resolution = &resolve(&terms, context)?;
    let mut state = State {
        is_stored: head.iter().take(4).any(|term| term.is(&["policy", "view", "macro", "function"])),
        outlives_zone: context.has_left_zone
            || !head.is_empty() && !head.iter().take(4).any(|term| term.is(&["macro", "function"])),
        translation: Translation::default(),
        literals,
        context,
        resolution,
        is_in_guard: false,
        converted: 0..0,
        scalars: HashSet::new(),
        words: HIDDEN_COLUMNS.into_iter().filter(|name| tokens.iter().any(|token| token.is_word(name))).collect(),
        unnumbered: Vec::new(),
        depth: 0,
        effect_calls: Vec::new(),
        views: Vec::new(),
        generated: 0,
        has_clauses: false,
        is_insert,
    };
    let mut parameters = Vec::new();
    term::for_each_sequence(&terms, &mut |terms| {
        parameters.extend(terms.iter().filter(|term| matches!(term.form, Form::Parameter)))
    });
    state.unnumbered = parameters.iter().filter(|term| term.text == "?").map(|term| term.offset).collect();
    state.unnumbered.sort_unstable();
    state.translation.parameters = parameter_numbers(parameters.into_iter().map(|term| term.text)).max().unwrap_or(0);
    let mut rewriter = Rewriter { source: sql, arguments: None, edits: Edits::default(), state: &mut state };
    if terms.first().is_some_and(|first| !first.is(VERBATIM))
        && !head.first().is_some_and(|word| word.is(VERBATIM_OBJECTS))
    {
        rewriter.statement(&terms)?;
    }
    rewriter.zone_as_interval(&terms)?;
    rewriter.function_names(&terms)?;
    if head.iter().take(4).any(|term| term.is(&["view"])) {
        let query = clause::without_data(clause::skip(clause::split_before(head, &["as"]).1, &["as"]));
        rewriter.state.translation.original_query = Some(rewriter.source_of(query).into());
    }
    let (sql, source_map) = rewriter.edits.apply(sql, 0..sql.len());
    if !state.translation.inputs.is_empty() {
        let is_named = |name: &&str| tokens.iter().any(|token| token.kind == Kind::Text && has_word(token.text, name));
        state.translation.schema_names = ["main", "public"].into_iter().filter(is_named).collect();
    }
    if explained.is_some() {
        // The result is a plan, whatever the write returns.
        state.translation.result.clear();
    }
    let used = scan(&sql).filter(|token| token.kind == Kind::Parameter).map(|token| token.text);
    let used_parameters = parameter_numbers(used).map(|number| number.to_string()).collect();
    Ok(Translation { sql, source_map, used_parameters, ..state.translation })
}

fn parameter_numbers<'a>(texts: impl Iterator<Item = &'a str>) -> impl Iterator<Item = usize> {
    let mut unnumbered = 1..;
    texts.filter_map(move |text| match text {
        "?" => unnumbered.next(),
        text => parameter_index(text).map(|index| index + 1),
    })
}

fn parameter_index(text: &str) -> Option<usize> {
    usize::from(text.get(1..)?.parse::<u16>().ok()?).checked_sub(1)
}

/// What the rewriters of a statement and of the definitions that it uses share.
struct State<'l> {
    translation: Translation,
    literals: Literals<'l>,
    context: Context<'l>,
    resolution: &'l Resolution<'l>,
    /// Whether only the type of the current term matters.
    is_in_guard: bool,
    /// The span of the innermost value whose conversion is being applied.
    converted: Range<usize>,
    /// The spans of the operations `->>` for which the text of an object or array makes no difference.
    scalars: HashSet<Range<usize>>,
    /// Those of [`HIDDEN_COLUMNS`] that the statement names.
    words: Vec<&'static str>,
    /// The offsets of its `?`.
    unnumbered: Vec<usize>,
    /// How many macros are being applied.
    depth: usize,
    /// The offsets of the calls in [`Translation::effects`].
    effect_calls: Vec<usize>,
    /// The names and queries of the WITH clauses to add, each after those that it reads.
    views: Vec<(String, String)>,
    generated: usize,
    /// Whether the statement is more than one SELECT list.
    has_clauses: bool,
    is_insert: bool,
    /// Whether its expressions are evaluated later, in other sessions.
    is_stored: bool,
    /// Whether its constants keep the time zone in which they were written, though they are read in others.
    outlives_zone: bool,
}

impl State<'_> {
    fn has_word(&self, word: &str) -> bool {
        self.words.contains(&word)
    }
}

struct Rewriter<'r, 'l> {
    source: &'r str,
    /// In a definition, the names and texts of its arguments. None in the client's text.
    arguments: Option<&'r [(&'r str, String)]>,
    edits: Edits,
    state: &'r mut State<'l>,
}

/// What a term is, by the words before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Value,
    /// A value that is compared, where a `regclass` is its number.
    Compared,
    /// An item of FROM.
    Table,
    /// A name that is being defined, or a word of the statement's syntax.
    Other,
}

impl<'r> Rewriter<'r, '_> {
    fn statement(&mut self, terms: &[Term<'_>]) -> Result<()> {
        self.column_definitions(terms)?;
        self.ignored_words(terms);
        self.find_effects(terms);
        self.sequence(terms, Place::Other)?;
        self.result_columns(terms);
        self.order_attributes(terms)?;
        let Translation { assignments, inputs, probes, .. } = &self.state.translation;
        let starts_with = |words: &[&str]| terms.first().is_some_and(|first| first.is(words));
        if !assignments.is_empty() && (self.state.has_clauses || !starts_with(&["select"])) {
            return Err(Error::unsupported("set_config is supported only as a column of a SELECT").hint("use SET"));
        }
        if self.state.views.is_empty() && inputs.len() == probes.len() {
            return Ok(());
        }
        let query = if starts_with(&["create", "alter"]) {
            let head = terms.iter().position(|term| term.is(&["as"])).and_then(|at| terms.split_at_checked(at + 1));
            let query =
                head.filter(|(head, _)| starts_with(&["create"]) && head.iter().any(|term| term.is(&["table"])));
            query
                .ok_or_else(|| {
                    Error::unsupported("a view, macro or default cannot read PostgreSQL's catalog or the session")
                })?
                .1
        } else {
            let prefix = terms.iter().take_while(|term| term.is(&["explain", "analyze", "describe", "summarize"]));
            terms.split_at(prefix.count()).1
        };
        self.add_with_clauses(query)
    }

    fn add_with_clauses(&mut self, query: &[Term<'_>]) -> Result<()> {
        if let Some(inner) = term::single(query).filter(|term| term.text.starts_with('(')).and_then(Term::inner) {
            return self.add_with_clauses(inner);
        }
        let clauses: Vec<_> = self.state.views.iter().map(|(name, query)| format!("{name} AS {query}")).collect();
        let (clauses, words) =
            (clauses.join(", "), query.iter().take_while(|term| term.is(&["with", "recursive"])).count());
        let Some(next) = query.get(words).filter(|_| !clauses.is_empty()) else { return Ok(()) };
        self.replace(
            next.offset..next.offset,
            if words == 0 { format!("WITH {clauses}") } else { format!("{clauses},") },
        )
    }

    /// Rewrites the terms within one pair of brackets. `start` is the place of the first.
    fn sequence(&mut self, terms: &[Term<'_>], start: Place) -> Result<()> {
        // The place of the next term, and that after a comma.
        let (mut place, mut list) = (start, start);
        // FROM begins no clause in `extract(a FROM b)`.
        let is_query = start == Place::Other
            || terms.first().is_some_and(|first| first.is(&["insert", "update", "delete"]))
            || clause::is_query(terms);
        let mut is_edited = Vec::new();
        let (mut taken, mut operations) = (0, self.operations(terms));
        for (at, term) in terms.iter().enumerate() {
            let (before, after) = (terms.split_at(at).0, terms.split_at(at + 1).1);
            let follows = |words: &[&str]| before.last().is_some_and(|previous| previous.is(words));
            let edits = self.edits.count();
            match term.form {
                _ if at < taken => drop(operations.pop_if(|operation| operation.terms.start == at)),
                _ if let Some(operation) = operations.pop_if(|operation| operation.terms.start == at) => {
                    taken = operation.terms.end;
                    self.operation(terms, operation)?;
                }
                Form::Group(_) | Form::Suffixed(_)
                    if is_query
                        && let [dot, star, ..] = after
                        && dot.is(&["."])
                        && star.is(&["*"]) =>
                {
                    taken = self.all_fields(term, star).map(|()| at + 3)?;
                }
                Form::Symbol(_) if let Some(text) = self.spelling(term) => self.replace(term.span(), text)?,
                Form::Call(ref method) if follows(&["tablesample"]) => self.sample(term, method)?,
                Form::Call(ref call) if place == Place::Table && RECORDS.contains(&call.name.last_part()) => {
                    taken = at + 1 + self.records(term, call, after)?;
                }
                Form::Call(ref call)
                    if place == Place::Table
                        && call.name.last_part().contains("_each")
                        && let Some(last) = after.get(1).filter(|word| word.is(&["ordinality"]))
                        && let Some(query) = self.call(call, place)? =>
                {
                    let query = format!("(SELECT *, row_number() OVER () AS ordinality FROM {query})");
                    taken = self.replace(term.offset..last.span().end, query).map(|()| at + 3)?;
                }
                Form::Name(_)
                    if term.is(&["desc"]) && before.last().is_some_and(Term::is_operand) && !follows(&["as"]) =>
                {
                    self.descending(term, after.first())?;
                }
                Form::Call(ref call)
                    if place == Place::Table
                        && call.name.last_part() == "unnest"
                        && call.is_plain()
                        && term::items(&call.arguments).len() > 1 =>
                {
                    taken = at + 1 + self.zip(term, call, after)?
                }
                // No table inherits.
                Form::Name(_) if place == Place::Table && term.is(&["only"]) => {
                    self.replace(term.span(), String::new())?
                }
                Form::Keyword(_) | Form::Symbol(_) => taken = at + 1 + self.operator(term, before, after)?,
                _ => {
                    let is_compared = place == Place::Value && operators::is_compared(before.last(), after);
                    self.operand(term, if is_compared { Place::Compared } else { place }, after.first())?;
                }
            }
            if is_query {
                is_edited.push(self.edits.count() > edits);
            }
            self.state.has_clauses |= self.arguments.is_none() && term.is(&["from", "where", "limit", "when"]);
            (place, list) = match term.form {
                Form::Keyword("from") if is_query && !follows(&["distinct"]) => (Place::Table, Place::Table),
                Form::Keyword("using")
                    if list == Place::Table && !after.first().is_some_and(|it| it.text.starts_with('(')) =>
                {
                    (list, list)
                }
                Form::Keyword("join" | "lateral") => (Place::Table, Place::Table),
                Form::Keyword("with") if list != Place::Table => (Place::Other, Place::Other),
                Form::Keyword("select" | "values") if start == Place::Compared => (start, start),
                Form::Keyword("select" | "values" | "where" | "by" | "set" | "returning") => {
                    (Place::Value, Place::Value)
                }
                Form::Keyword("as") if list != Place::Other => (Place::Other, list),
                Form::Keyword("into") => (Place::Other, list),
                Form::Keyword("not" | "or" | "on" | "to") if place == Place::Other && list == place => (place, list),
                Form::Symbol(",") => (list, list),
                Form::Keyword(_) | Form::Symbol(_) => (Place::Value, list),
                _ if at == 0 && term.is(&["table"]) => (Place::Table, list),
                _ if place == Place::Table && !term.is(&["only"]) => (Place::Other, list),
                _ => (place, list),
            };
        }
        if !is_query || self.arguments.is_some() {
            return Ok(());
        }
        self.add_aliases(terms, &is_edited)?;
        let span = term::span(terms);
        let (opening, closing) =
            self.state.resolution.inserted.get(&span).map(|it| self.outer_query(it)).transpose()?.unzip();
        let others = self.state.resolution.insertions.get(&span).into_iter().flatten().cloned();
        for (offset, text) in opening.into_iter().chain(others).chain(closing) {
            self.replace(offset..offset, text)?;
        }
        self.ties(terms)
    }

    fn spelling(&self, name: &Term<'_>) -> Option<String> {
        self.state.resolution.spellings.get(&name.offset).filter(|_| self.arguments.is_none()).cloned()
    }

    fn operand(&mut self, term: &Term<'_>, place: Place, next: Option<&Term<'_>>) -> Result<()> {
        if self.arguments.is_none() {
            let (name, list) = term.name_and_list();
            let (kinds, items) = (&self.state.resolution.kinds, term::items(list));
            kinds.unify_times(&term.compared_by_case());
            match items[..] {
                [value, _, default] if name.is(&["lag", "lead"]) => kinds.unify(&[value, default]),
                [_, time, origin] if name.is(&["date_bin"]) => kinds.unify_times(&[time, origin]),
                _ if name.is(&["nullif"]) => kinds.unify(&items),
                _ => kinds.unify(&term.alternatives()),
            }
            if matches!(term.form, Form::Parameter)
                && self.state.context.has_semantics
                && kinds.expected(term).is_some()
            {
                self.state
                    .translation
                    .parameter_types
                    .extend(parameter_index(term.text).map(|it| (it, ANY_DECIMAL.to_owned())));
            }
        }
        match self.replacement(term, place, next) {
            Ok(Some(text)) => self.replace(term.span(), text),
            Ok(None) => self.keep_scales(term.alternatives()),
            Err(error) if error.offset.is_none() && self.arguments.is_none() => Err(error.at(term.offset)),
            Err(error) => Err(error),
        }
    }

    /// The text that replaces the whole term. Without one, its parts are edited.
    fn replacement(&mut self, term: &Term<'_>, place: Place, next: Option<&Term<'_>>) -> Result<Option<String>> {
        if place == Place::Compared
            && let Some(oid) = self.oid(term)?
        {
            return Ok(Some(oid));
        }
        match &term.form {
            Form::Name(_) | Form::Text if let Some(text) = self.spelling(term) => Ok(Some(text)),
            Form::Text | Form::Number => self.constant(term, place),
            Form::Parameter => Ok(self.parameter(term)),
            Form::Name(_) => self.name(term, place, next),
            Form::Call(call) if place == Place::Table && self.state.context.is_table_function(call.name.parts()) => {
                self.table_function(call, next).map(Some)
            }
            Form::Call(call) if place == Place::Table => {
                Ok(self.call(call, place)?.map(|table| names::with_column_name(table, call, next)))
            }
            Form::Call(call) => self.call(call, place),
            Form::Cast(cast) => self.cast(cast),
            Form::Group(terms) => {
                self.sequence(terms, if place == Place::Other { Place::Value } else { place }).map(|()| None)
            }
            Form::Suffixed(pair) if let Some(text) = self.subscript(pair)? => Ok(Some(text)),
            Form::Suffixed(pair) => self.suffixed(pair, place).map(|()| None),
            Form::Keyword(_) | Form::Symbol(_) => Ok(None),
        }
    }

    fn parameter(&mut self, Term { text: name, offset, .. }: &Term<'_>) -> Option<String> {
        if *name == "?" {
            // A macro may repeat it, or change the order.
            return Some(format!("${}", self.state.unnumbered.partition_point(|earlier| earlier <= offset)));
        }
        Some(match self.arguments?.iter().find(|(known, _)| known == name) {
            Some((_, text)) => text.clone(),
            None => format!("CAST(${} AS VARCHAR)", self.input(name.trim_start_matches('$')) + 1),
        })
    }

    /// The index of an input's parameter.
    fn input(&mut self, name: &str) -> usize {
        let Translation { inputs, parameters, .. } = &mut self.state.translation;
        let known = inputs.iter().position(|known| known == name);
        inputs.extend(known.is_none().then(|| name.to_owned()));
        *parameters + known.unwrap_or(inputs.len() - 1)
    }

    fn replace(&mut self, span: Range<usize>, text: String) -> Result<()> {
        self.state.generated += text.len();
        if self.state.generated > MAX_GENERATED_BYTES {
            return Err(Error::limit("the statement becomes too long in DuckDB's dialect: nest fewer casts and calls"));
        }
        self.edits.replace(span, text);
        Ok(())
    }

    /// The translated text of these terms.
    fn text(&mut self, terms: &[Term<'_>], place: Place) -> Result<String> {
        let outer = std::mem::take(&mut self.edits);
        self.sequence(terms, place)?;
        Ok(std::mem::replace(&mut self.edits, outer).apply(self.source, term::span(terms)).0)
    }

    /// The translated text of an expression, as one operand.
    fn value(&mut self, terms: &[Term<'_>], place: Place) -> Result<String> {
        let text = self.text(terms, place)?;
        // Brackets count towards the core's limit of nesting.
        let is_closed = matches!(terms, [term] if !matches!(term.form, Form::Cast(_)));
        Ok(if is_closed { text } else { format!("({text})") })
    }

    /// Translates the body of a definition, as one operand.
    fn expand(&mut self, body: &str, arguments: &[(&str, String)]) -> Result<String> {
        let terms = term::parse(body, &term::tokens(body))?;
        Rewriter { source: body, arguments: Some(arguments), edits: Edits::default(), state: self.state }
            .value(&terms, Place::Value)
    }

    /// The same for a body that has these values as `$1`, `$2` and so on.
    fn expand_with(&mut self, body: &str, values: &[&[Term<'_>]]) -> Result<String> {
        let names = Vec::from_iter((1..=values.len()).map(|number| format!("${number}")));
        let arguments =
            names.iter().zip(values).map(|(name, value)| Ok((name.as_str(), self.value(value, Place::Value)?)));
        let arguments = arguments.collect::<Result<Vec<_>>>()?;
        self.expand(body, &arguments)
    }

    fn source_of(&self, terms: &[Term<'_>]) -> &'r str {
        self.source.get(term::span(terms)).unwrap_or_default()
    }

    /// Adds a view to the WITH clauses, and returns its name there.
    fn read(&mut self, view: &View) -> Result<String> {
        let name = view.clause_name();
        if !self.state.views.iter().any(|(known, _)| *known == name) {
            let mut query = self.expand(&view.query, &[])?;
            if self.state.has_word("tableoid") && view.schema == PG_CATALOG {
                query = format!("(SELECT *, CAST({} AS UINTEGER) AS tableoid FROM {query})", view.oid);
            }
            self.state.views.push((name.clone(), query));
            self.state.translation.has_oids = true;
        }
        Ok(name)
    }
}
