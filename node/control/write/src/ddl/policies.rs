//! Keeps policies that name their own table, as in `orders.owner = current_user`, with it when it is renamed.

use std::collections::BTreeSet;

use raftduck_model::Table;
use raftduck_model::access::{AccessOp, Securable};
use raftduck_model::catalog::{Catalog, CatalogOp, QualifiedName};
use raftduck_model::ident::quote;
use raftduck_sql::token::{Kind, Token, scan};

/// The operations that follow a rename.
pub(super) fn follow_rename(catalog: &Catalog, old: &QualifiedName, new: &QualifiedName) -> Vec<CatalogOp> {
    let (Some(table), mut ops) = (catalog.table_named(old), Vec::new()) else { return Vec::new() };
    for (name, written) in &catalog.access.acl(&Securable::relation(old)).policies {
        let mut policy = written.clone();
        for sql in policy.using.iter_mut().chain(&mut policy.check) {
            *sql = requalified(sql, table, &new.name);
        }
        if policy != *written {
            let (on, name) = (Securable::relation(new), name.clone());
            ops.push(AccessOp::SetPolicy { on, name, exists: true, policy: Some(policy) }.into());
        }
    }
    ops
}

/// The condition with another name before the table's columns.
fn requalified(sql: &str, table: &Table, new: &str) -> String {
    let tokens = Vec::from_iter(scan(sql).filter(|token| token.kind != Kind::Blank));
    let is = |token: &Token<'_>, name: &str| token.name().is_some_and(|it| it.eq_ignore_ascii_case(name));
    let column = |token: &Token<'_>| Some(&table.column(&token.name()?)?.1.name);
    let (mut text, mut copied, mut has_others) = (String::new(), 0, false);
    for (position, token) in tokens.iter().enumerate() {
        let is_qualifier = is(token, &table.name)
            && matches!(&tokens[position + 1..], [dot, name, ..] if dot.is_symbol('.') && column(name).is_some());
        let is_field = position > 0 && tokens[position - 1].is_symbol('.');
        if is_qualifier && !is_field {
            text.extend([&sql[copied..token.offset], &quote(new)]);
            copied = token.offset + token.text.len();
        } else {
            has_others |= is(token, &table.name) || is(token, new);
        }
    }
    text += &sql[copied..];
    if text == sql || !has_others || !tokens.iter().any(|token| token.is_word("FROM")) {
        return text;
    }
    // A subquery may have a relation of either name. So the text stays, and gets the row under the old one.
    let columns = BTreeSet::from_iter(tokens.iter().filter_map(column));
    let columns = Vec::from_iter(columns.iter().map(|name| format!("{}.{1} AS {1}", quote(new), quote(name))));
    format!("EXISTS (SELECT 1 FROM (SELECT {}) AS {} WHERE {sql}\n)", columns.join(", "), quote(&table.name))
}

#[cfg(test)]
mod tests {
    use raftduck_model::{Column, ColumnType};

    use super::*;

    #[test]
    fn only_the_tables_own_qualifiers_change() {
        let table =
            Table { name: "t".into(), columns: vec![Column::new("id", ColumnType::Integer)], ..Table::default() };
        for (sql, expected) in [
            ("T.id = \"t\" . id AND 't.id' = s.t.id", "o.id = o . id AND 't.id' = s.t.id"),
            ("EXISTS (SELECT 1 FROM m WHERE m.id = t.id)", "EXISTS (SELECT 1 FROM m WHERE m.id = o.id)"),
            ("id IN (SELECT o.id FROM m AS o)", "id IN (SELECT o.id FROM m AS o)"),
            ("t.id IN (FROM o)", "EXISTS (SELECT 1 FROM (SELECT o.id AS id) AS t WHERE t.id IN (FROM o)\n)"),
        ] {
            assert_eq!(requalified(sql, &table, "o"), expected);
        }
    }
}
