//! Resolves the columns that are qualified with the names of their tables: `t.c`, `s.t.c`, `raftduck.s.t.c`, `s.t.*`.
//!
//! The resolved tree has no schemas. So each relation gets an alias, by which its columns are qualified instead.

use std::borrow::Cow;

use raftduck_model::catalog::{DatabaseName, ObjectName, QualifiedName, SchemaName};

use super::{Environment, Resolver};
use crate::ast::{Raw, Star, TableRef};
use crate::expression::{replace, significant, span};
use crate::token::Token;

/// A relation in a FROM clause.
pub(super) struct Binding {
    /// The name that qualifies its columns in the statement.
    written: String,
    /// The schema that may precede that name.
    schema: Option<SchemaName>,
    /// The name that qualifies them in the resolved tree.
    alias: String,
    is_changed: bool,
}

impl Binding {
    /// Whether a name that means this relation in the statement does so in the resolved tree too.
    fn is_named_by(&self, parts: &[String]) -> bool {
        match parts {
            [name] => self.alias.eq_ignore_ascii_case(name),
            [schema, _] => !self.is_changed && schema.eq_ignore_ascii_case("main"),
            _ => false,
        }
    }
}

impl<E: Environment> Resolver<'_, E> {
    /// Records that the node reads a table or view, and gives it an alias if it loses its name.
    pub(super) fn bind(&mut self, node: &mut TableRef, name: &QualifiedName, is_changed: bool) {
        if node.alias.is_empty() {
            self.bind_in_schema(node, &name.schema, is_changed);
        } else {
            self.bind_alias(node);
        }
        self.hidden_names += usize::from(!self.session.shows_name(name));
    }

    /// Records a relation whose name may be preceded by this schema.
    pub(super) fn bind_in_schema(&mut self, node: &mut TableRef, schema: &SchemaName, mut is_changed: bool) {
        let written = node.exposed_name().to_owned();
        // Without their schemas, `a.t` and `b.t` need different aliases.
        let is_namesake = |other: &Binding| {
            other.written.eq_ignore_ascii_case(&written)
                && (is_changed || other.is_changed)
                && other.schema.as_ref().is_some_and(|other| other != schema)
        };
        let has_namesake = self.scope.relations.iter().any(is_namesake);
        let alias = if has_namesake { format!("{schema}.{written}") } else { written.clone() };
        is_changed |= has_namesake;
        if is_changed {
            node.alias.clone_from(&alias);
        }
        self.changes += usize::from(has_namesake);
        self.scope.relations.push(Binding { written, schema: Some(schema.clone()), alias, is_changed });
    }

    /// Records a relation whose name has no schema.
    pub(super) fn bind_alias(&mut self, node: &mut TableRef) {
        let written = node.exposed_name().to_owned();
        if written.is_empty() {
            return;
        }
        // Once `s.t.c` has become `t.c`, this relation would take it from an outer one.
        let is_hidden = |outer: &Binding| outer.schema.is_some() && outer.alias.eq_ignore_ascii_case(&written);
        if self.named_with_schema.contains(&written.to_ascii_lowercase()) && self.scope.relations.iter().any(is_hidden)
        {
            node.alias = self.unique_name();
        }
        let alias = node.exposed_name().to_owned();
        self.scope.relations.push(Binding { written, schema: None, alias, is_changed: false });
    }

    /// Replaces the database, schema and table before a column's name by the table's alias.
    pub(super) fn requalify(&mut self, names: &mut Vec<String>) {
        let named = |length: usize| Some((length, self.binding(names.get(..length)?)?));
        let Some((length, binding)) = (1..names.len().min(4)).rev().find_map(named) else { return };
        if !binding.is_named_by(names.get(..length).unwrap_or_default()) {
            names.splice(..length, [binding.alias.clone()]);
            self.changes += 1;
        }
    }

    /// Does the same for the relation of a star, and for the columns in its EXCLUDE and RENAME.
    pub(super) fn requalify_star(&mut self, star: &mut Star) {
        // It may be one name from `quote_stars`. Only a table's name can have a dot of its own.
        let parts = |most: usize| star.relation.splitn(most, '.').map(str::to_owned).collect::<Vec<_>>();
        let found = (1..=3).find_map(|most| self.binding(&parts(most)));
        if let Some(binding) = found.filter(|binding| !binding.alias.eq_ignore_ascii_case(&star.relation)) {
            star.relation = binding.alias.clone();
            self.changes += 1;
        }
        let renamed = star.rename.iter_mut().filter_map(|entry| entry.field_mut("key"));
        for column in star.qualified_exclude.iter_mut().chain(renamed) {
            const KEYS: [&str; 3] = ["catalog", "schema", "table"];
            let parts = KEYS.into_iter().filter_map(|key| column.field_mut(key)?.as_str().map(str::to_owned));
            let parts: Vec<String> = parts.filter(|part| !part.is_empty()).collect();
            let Some(binding) = self.binding(&parts).filter(|binding| !binding.is_named_by(&parts)) else { continue };
            for (key, value) in KEYS.into_iter().zip(["", "", binding.alias.as_str()]) {
                if let Some(field) = column.field_mut(key) {
                    *field = Raw::Scalar(value.into());
                }
            }
            self.changes += 1;
        }
    }

    /// The innermost relation that has this name in the statement.
    fn binding(&self, parts: &[String]) -> Option<&Binding> {
        let ObjectName { schema, name } = ObjectName::from_parts(parts)?;
        let mut named = self.scope.relations.iter().rev().filter(|binding| binding.written.eq_ignore_ascii_case(&name));
        let Some(schema) = schema else { return named.next() };
        let resolved = self.catalog.resolve_schema(&schema, &self.scope.path);
        // DuckDB takes `database.table.column` too. A view may be older than the schema `public`.
        let is_alternative = |own: &SchemaName| {
            parts.len() == 2 && DatabaseName::is_known(&schema)
                || own.is_main() && schema.eq_ignore_ascii_case("public")
        };
        let exact = named.clone().find(|binding| binding.schema.as_ref() == Some(&resolved));
        exact.or_else(|| named.find(|binding| binding.schema.as_ref().is_some_and(is_alternative)))
    }
}

/// Turns PostgreSQL's `s.t.*` into `"s.t".*`, since DuckDB's parser takes only one name before a star.
pub fn quote_stars(sql: &str) -> Cow<'_, str> {
    if !sql.contains('*') {
        return Cow::Borrowed(sql);
    }
    let tokens = significant(sql);
    let edit = |(star, _): (usize, &Token<'_>)| {
        let pairs = tokens.get(..star)?.rchunks_exact(2);
        let name =
            |pair: &[Token<'_>]| pair.first()?.name().filter(|_| pair.last().is_some_and(|it| it.is_symbol('.')));
        let mut names: Vec<String> = pairs.map_while(name).collect();
        names.reverse();
        let (first, last) = (tokens.get(star.checked_sub(2 * names.len())?)?, tokens.get(star.checked_sub(2)?)?);
        (names.len() > 1).then(|| (span(first, last), format!("\"{}\"", names.join(".").replace('"', "\"\""))))
    };
    let edits: Vec<_> = tokens.iter().enumerate().filter(|(_, token)| token.is_symbol('*')).filter_map(edit).collect();
    if edits.is_empty() { Cow::Borrowed(sql) } else { Cow::Owned(replace(sql, edits)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stars_after_several_names_change() {
        assert_eq!(
            quote_stars(r#"SELECT *, t.*, s.t.a * 2, 's.t.*', s . t.*, db.s."a""b".* FROM x"#),
            r#"SELECT *, t.*, s.t.a * 2, 's.t.*', "s.t".*, "db.s.a""b".* FROM x"#
        );
    }
}
