//! The upstream's tables, their counterparts here, and what a change of one requires.

use std::collections::{BTreeMap, BTreeSet};

use raftduck_model::ColumnType;
use raftduck_model::ident::literal;
use raftduck_postgres_codec::types::TYPES;
use serde::{Deserialize, Serialize};

use super::wire::Server;
use crate::definition::{Options, Publication};
use crate::error::{Error, Result};

/// For `numeric` without a precision, as in a CREATE TABLE through PostgreSQL's protocol.
const UNBOUNDED_NUMERIC: &str = "DECIMAL(38,12)";
const UNBOUNDED_SCALE: usize = 12;

/// It is stored as JSON: add fields, and never rename one.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct PublishedTable {
    pub oid: u32,
    schema: String,
    name: String,
    is_partitioned: bool,
    /// Differs after the table has been out of the publication.
    membership: u32,
    /// Differs after the publication's options were altered, which may have left changes out for a while.
    publication_version: String,
    filter: Option<String>,
    has_full_identity: bool,
    /// The numbers of the columns of its replica identity or primary key.
    key: Vec<i16>,
    /// The table itself or its partitions, by their oids.
    leaves: BTreeMap<u32, Leaf>,
    pub columns: Vec<Column>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Leaf {
    /// Differs after the rows were rewritten or truncated.
    file: u32,
    was_attached: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Column {
    pub number: i16,
    pub name: String,
    /// Its type's oid and modifier, and those behind a domain.
    pub declared: (u32, i32),
    base: Option<(u32, i32)>,
    /// An enum's labels, by their oids.
    labels: BTreeMap<u32, String>,
    /// The transaction that has last altered it.
    version: String,
    /// Whether rows from before the column have a value in it.
    is_prefilled: bool,
    /// Whether the option `text_column` names it.
    #[serde(default)]
    is_text: bool,
}

pub(super) async fn read(
    server: &mut Server,
    publication: &Publication,
    options: &Options,
) -> Result<Vec<PublishedTable>> {
    let name = &publication.name;
    let sql = "SELECT pubinsert AND pubupdate AND pubdelete AND pubtruncate FROM pg_publication WHERE pubname =";
    match server.query(&format!("{sql} {}", literal(name))).await?.concat().concat().as_str() {
        "t" => {}
        "f" => {
            return Err(Error::Fatal(format!(
                "publication {name:?} has to publish insert, update, delete and truncate"
            )));
        }
        _ => return Err(Error::Fatal(format!("PostgreSQL has no publication {name:?} in the connection's database"))),
    }
    let (mut tables, mut names) = (Vec::new(), BTreeSet::new());
    for json in server.query(&include_str!("catalog.sql").replace("$1", &literal(name))).await?.concat() {
        let mut table: PublishedTable = serde_json::from_str(&json).map_err(Error::fatal)?;
        let name = table.local_name();
        for column in &mut table.columns {
            column.is_text =
                options.all("text_column").any(|it| it.eq_ignore_ascii_case(&format!("{name}.{}", column.name)));
        }
        if !names.insert(name.to_ascii_lowercase()) {
            return Err(Error::Fatal(format!("two of the publication's tables would both be called {name:?} here")));
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Always in quotes, since PostgreSQL would fold its case.
pub(super) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

impl Column {
    /// Its type here. Values of a type without an equivalent are kept as their text.
    fn local_type(&self) -> String {
        let (oid, modifier) = self.base.unwrap_or(self.declared);
        let known = TYPES.iter().find(|(scalar, array, _)| [scalar.oid(), array.oid()].contains(&oid));
        let Some((scalar, _, name)) = known.filter(|_| !self.is_text) else { return "VARCHAR".to_owned() };
        let (precision, scale) = (modifier.saturating_sub(4) >> 16, modifier.saturating_sub(4) & 0xffff);
        let name = match name {
            _ if scalar.name() == "jsonb" => "JSONB".to_owned(),
            Some(name) => (*name).to_owned(),
            None if modifier < 0 => UNBOUNDED_NUMERIC.to_owned(),
            None if precision <= 38 && scale <= precision => format!("DECIMAL({precision}, {scale})"),
            None => "VARCHAR".to_owned(),
        };
        if scalar.oid() == oid { name } else { name + "[]" }
    }

    fn definition(&self) -> String {
        format!("{} {}", identifier(&self.name), self.local_type())
    }
}

impl PublishedTable {
    pub(super) fn local_name(&self) -> String {
        if self.schema == "public" { self.name.clone() } else { format!("{}_{}", self.schema, self.name) }
    }

    pub(super) fn origin(&self) -> String {
        format!("table {}.{}", self.schema, self.name)
    }

    /// The query for its published rows.
    pub(super) fn select(&self) -> String {
        let columns = Vec::from_iter(self.columns.iter().map(|column| identifier(&column.name))).join(", ");
        let (only, filter) = (if self.is_partitioned { "" } else { "ONLY" }, self.filter.as_deref().unwrap_or("true"));
        format!("SELECT {columns} FROM {only} {}.{} WHERE {filter}", identifier(&self.schema), identifier(&self.name))
    }

    pub(super) fn position_of(&self, number: i16) -> Option<usize> {
        self.columns.iter().position(|column| column.number == number)
    }

    fn column(&self, number: i16) -> Option<&Column> {
        self.columns.get(self.position_of(number)?)
    }

    /// Empty unless all of its columns are published.
    fn unique_key(&self) -> Vec<usize> {
        self.key.iter().map(|number| self.position_of(*number)).collect::<Option<_>>().unwrap_or_default()
    }

    /// The positions of the columns by which changes name a row.
    pub(super) fn identity(&self) -> Vec<usize> {
        let key = self.unique_key();
        if key.is_empty() && self.has_full_identity { (0..self.columns.len()).collect() } else { key }
    }

    /// What follows the name in a CREATE TABLE.
    pub(super) fn definition(&self) -> String {
        let mut items = Vec::from_iter(self.columns.iter().map(Column::definition));
        let key = Vec::from_iter(self.unique_key().into_iter().map(|position| &self.columns[position]));
        if !key.is_empty() && key.iter().all(|it| it.local_type().parse().is_ok_and(|kind: ColumnType| kind.is_key())) {
            items.push(format!(
                "PRIMARY KEY ({})",
                Vec::from_iter(key.iter().map(|it| identifier(&it.name))).join(", ")
            ));
        }
        format!("({})", items.join(", "))
    }

    /// Fails if a line of COPY has a key that would be rounded, and might then be that of another row.
    pub(super) fn check_exact_keys<'a>(&self, lines: impl Iterator<Item = &'a [u8]> + Clone) -> Result<()> {
        for position in self.unique_key().into_iter().filter(|it| self.columns[*it].local_type() == UNBOUNDED_NUMERIC) {
            let values = lines.clone().filter_map(|line| line.split(|byte| *byte == b'\t').nth(position));
            let mut lost =
                values.flat_map(|value| value.iter().skip_while(|byte| **byte != b'.').skip(1 + UNBOUNDED_SCALE));
            if lost.any(|digit| *digit != b'0') {
                let advice = format!(
                    "ALTER SOURCE … SET (text_column = '{}.{}')",
                    self.local_name(),
                    self.columns[position].name
                );
                return Err(Error::Fatal(format!(
                    "a key has over {UNBOUNDED_SCALE} decimal places, and needs {advice}"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let name = self.local_name();
        let rounded = self.columns.iter().filter(|column| column.local_type().starts_with(UNBOUNDED_NUMERIC));
        let rounded = rounded.map(|column| {
            format!("{name}.{} is rounded to 12 decimal places, unless the option text_column names it", column.name)
        });
        let refused = "has no replica identity, so PostgreSQL refuses its UPDATE and DELETE while it is published";
        rounded.chain(self.identity().is_empty().then(|| format!("{} {refused}", self.origin()))).collect()
    }

    /// The actions of ALTER TABLE that turn a copy of `old` into one of this. None if rows may have changed without a
    /// message, so that they have to be copied again.
    pub(super) fn alterations(&self, old: &Self) -> Option<Vec<String>> {
        let is_rewritten =
            old.leaves.iter().any(|(oid, leaf)| self.leaves.get(oid).is_some_and(|now| now.file != leaf.file));
        let has_same_rows = *self == Self { leaves: self.leaves.clone(), columns: self.columns.clone(), ..old.clone() }
            && old.leaves.keys().all(|oid| self.leaves.contains_key(oid))
            && self.leaves.iter().all(|(oid, leaf)| old.leaves.contains_key(oid) || !leaf.was_attached)
            // ALTER … TYPE … USING may keep the type. TRUNCATE and VACUUM FULL alter no column, but no message tells of
            // the TRUNCATE of a partition that is published through its root.
            && (!is_rewritten || !self.is_partitioned && self.columns == old.columns);
        let mut actions = has_same_rows.then(Vec::new)?;
        for column in &self.columns {
            if old.columns.iter().any(|it| it.name.eq_ignore_ascii_case(&column.name) && it.number != column.number) {
                return None;
            }
            match old.column(column.number) {
                None if column.is_prefilled => return None,
                None => actions.push(format!("ADD COLUMN {}", column.definition())),
                Some(before) if before.local_type() != column.local_type() => return None,
                Some(before) if before.labels.iter().any(|(oid, label)| column.labels.get(oid) != Some(label)) => {
                    return None;
                }
                Some(before) if before.name == column.name => {}
                Some(before) => {
                    actions.push(format!("RENAME COLUMN {} TO {}", identifier(&before.name), identifier(&column.name)))
                }
            }
        }
        let dropped = old.columns.iter().filter(|column| self.column(column.number).is_none());
        actions.extend(dropped.map(|column| format!("DROP COLUMN {}", identifier(&column.name))));
        Some(actions)
    }
}
