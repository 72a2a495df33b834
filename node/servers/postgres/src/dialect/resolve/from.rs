//! The relations of a FROM clause, and their joins.

use std::rc::Rc;

use raftduck_model::catalog::ObjectKind;
use raftduck_model::ident::quote;

use super::Resolver;
use super::catalog::of_catalog;
use super::query::COPY_STEPS;
use super::scope::{Column, Columns, Naming, Relation, Scope};
use crate::dialect::clause::{self, JOIN_WORDS};
use crate::dialect::term::{self, Call, Form, Term};
use crate::dialect::{kind, literal};
use crate::error::{Error, Result};

/// A join whose condition is still to come.
struct Join<'a> {
    /// Its words, such as LEFT.
    words: &'a [Term<'a>],
    /// Where the columns of its sides begin in the scope.
    left: usize,
    right: usize,
}

impl Join<'_> {
    fn is(&self, words: &[&str]) -> bool {
        self.words.iter().any(|word| word.is(words))
    }
}

impl<'a> Resolver<'a> {
    /// Adds the relations of a clause to a scope.
    pub(super) fn from(&mut self, mut scope: Scope<'a>, clause: &'a [Term<'a>]) -> Result<Scope<'a>> {
        for mut rest in term::items(clause) {
            // `start` is where the columns of the last relation or whole join begin.
            let (mut open, mut start) = (Vec::<Join<'a>>::new(), scope.columns.known.len());
            while let [first, after @ ..] = rest {
                let is_condition = first.is(&["on", "using"]);
                let words = if is_condition { 1 } else { rest.len() - clause::skip(rest, JOIN_WORDS).len() };
                let ends = |term: &Term<'_>| term.is(JOIN_WORDS) || term.is(&["on", "using"]);
                let length = rest[words..].iter().position(ends).unwrap_or(rest.len() - words);
                let (words, part) = rest[..words + length].split_at(words);
                rest = &after[words.len() + length - 1..];
                let mut names = Vec::new();
                if first.is(&["using"]) {
                    let list = part.first().and_then(Term::inner).unwrap_or_default();
                    names.extend(list.iter().step_by(2).map(|name| name.last_part().to_owned()));
                } else if is_condition {
                    // It sees only the sides of its join.
                    let first_seen = open.last().map_or(0, |join| join.left);
                    let hidden = Vec::from_iter(scope.columns.known.drain(..first_seen));
                    self.spend(hidden.len())?;
                    self.within(&mut scope, |it| it.expressions(part))?;
                    scope.columns.known.splice(..0, hidden);
                } else {
                    let right = scope.columns.known.len();
                    open.extend((!words.is_empty()).then_some(Join { words, left: start, right }));
                    start = right;
                    let earlier = scope.relations.len();
                    self.add_relation(&mut scope, part)?;
                    self.spend(earlier)?;
                    for (at, relation) in scope.relations.iter_mut().enumerate() {
                        let kept = if at < earlier { "right" } else { "left" };
                        relation.is_optional |= words.iter().any(|word| word.is(&["full", kept]));
                    }
                }
                if let Some(join) = open.pop_if(|join| is_condition || join.is(&["cross", "natural", "positional"])) {
                    start = join.left;
                    self.merge(&mut scope.columns, &join, names)?;
                }
            }
        }
        Ok(scope)
    }

    /// Leaves one column for each of a join's common names.
    fn merge(&mut self, all: &mut Columns<'a>, join: &Join<'_>, mut names: Vec<String>) -> Result<()> {
        let mut right = all.known.split_off(join.right);
        let mut left = all.known.split_off(join.left);
        right.retain(|_| !join.is(&["semi", "anti"]));
        if join.is(&["natural"]) {
            names.extend(left.iter().map(|column| column.name.clone()));
        }
        self.spend((1 + names.len()) * (left.len() + right.len()))?;
        for name in names {
            let find = |side: &[Rc<Column<'_>>]| side.iter().position(|column| column.has_name(&name));
            let Some((own, other)) = find(&left).zip(find(&right)) else { continue };
            let sides = [left.remove(own), right.remove(other)];
            if self.context.has_semantics && sides.iter().any(|it| it.kind == "jsonb" && !it.is_stored) {
                // DuckDB would compare the texts.
                return Err(
                    Error::unsupported("USING or NATURAL with a computed jsonb is not supported").hint("use ON")
                );
            }
            sides.iter().for_each(|column| self.name_item(column));
            let (kind, mut merged) =
                (kind::common([sides[0].kind, sides[1].kind]), sides[usize::from(join.is(&["right"]))].clone());
            if join.is(&["full"]) || merged.kind != kind {
                merged = Rc::new(Column::new(&merged.name, kind));
            }
            // PostgreSQL has them first, and DuckDB where the left side has them.
            if self.context.has_semantics {
                all.is_reordered |= own > 0;
                all.known.push(merged);
            } else {
                left.insert(own, merged);
            }
        }
        all.known.extend(left);
        all.known.extend(right);
        Ok(())
    }

    /// A table, function, subquery or join in brackets, with all that follows it.
    pub(super) fn add_relation(&mut self, scope: &mut Scope<'a>, item: &'a [Term<'a>]) -> Result<()> {
        let (source, after) = match clause::skip(item, &["lateral", "only"]) {
            [alias, colon, source, ..] if colon.is(&[":"]) => (source, std::slice::from_ref(alias)),
            [source, after @ ..] => (source, after),
            [] => return Ok(()),
        };
        let is_pivot = |term: &Term<'_>| term.name_and_list().0.is(&["pivot", "unpivot"]);
        let last_pivot = after.iter().rposition(is_pivot);
        let alias = clause::skip(&after[last_pivot.map_or(0, |at| at + 1)..], &["with", "ordinality", "as"]).first();
        let (alias, list) = alias
            .map(Term::name_and_list)
            .filter(|(name, list)| !name.is(&["tablesample"]) && !list.iter().any(|term| term.is(&["=>"])))
            .map_or(("", &[][..]), |(name, list)| (name.last_part(), list));
        let mut relation = match &source.form {
            Form::Group(inner) if clause::is_query(inner) => {
                // DuckDB needs no LATERAL, but to PostgreSQL the names of an outer query come first without it.
                let level = if item[0].is(&["lateral"]) || !self.context.has_semantics { self.scopes.len() } else { 0 };
                let screen = Scope { hidden: scope.columns.names(), ..Scope::default() };
                self.spend(screen.size())?;
                self.scopes.insert(level, std::mem::take(scope));
                let columns =
                    self.within(&mut if level == 0 { screen } else { Scope::default() }, |it| it.subquery(inner));
                *scope = self.scopes.remove(level);
                columns?.into()
            }
            Form::Group(inner) => {
                let joined = self.within(scope, |it| it.from(Scope::default(), inner))?;
                if alias.is_empty() {
                    scope.relations.extend(joined.relations);
                    scope.columns.append(joined.columns);
                    return Ok(());
                }
                joined.columns.into()
            }
            Form::Call(call) => self.within(scope, |it| it.table_function(source, call, alias, list))?,
            _ => self.relation_named(source.parts())?,
        };
        if after.get(1).is_some_and(|word| word.is(&["ordinality"])) {
            // In a join, the alias alone would no longer name the function's column.
            if let Some((alias, column)) = after.last().zip(relation.columns.known.first_mut())
                && relation.is_scalar
                && self.context.has_semantics
                && list.is_empty()
                && after.len() > 2
            {
                Rc::make_mut(column).naming = Naming::Alike;
                self.found.spellings.insert(alias.offset, format!("{}({})", alias.text, quote(&column.name)));
            }
            relation.columns.known.push(Rc::new(Column::new("ordinality", "bigint")));
        }
        if last_pivot.is_some() {
            self.within(&mut Scope::of(relation.clone()), |it| it.expressions(after))?;
            (relation.columns.is_open, relation.key) = (true, Vec::new());
        }
        self.spend(COPY_STEPS * relation.columns.known.len())?;
        if !clause::defines_columns(list) {
            relation.columns = relation.columns.renamed(list);
        }
        relation.schema.take_if(|_| !alias.is_empty());
        let relation = relation.named(if alias.is_empty() { source.name_and_list().0.last_part() } else { alias });
        scope.columns.append(relation.columns.clone());
        scope.relations.push(relation);
        Ok(())
    }

    fn table_function(
        &mut self,
        term: &Term<'_>,
        call: &'a Call<'a>,
        alias: &str,
        list: &[Term<'_>],
    ) -> Result<Relation<'a>> {
        self.expressions(&call.arguments)?;
        if let Some(columns) = self.users_macro(ObjectKind::TableMacro, call) {
            let is_scalar = columns.known.len() == 1 && self.context.is_table_function(call.name.parts());
            return Ok(Relation { is_scalar, ..columns.into() });
        }
        let (name, kinds, arguments) = (call.name.last_part(), &self.found.kinds, term::items(&call.arguments));
        let pair = |value| Columns::from_iter([Column::new("key", "text"), Column::new("value", value)]);
        let columns = match name {
            _ if clause::defines_columns(list) => self.defined_columns(list),
            "jsonb_each" => pair("jsonb"),
            "json_each_text" | "jsonb_each_text" => pair("text"),
            "changes" if let Some(table) = arguments.first().and_then(|it| literal::string(it)) => {
                let parts = Vec::from_iter(term::tokens(&table).iter().filter_map(|token| token.name()));
                let mut columns = of_catalog(self.context, &parts).map_or_else(Columns::open, |it| it.columns);
                let more = [("_change_type", "text"), ("_commit_timestamp", "timestamptz"), ("_position", "text")];
                columns.append(more.into_iter().map(|(name, kind)| Column::new(name, kind)).collect());
                columns
            }
            "promql" => {
                let columns = [("name", "text"), ("labels", "text"), ("ts", "timestamp"), ("value", "float")];
                columns.into_iter().map(|(name, kind)| Column::new(name, kind)).collect()
            }
            "json_each" | "json_tree" => Columns { is_open: true, ..pair("json") },
            "unnest" if !call.is_plain() => Columns::open(),
            "unnest" if arguments.len() > 1 => {
                arguments.iter().map(|array| Column::new(name, kind::element_of(kinds.of(array)))).collect()
            }
            _ => {
                let kind = match name {
                    "generate_series" | "range" => {
                        kinds.result("series", arguments.iter().map(|it| kinds.of(it)).collect())
                    }
                    "regexp_matches" => "texts",
                    _ => kinds.of_term(term),
                };
                if kind == kind::UNKNOWN && name != "unnest" {
                    return Ok(Columns::open().into());
                }
                let mut column = Column::new(if alias.is_empty() { name } else { alias }, kind);
                if name.contains("_array_elements") {
                    column.name = "value".to_owned();
                    column.naming = if alias.is_empty() { Naming::Alike } else { Naming::Other(alias.to_owned()) };
                }
                return Ok(Relation { is_scalar: true, ..Columns::from_iter([column]).into() });
            }
        };
        Ok(columns.into())
    }

    /// Names with their types, as in CREATE TABLE.
    pub(super) fn defined_columns(&self, list: &[Term<'_>]) -> Columns<'a> {
        let definitions = term::items(list).into_iter().filter_map(<[_]>::split_first);
        definitions.map(|(name, rest)| Column::new(&name.identifier(), self.found.kinds.of_definition(rest))).collect()
    }
}
