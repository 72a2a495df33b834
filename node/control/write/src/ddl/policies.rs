//! Keeps policies that name their own table, as in `orders.owner = current_user`, with it when it is renamed.

use raftduck_model::Table;
use raftduck_model::access::{AccessError, AccessOp, Securable};
use raftduck_model::catalog::{Catalog, CatalogOp, QualifiedName};
use raftduck_model::ident::quote;
use raftduck_sql::token::{Kind, Token, scan};

/// The operations that follow a rename.
pub(super) fn follow_rename(
    catalog: &Catalog,
    old: &QualifiedName,
    new: &QualifiedName,
) -> Result<Vec<CatalogOp>, AccessError> {
    let (Some(table), mut ops) = (catalog.table_named(old), Vec::new()) else { return Ok(Vec::new()) };
    for (name, written) in &catalog.access.acl(&Securable::relation(old)).policies {
        let mut policy = written.clone();
        for sql in policy.using.iter_mut().chain(&mut policy.check) {
            *sql = requalified(sql, table, &new.name).ok_or_else(|| {
                AccessError::InUse(format!("policy {name:?} for table {old} uses its old or new name for something else too: drop the policy first"))
            })?;
        }
        if policy != *written {
            let (on, name) = (Securable::relation(new), name.clone());
            ops.push(AccessOp::SetPolicy { on, name, exists: true, policy: Some(policy) }.into());
        }
    }
    Ok(ops)
}

/// The condition with another name before the table's columns. None if a subquery may have a relation of either name.
fn requalified(sql: &str, table: &Table, new: &str) -> Option<String> {
    let tokens = Vec::from_iter(scan(sql).filter(|token| token.kind != Kind::Blank));
    let is = |token: &Token<'_>, name: &str| token.name().is_some_and(|it| it.eq_ignore_ascii_case(name));
    let (mut text, mut copied, mut has_others) = (String::new(), 0, false);
    for (position, token) in tokens.iter().enumerate() {
        let is_qualifier = matches!(&tokens[position + 1..], [dot, column, ..]
            if dot.is_symbol('.') && column.name().is_some_and(|name| table.column(&name).is_some()));
        let is_field = position > 0 && tokens[position - 1].is_symbol('.');
        if is_qualifier && !is_field && is(token, &table.name) {
            text.extend([&sql[copied..token.offset], &quote(new)]);
            copied = token.offset + token.text.len();
        } else {
            has_others |= is(token, &table.name) || is(token, new);
        }
    }
    let is_ambiguous = copied > 0 && has_others && tokens.iter().any(|token| token.is_word("FROM"));
    (!is_ambiguous).then(|| text + &sql[copied..])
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
            ("T.id = \"t\" . id AND 't.id' = s.t.id", Some("o.id = o . id AND 't.id' = s.t.id")),
            ("EXISTS (SELECT 1 FROM m WHERE m.id = t.id)", Some("EXISTS (SELECT 1 FROM m WHERE m.id = o.id)")),
            ("id IN (SELECT o.id FROM m AS o)", Some("id IN (SELECT o.id FROM m AS o)")),
            ("EXISTS (SELECT 1 FROM m AS o WHERE o.id = t.id)", None),
            ("id IN (SELECT t.id FROM m AS t)", None),
        ] {
            assert_eq!(requalified(sql, &table, "o").as_deref(), expected);
        }
    }
}
