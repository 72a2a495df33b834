//! A table's constraints and indexes as SQL.

use raftduck_model::ident::quote;
use raftduck_model::table::{Constraint, ConstraintKind, ForeignKey, Index, IndexKey};
use raftduck_model::{Column, ColumnId, Table};

use crate::expression::{references, replace, span, with_current_names};
use crate::token::{Kind, scan};

/// The most characters that a default name takes from its table, and from its columns.
const NAME_PART: usize = 29;

/// All of them, with default names for the primary key and for the checks that have none. These checks come first, in
/// the order of [`Table::checks`].
pub fn of(table: &Table) -> Vec<Constraint> {
    let mut unnamed = Vec::new();
    for check in &table.checks {
        let mut columns = Vec::new();
        let kind = ConstraintKind::Check(template(&with_current_names(check, table), table, &mut columns));
        unnamed.push((columns, kind));
    }
    if !table.primary_key.is_empty() && table.constraints.iter().all(|it| it.kind != ConstraintKind::PrimaryKey) {
        unnamed.push((table.primary_key.clone(), ConstraintKind::PrimaryKey));
    }
    let mut all = table.constraints.clone();
    for (place, (columns, kind)) in unnamed.into_iter().enumerate() {
        all.insert(place, Constraint { name: default_name(table, &columns, &kind, &all), columns, kind });
    }
    all
}

/// The name that PostgreSQL would choose.
pub fn default_name(table: &Table, columns: &[ColumnId], kind: &ConstraintKind, taken: &[Constraint]) -> String {
    let (suffix, has_columns) = match kind {
        ConstraintKind::PrimaryKey => ("pkey", false),
        ConstraintKind::Unique => ("key", true),
        ConstraintKind::Check(_) => ("check", columns.len() == 1),
        ConstraintKind::ForeignKey(_) => ("fkey", true),
        ConstraintKind::Index(_) => ("idx", !columns.is_empty()),
    };
    let stem = match names(table, columns).join("_") {
        columns if has_columns => format!("{:.NAME_PART$}_{columns:.NAME_PART$}_{suffix}", table.name),
        _ => format!("{:.most$}_{suffix}", table.name, most = 2 * NAME_PART),
    };
    let mut candidates = [stem.clone()].into_iter().chain((1..=taken.len()).map(|number| format!("{stem}{number}")));
    candidates.find(|name| taken.iter().all(|it| !it.name.eq_ignore_ascii_case(name))).unwrap_or_default()
}

pub fn names<'t>(table: &'t Table, columns: &[ColumnId]) -> Vec<&'t str> {
    columns.iter().filter_map(|id| Some(table.columns.get(table.position_of(*id)?)?.name.as_str())).collect()
}

/// Replaces the columns in an expression by their numbers in `columns`, to which it adds those that are missing.
pub fn template(sql: &str, table: &Table, columns: &mut Vec<ColumnId>) -> String {
    let edits = references(sql).into_iter().filter_map(|(place, name)| {
        let id = table.column_id(table.column(&name)?.0);
        columns.extend((!columns.contains(&id)).then_some(id));
        Some((place, format!("${}", columns.iter().position(|known| *known == id)? + 1)))
    });
    replace(sql, edits)
}

/// The definition for a copy of the table: its current columns and constraints, without their history.
pub fn without_history(table: &Table) -> Table {
    let current = |sql: &String| with_current_names(sql, table);
    let column = |old: &Column| Column { id: None, generated: old.generated.as_ref().map(current), ..old.clone() };
    let ids = |old: &[ColumnId]| old.iter().filter_map(|id| Some(ColumnId(table.position_of(*id)? as u32))).collect();
    let constraint = |old: &Constraint| Constraint { columns: ids(&old.columns), ..old.clone() };
    Table {
        columns: table.columns.iter().map(column).collect(),
        primary_key: ids(&table.primary_key),
        checks: table.checks.iter().map(current).collect(),
        constraints: table.constraints.iter().map(constraint).collect(),
        history: Default::default(),
        renames: 0,
        ..table.clone()
    }
}

/// Writes the parts of a constraint.
pub struct Printer<'a> {
    constraint: &'a Constraint,
    /// Quoted.
    columns: Vec<String>,
    quote: fn(&str) -> String,
}

impl<'a> Printer<'a> {
    pub fn new(constraint: &'a Constraint, table: &Table) -> Self {
        Self::quoting(constraint, table, |name| quote(name).into_owned())
    }

    /// For a dialect with other rules for names.
    pub fn quoting(constraint: &'a Constraint, table: &Table, quote: fn(&str) -> String) -> Self {
        Self { constraint, columns: names(table, &constraint.columns).into_iter().map(quote).collect(), quote }
    }

    fn expression(&self, template: &str) -> String {
        let edits = scan(template).filter(|token| token.kind == Kind::Parameter).filter_map(|token| {
            let index = token.text.get(1..)?.parse::<usize>().ok()?.checked_sub(1)?;
            Some((span(&token, &token), self.columns.get(index)?.clone()))
        });
        replace(template, edits)
    }

    /// The expressions of its key.
    pub fn keys(&self) -> Vec<String> {
        match &self.constraint.kind {
            ConstraintKind::Index(index) => index.keys.iter().map(|key| self.expression(&key.expression)).collect(),
            _ => self.columns.clone(),
        }
    }

    /// The expression of a check, or the predicate of an index.
    pub fn condition(&self) -> Option<String> {
        match &self.constraint.kind {
            ConstraintKind::Check(sql) | ConstraintKind::Index(Index { predicate: Some(sql), .. }) => {
                Some(self.expression(sql))
            }
            _ => None,
        }
    }

    /// What follows `CONSTRAINT name`. None for an index. `referenced` writes the table of a foreign key.
    pub fn definition(&self, referenced: impl Fn(&ForeignKey) -> String) -> Option<String> {
        let list = self.columns.join(", ");
        Some(match &self.constraint.kind {
            ConstraintKind::PrimaryKey => format!("PRIMARY KEY ({list})"),
            ConstraintKind::Unique => format!("UNIQUE ({list})"),
            ConstraintKind::Check(sql) => format!("CHECK ({})", self.expression(sql)),
            ConstraintKind::ForeignKey(key) => {
                let columns: Vec<_> = key.columns.iter().map(|name| (self.quote)(name)).collect();
                let options: String = key.options.iter().map(|option| format!(" {option}")).collect();
                format!("FOREIGN KEY ({list}) REFERENCES {}({}){options}", referenced(key), columns.join(", "))
            }
            ConstraintKind::Index(_) => return None,
        })
    }

    /// The statement for its index, if it has one. `table` is SQL.
    pub fn index(&self, table: &str) -> Option<String> {
        let (is_unique, method, keys) = match &self.constraint.kind {
            ConstraintKind::PrimaryKey | ConstraintKind::Unique => (true, "btree", self.keys()),
            ConstraintKind::Index(Index { is_unique, method, keys, .. }) => {
                let key = |key: &IndexKey| format!("{} {}", self.expression(&key.expression), key.options);
                (*is_unique, method.as_str(), keys.iter().map(|it| key(it).trim_end().to_owned()).collect())
            }
            ConstraintKind::Check(_) | ConstraintKind::ForeignKey(_) => return None,
        };
        let (unique, name) = (if is_unique { "UNIQUE " } else { "" }, (self.quote)(&self.constraint.name));
        let filter = self.condition().map(|sql| format!(" WHERE {sql}")).unwrap_or_default();
        let (method, keys) = ((self.quote)(method), keys.join(", "));
        Some(format!("CREATE {unique}INDEX {name} ON {table} USING {method} ({keys}){filter}"))
    }
}
