//! Infers the kinds of a statement's expressions from its casts, its calls and the columns of the tables that it names.
//!
//! There is one scope for the whole statement. A name with several kinds in it is unknown, which leaves an operator to
//! DuckDB.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};

use raftduck_model::ColumnType;
use raftduck_model::catalog::{Catalog, Definition, ObjectKind, ObjectName, SearchPath};
use raftduck_postgres_codec::types;

use super::kind::{self, Kind, QUOTED, UNKNOWN};
use super::macros::{self, Level};
use super::operation::Chain;
use super::term::{self, Call, Form, Term};

const BEFORE_RELATION: &[&str] = &["exists", "from", "into", "join", "lateral", "only", "table", "update", "using"];
/// Each is looked up in the catalog.
const MOST_RELATIONS: usize = 256;

/// What a translation knows of its session.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub catalog: &'a Catalog,
    pub path: &'a SearchPath,
    /// The setting `postgres_semantics`.
    pub has_semantics: bool,
}

pub(super) struct Scope<'a> {
    pub context: Context<'a>,
    /// By `column`, and by `alias.column`.
    names: HashMap<String, Kind>,
    /// The modifiers of the types of text columns. -1 unless all with the name have the same length.
    pub lengths: BTreeMap<String, i32>,
    relations: HashSet<(Vec<String>, String)>,
    /// The kinds of terms, by their offsets and lengths.
    known: RefCell<HashMap<(usize, usize), Kind>>,
}

impl<'a> Scope<'a> {
    pub(super) fn of(statement: &[Term<'_>], context: Context<'a>) -> Self {
        let (names, lengths, relations, known) = Default::default();
        let mut scope = Self { context, names, lengths, relations, known };
        term::for_each_sequence(statement, &mut |terms| scope.add_relations(terms));
        term::for_each_sequence(statement, &mut |terms| scope.add_aliases(terms, std::ptr::eq(terms, statement)));
        scope
    }

    pub(super) fn level(&self) -> Level {
        if self.context.has_semantics { Level::Semantics } else { Level::Client }
    }

    pub(super) fn jsonb_names(&self) -> impl Iterator<Item = String> {
        self.names.iter().filter(|(_, kind)| **kind == "jsonb").map(|(name, _)| name.clone())
    }

    fn add(&mut self, name: String, kind: Kind) {
        let known = self.names.entry(name).or_insert(kind);
        if *known != kind {
            *known = if [*known, kind].iter().all(|it| kind::is(it, "document")) { "json" } else { UNKNOWN };
        }
    }

    fn add_relations(&mut self, terms: &[Term<'_>]) {
        let mut is_in_from = false;
        for (at, term) in terms.iter().enumerate() {
            let follows = |words: &[&str]| terms.get(at.wrapping_sub(1)).is_some_and(|before| before.is(words));
            is_in_from = (is_in_from || follows(&["from"])) && !follows(&["select", "where", "by"]);
            let begins_join = at == 0 && terms.iter().any(|term| term.is(&["join"]));
            if !(begins_join || follows(BEFORE_RELATION) || is_in_from && follows(&[","])) {
                continue;
            }
            let name = if let Form::Call(call) = &term.form { &call.name } else { term };
            let alias = terms.iter().skip(at + 1).find(|term| !term.is(&["as"])).map_or("", Term::last_part);
            if let Form::Call(call) = &term.form {
                if terms[0].is(&["create"]) && follows(&["table", "exists"]) {
                    self.add_new_columns(&call.arguments);
                } else if self.result(name.last_part(), Vec::new()) == "jsonb" {
                    [alias.to_owned(), "value".to_owned(), format!("{alias}.value")]
                        .into_iter()
                        .for_each(|name| self.add(name, "jsonb"));
                }
            }
            if self.relations.len() < MOST_RELATIONS && self.relations.insert((name.parts().to_vec(), alias.to_owned()))
            {
                for (column, kind) in self.columns_of(name.parts()).unwrap_or_default() {
                    self.add(format!("{alias}.{column}"), kind);
                    self.add(format!("{}.{column}", name.last_part()), kind);
                    self.add(column, kind);
                }
            }
        }
    }

    /// For the checks and generated columns of a CREATE TABLE.
    fn add_new_columns(&mut self, definitions: &[Term<'_>]) {
        for definition in term::items(definitions) {
            if let [name, first, rest @ ..] = definition
                && !rest.iter().take(3).any(|word| word.is(&["with"]) || word.text.ends_with(']'))
            {
                self.add(name.last_part().to_owned(), kind::of_type(first.text));
            }
        }
    }

    fn columns_of(&mut self, parts: &[String]) -> Option<Vec<(String, Kind)>> {
        let (Context { catalog, path, .. }, name) = (self.context, ObjectName::from_parts(parts)?);
        if let Some(table) = catalog.find_table(&name, path) {
            for column in table.columns.iter().filter(|column| column.kind == ColumnType::Varchar) {
                let own = types::of_column(column).1;
                self.lengths
                    .entry(column.name.to_ascii_lowercase())
                    .and_modify(|other| *other = if *other == own { own } else { -1 })
                    .or_insert(own);
            }
            return Some(table.columns.iter().map(|it| (it.name.to_ascii_lowercase(), kind::of_column(it))).collect());
        }
        let view = catalog.object(ObjectKind::View, &catalog.resolve(ObjectKind::View, &name, path))?;
        let Definition::View(view) = &view.definition else { return None };
        Some(
            view.columns
                .iter()
                .map(|it| (it.name.to_ascii_lowercase(), if it.is_jsonb { "jsonb" } else { kind::of_type(&it.kind) }))
                .collect(),
        )
    }

    /// Those of the outermost query hide no column.
    fn add_aliases(&mut self, terms: &[Term<'_>], is_outermost: bool) {
        for item in term::select_list(terms).into_iter().filter_map(|range| terms.get(range)) {
            let (value, Some(alias)) = term::without_alias(item) else { continue };
            self.lengths.remove(alias);
            if !(is_outermost && self.names.contains_key(alias)) {
                self.add(alias.to_owned(), self.kind_of_item(value));
            }
        }
        // `(VALUES (…)) t(a, b)`, and `t(a, b) AS (SELECT …)`.
        let parts: Vec<_> = terms.iter().filter(|term| !term.is(&["as"])).collect();
        for (query, named) in parts.windows(2).flat_map(|pair| [(pair[0], pair[1]), (pair[1], pair[0])]) {
            let (Form::Group(query), Form::Call(named)) = (&query.form, &named.form) else { continue };
            let items = match query.as_slice() {
                [values, row, ..] if values.is(&["values"]) => term::items(row.inner().unwrap_or_default()),
                _ => term::select_list(query).into_iter().filter_map(|range| query.get(range)).collect(),
            };
            for (name, item) in named.arguments.iter().step_by(2).zip(items) {
                self.add(name.last_part().to_owned(), self.kind_of_item(item));
            }
        }
    }

    /// The kind of the column that an item of SELECT makes.
    pub(super) fn kind_of_item(&self, item: &[Term<'_>]) -> Kind {
        Some(self.kind(term::without_alias(item).0)).filter(|kind| *kind != QUOTED).unwrap_or(UNKNOWN)
    }

    pub(super) fn kind(&self, terms: &[Term<'_>]) -> Kind {
        let Some(chain) = Chain::at(terms, 0).filter(|chain| chain.terms.end == terms.len()) else { return UNKNOWN };
        chain.fold(
            |operand| self.kind_of_term(&terms[operand.end - 1]),
            |left, it, right| self.result(it.name, vec![left, right]),
        )
    }

    /// What a function or an operator returns.
    pub(super) fn result(&self, name: &str, arguments: Vec<Kind>) -> Kind {
        let declared = macros::fitting(name, self.level(), || arguments.clone()).find_map(|known| known.result);
        match declared {
            Some("common") => kind::common(arguments),
            Some("first") => arguments.first().map_or(UNKNOWN, |first| first),
            result => result.unwrap_or(UNKNOWN),
        }
    }

    pub(super) fn kind_of_term(&self, term: &Term<'_>) -> Kind {
        let place = (term.offset, term.text.len());
        let known = self.known.borrow().get(&place).copied();
        known.unwrap_or_else(|| {
            let kind = self.infer(term);
            self.known.borrow_mut().insert(place, kind);
            kind
        })
    }

    fn infer(&self, term: &Term<'_>) -> Kind {
        match &term.form {
            Form::Text if term.text.starts_with(['b', 'B', 'x', 'X']) => UNKNOWN,
            Form::Text | Form::Parameter => QUOTED,
            Form::Number if term.text.parse::<i32>().is_ok() => "int",
            Form::Number if term.text.parse::<i64>().is_ok() => "bigint",
            Form::Number if term.text.contains(['e', 'E', 'x']) && !self.context.has_semantics => UNKNOWN,
            Form::Number => "numeric",
            Form::Name(_) if term.is(&["null"]) => QUOTED,
            Form::Name(_) if term.is(&["true", "false"]) => "bool",
            Form::Name(_) if term.is(&["current_date", "current_timestamp"]) => {
                self.result(term.last_part(), Vec::new())
            }
            Form::Name(parts) => {
                let qualified = parts.last_chunk::<2>().and_then(|last| self.names.get(&last.join(".")));
                qualified.or_else(|| self.names.get(term.last_part())).map_or(UNKNOWN, |kind| kind)
            }
            Form::Cast(cast) => kind::of_type(&cast.to.with_element(&cast.to.name)),
            Form::Call(call) => self.kind_of_call(call),
            Form::Group(terms) => self.kind_of_group(term, terms),
            Form::Suffixed(pair) => match pair.as_ref() {
                [array, items] if array.is(&["array"]) => self.kind_of_term(items),
                [list, index] if index.inner().is_some_and(|it| it.iter().any(|it| it.is(&[":"]))) => {
                    self.kind_of_term(list)
                }
                [list, _] => self.result("[]", vec![self.kind_of_term(list)]),
            },
            Form::Keyword(_) | Form::Symbol(_) => UNKNOWN,
        }
    }

    fn kind_of_call(&self, call: &Call<'_>) -> Kind {
        let (name, arguments) = call.signature();
        self.result(&name, arguments.into_iter().map(|argument| self.kind(argument)).collect())
    }

    fn kind_of_group(&self, group: &Term<'_>, terms: &[Term<'_>]) -> Kind {
        let items = term::items(terms);
        match group.text.as_bytes().first().map(u8::to_ascii_lowercase) {
            Some(b'[') => kind::array_of(kind::common(items.into_iter().map(|item| self.kind(item)))),
            Some(b'i') => "interval",
            Some(b'c') => kind::common(group.alternatives().into_iter().map(|value| self.kind(value))),
            Some(b'(') if term::is_query(terms) => {
                let first = term::select_list(terms).into_iter().next().and_then(|range| terms.get(range));
                first.map_or(UNKNOWN, |item| self.kind_of_item(item))
            }
            Some(b'(') if items.len() > 1 => "row",
            Some(b'(') => self.kind(terms),
            _ => UNKNOWN,
        }
    }
}
