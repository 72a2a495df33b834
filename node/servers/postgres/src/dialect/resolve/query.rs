//! Queries, and the columns of their results.

use std::rc::Rc;

use super::Resolver;
use super::conversions::COMBINED;
use super::scope::{Column, Columns, Naming, Relation, Scope};
use crate::dialect::clause::{self, SET_OPERATORS};
use crate::dialect::implied_name::implied_name;
use crate::dialect::kind::{self, QUOTED};
use crate::dialect::term::{self, Form, Term};
use crate::error::Result;

/// What the copy of a column counts as.
pub(super) const COPY_STEPS: usize = 64;

impl<'a> Resolver<'a> {
    /// A query or a write in brackets.
    pub(super) fn subquery(&mut self, terms: &'a [Term<'a>]) -> Result<Columns<'a>> {
        let mut columns = self.bracketed(terms, Self::query)?;
        for column in columns.known.iter_mut().filter(|it| it.kind == QUOTED) {
            // The client may give a parameter any type.
            let is_text = column.terms.and_then(term::single).is_none_or(|it| !matches!(it.form, Form::Parameter));
            Rc::make_mut(column).kind = if is_text { "text" } else { kind::UNKNOWN };
        }
        Ok(columns)
    }

    pub(super) fn bracketed(
        &mut self,
        terms: &'a [Term<'a>],
        resolve: impl FnOnce(&mut Self, &'a [Term<'a>]) -> Result<Columns<'a>>,
    ) -> Result<Columns<'a>> {
        let outer = (std::mem::replace(&mut self.sequence, term::span(terms)), std::mem::take(&mut self.is_grouped));
        let columns = resolve(self, terms);
        (self.sequence, self.is_grouped) = outer;
        columns
    }

    /// A query or a write, which may begin with WITH.
    pub(super) fn query(&mut self, terms: &'a [Term<'a>]) -> Result<Columns<'a>> {
        let (mut scope, mut rest) = (Scope::default(), terms);
        let is_recursive = terms.get(1).is_some_and(|word| word.is(&["recursive"]));
        while let [separator, after @ ..] = rest
            && separator.is(&["with", ","])
            && let ([name, ..], after) = clause::split_before(clause::skip(after, &["recursive"]), &["as"])
            && let [body, after @ ..] = clause::skip(after, &["as", "not"])
            && let Some(body) = body.inner()
        {
            let (name, aliases) = name.name_and_list();
            let clause = |columns: Columns<'a>| Relation::from(columns.renamed(aliases)).named(name.last_part());
            if let Some(union) = body.iter().rposition(|term| is_recursive && term.is(&["union"])) {
                // Its first part gives it its types.
                let first = self.bracketed(body, |it, _| it.within(&mut scope, |it| it.query(&body[..union])))?;
                scope.clauses.push(clause(first.clone()));
                let step = clause::skip(&body[union..], &["union", "all", "distinct"]);
                let step = self.bracketed(body, |it, _| it.within(&mut scope, |it| it.query(step)))?;
                self.widen_start(&body[..union], &first, &step);
                scope.clauses.last_mut().into_iter().for_each(|clause| widen(&mut clause.columns, &step));
            } else {
                let columns = self.within(&mut scope, |it| it.subquery(body))?;
                scope.clauses.push(clause(columns));
            }
            rest = after;
        }
        self.within(&mut scope, |it| it.write(rest)?.map_or_else(|| it.set_operation(rest), Ok))
    }

    fn set_operation(&mut self, terms: &'a [Term<'a>]) -> Result<Columns<'a>> {
        if terms.first().is_some_and(|it| it.is(&["select", "from"])) && !terms.iter().any(|it| it.is(SET_OPERATORS)) {
            return self.select(terms);
        }
        let (body, tail) = clause::split_before(terms, &["order", "limit", "offset", "fetch"]);
        let mut all: Option<Columns<'a>> = None;
        for branch in body.split(|term| term.is(SET_OPERATORS)).map(|it| clause::skip(it, &["all", "distinct"])) {
            let is_by_name = branch.first().is_some_and(|word| word.is(&["by"]));
            let columns = self.branch(clause::skip(branch, &["by", "name"]))?;
            match &mut all {
                Some(all) if is_by_name => {
                    self.spend(all.known.len() * columns.known.len())?;
                    all.known.retain(|own| columns.find(&own.name).is_none_or(|other| other.kind == own.kind));
                    all.is_open = true;
                }
                Some(all) => {
                    widen(all, &columns);
                    for (own, other) in all.known.iter().zip(&columns.known) {
                        [own.terms, other.terms]
                            .into_iter()
                            .flatten()
                            .for_each(|value| self.found.kinds.share(value, own.kind));
                    }
                }
                None => all = Some(columns),
            }
        }
        let all = all.unwrap_or_default();
        self.order_of_result(body, tail, &all).map(|()| all)
    }

    fn branch(&mut self, terms: &'a [Term<'a>]) -> Result<Columns<'a>> {
        match terms {
            [only] if let Some(inner) = only.inner() => self.bracketed(inner, Self::query),
            [first, ..] if first.is(&["select", "from"]) => self.select(terms),
            [first, name] if first.is(&["table"]) => Ok(self.relation_named(name.parts())?.columns),
            [first, rows @ ..] if first.is(&["values"]) => self.values(rows),
            // PIVOT and UNPIVOT.
            [_, source, rest @ ..] => {
                let mut scope = self.from(Scope::default(), std::slice::from_ref(source))?;
                self.within(&mut scope, |it| it.expressions(rest))?;
                Ok(Columns { is_open: true, ..scope.columns })
            }
            _ => Ok(Columns::open()),
        }
    }

    fn values(&mut self, rows: &'a [Term<'a>]) -> Result<Columns<'a>> {
        self.expressions(rows)?;
        let mut kinds = Vec::new();
        for row in rows.iter().filter_map(Term::inner).map(term::items) {
            kinds.resize(row.len().max(kinds.len()), QUOTED);
            for (kind, value) in kinds.iter_mut().zip(row) {
                let is_parameter = matches!(value, [Term { form: Form::Parameter, .. }]) && *kind == QUOTED;
                *kind = if is_parameter { kind::UNKNOWN } else { kind::common([*kind, self.found.kinds.of(value)]) };
            }
        }
        for row in rows.iter().filter_map(Term::inner).map(term::items) {
            row.iter().zip(&kinds).for_each(|(value, kind)| self.found.kinds.share(value, kind));
            row.iter().filter(|_| rows.len() > 1).for_each(|value| self.combine(value));
        }
        // DuckDB takes a constant in the first row for a text.
        for (value, kind) in rows.first().and_then(Term::inner).map(term::items).iter().flatten().zip(&kinds) {
            if let [Term { form: Form::Text, text, offset, .. }] = value
                && ["integer", "moment", "time", "float"].iter().any(|family| kind::is(kind, family))
            {
                self.found.spellings.insert(*offset, format!("CAST({text} AS {})", kind.replace("float", "DOUBLE")));
            }
        }
        let column = |(at, kind)| Column {
            naming: Naming::Other(format!("col{at}")),
            ..Column::new(&format!("column{}", at + 1), kind)
        };
        Ok(kinds.into_iter().enumerate().map(column).collect())
    }

    fn select(&mut self, terms: &'a [Term<'a>]) -> Result<Columns<'a>> {
        let clause = |word| clause::after(terms, word);
        let mut scope = self.from(Scope::default(), clause("from"))?;
        scope.read.clear();
        self.is_grouped = true;
        let list = Vec::from_iter(clause::select_list(terms).into_iter().filter_map(|range| terms.get(range)));
        let names = list
            .iter()
            .filter_map(|item| clause::without_alias(item).1.map(Term::identifier).or_else(|| implied_name(item)));
        scope.hidden = names.map(|name| name.to_ascii_lowercase()).collect();
        if list.is_empty() {
            let Columns { known, is_open, is_reordered } = scope.columns.clone();
            scope.items = Columns { known, is_open: is_open || is_reordered, is_reordered: false };
        }
        for item in list {
            self.item(&mut scope, item)?;
        }
        for word in ["having", "window", "qualify"] {
            self.within(&mut scope, |it| it.expressions(clause(word)))?;
        }
        if let [distinct, on, keys, ..] = clause("select")
            && distinct.is(&["distinct"])
            && on.is(&["on"])
        {
            self.sort_keys(&mut scope, keys.inner().unwrap_or_default())?;
        }
        self.sort_keys(&mut scope, clause::skip(clause("order"), &["by"]))?;
        self.group_keys(&mut scope, clause::skip(clause("group"), &["by"]))?;
        self.is_grouped = false;
        for word in ["where", "limit", "offset", "fetch"] {
            self.within(&mut scope, |it| it.expressions(clause(word)))?;
        }
        Ok(scope.items)
    }

    /// Adds the columns of an item of SELECT or RETURNING to the items of its scope.
    pub(super) fn item(&mut self, scope: &mut Scope<'a>, item: &'a [Term<'a>]) -> Result<()> {
        let columns = self.within(scope, |it| match item {
            [] => Ok(Columns::default()),
            [star] if star.is(&["*"]) => it.star(None, &[]).map(|columns| it.in_order(star, columns)),
            [star, modifiers @ ..] if star.is(&["*"]) => it.star(None, modifiers),
            [row, dot, star] if row.parts().is_empty() && dot.is(&["."]) && star.is(&["*"]) => {
                it.expressions(std::slice::from_ref(row)).map(|()| Columns::open())
            }
            [of, dot, star, modifiers @ ..]
                if dot.is(&["."]) && star.is(&["*"]) && !modifiers.iter().any(|it| it.is(&["is"])) =>
            {
                it.star(Some(of), modifiers)
            }
            [Term { form: Form::Call(call), .. }] if call.name.is(&["columns"]) => {
                Ok(Columns { is_open: true, ..it.star(None, &[])? })
            }
            _ => Ok(it.column(item)?.map_or_else(Columns::open, |column| Columns::from_iter([column]))),
        })?;
        self.spend(COPY_STEPS * columns.known.len())?;
        scope.items.is_open |= columns.is_open || columns.is_reordered;
        scope.items.known.extend(columns.known);
        Ok(())
    }

    /// None if the item may make several.
    fn column(&mut self, item: &'a [Term<'a>]) -> Result<Option<Column<'a>>> {
        let (value, alias) = clause::without_alias(item);
        let name = term::single(value).filter(|it| !it.parts().is_empty() && !it.is_constant_word());
        let call = term::single(value).map(|it| if let Form::Suffixed(pair) = &it.form { pair[0].bare() } else { it });
        if let Some(call) = call
            .filter(|it| self.context.has_semantics && it.name_and_list().0.is(&["regexp_matches"]) && name.is_none())
        {
            self.found.item_calls.insert(call.offset);
            self.found.kinds.set(call, "texts");
        }
        let source = match name {
            Some(name) => self.reference(name)?,
            None => self.expressions(value).map(|()| None)?,
        };
        let (kind, offset) = (self.found.kinds.of(value), term::span(item).start);
        let calls = |term: &Term<'_>, name| matches!(&term.form, Form::Call(call) if call.name.is(&[name]));
        if value
            .iter()
            .any(|term| term.has_columns_call() || calls(term, "unnest") && kind == kind::UNKNOWN && alias.is_none())
        {
            return Ok(None);
        }
        if self.has_set_operation && source.is_none() {
            self.convert(value, COMBINED);
        }
        // It keeps its column's name in either dialect.
        let is_inner_cast = matches!(value, [Term { form: Form::Cast(_), .. }]) && self.sequence != self.outermost;
        let (name, naming) = match (alias, &source, implied_name(item)) {
            (Some(alias), ..) => (alias.identifier(), Naming::Alike),
            (None, Some(source), _) if !matches!(source.naming, Naming::Other(_)) => {
                (source.name.clone(), Naming::Alike)
            }
            (None, Some(source), _) => (name.map(Term::identifier).unwrap_or_default(), source.naming.clone()),
            (None, None, Some(implied)) if is_inner_cast => {
                self.found.named_items.insert(offset);
                (implied, Naming::Alike)
            }
            (None, None, Some(implied)) => (implied, Naming::Implied(offset)),
            (None, None, None) => (name.map(Term::identifier).unwrap_or_default(), Naming::Alike),
        };
        let (length, is_stored, nested) =
            source.map(|it| (it.length, it.is_stored, it.nested.clone())).unwrap_or_default();
        Ok(Some(Column { length, naming, is_stored, nested, terms: Some(value), ..Column::new(&name, kind) }))
    }

    /// Spells the columns of a star out, if DuckDB has them in another order.
    pub(super) fn in_order(&mut self, star: &Term<'_>, columns: Columns<'a>) -> Columns<'a> {
        if columns.is_reordered && !columns.is_open {
            let names = Vec::from_iter(columns.known.iter().inspect(|it| self.name_item(it)).map(|it| it.sql()));
            self.found.spellings.insert(star.offset, names.join(", "));
        }
        Columns { is_reordered: false, ..columns }
    }

    fn star(&mut self, of: Option<&'a Term<'a>>, modifiers: &'a [Term<'a>]) -> Result<Columns<'a>> {
        self.spend(self.scopes.iter().map(Scope::size).sum())?;
        let found = self.scopes.iter_mut().rev().find_map(|scope| {
            let columns = of.map_or(Some(&scope.columns), |of| Some(&scope.relation(of.last_part())?.columns))?.clone();
            scope.read.extend(columns.known.iter().cloned());
            Some(columns)
        });
        let Some(mut columns) = found else {
            return self.expressions(of.map(std::slice::from_ref).unwrap_or_default()).map(|()| Columns::open());
        };
        for modifier in modifiers {
            let (word, list) = modifier.name_and_list();
            self.spend(list.len() * columns.known.len())?;
            if word.is(&["replace"]) && !list.is_empty() {
                for item in term::items(list) {
                    let Some(new) = self.column(item)?.map(Rc::new) else { return Ok(Columns::open()) };
                    columns.known.iter_mut().filter(|old| old.has_name(&new.name)).for_each(|old| *old = new.clone());
                }
            } else {
                // Whatever else it does to the columns that it names, they are no longer as they were.
                columns.known.retain(|column| !list.iter().chain([word]).any(|it| column.has_name(it.last_part())));
                columns.is_open |= !word.is(&["exclude"]) || list.iter().any(|name| name.parts().len() > 1);
            }
        }
        Ok(columns)
    }
}

/// Gives the columns of a set operation kinds that also hold those of a further branch.
fn widen<'a>(all: &mut Columns<'a>, branch: &Columns<'a>) {
    if all.is_open || branch.is_open {
        let is_alike =
            all.known.iter().map(|it| (&it.name, it.kind)).eq(branch.known.iter().map(|it| (&it.name, it.kind)));
        all.known.retain(|_| is_alike);
        all.is_open = true;
    }
    for (own, other) in all.known.iter_mut().map(Rc::make_mut).zip(&branch.known) {
        own.is_stored &= other.is_stored && own.kind == other.kind;
        own.kind = kind::common([own.kind, other.kind]);
        own.length.take_if(|length| other.length != Some(*length));
        own.nested.take_if(|nested| other.nested.as_ref() != Some(nested));
    }
}
