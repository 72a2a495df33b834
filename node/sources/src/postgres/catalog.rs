//! The upstream's published tables.

use std::collections::BTreeMap;

use raftduck_model::ident::literal;
use serde::{Deserialize, Serialize};

use super::column::{Column, identifier};
use super::wire::Server;
use crate::definition::{Options, Publication};
use crate::error::{Error, Result};

/// From this version on, a publication can have schemas.
const SCHEMAS_VERSION: u32 = 150_000;

/// It is stored as JSON: add fields, and never rename one.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PublishedTable {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    pub is_partitioned: bool,
    /// Differs after the table has been out of the publication, or has got another filter or list of columns.
    pub membership: u32,
    /// Differs after the publication's options were altered, which may have left changes out for a while.
    pub publication_version: String,
    /// The kinds of changes that the publication leaves out.
    pub unpublished: Vec<String>,
    /// The row of `pg_publication_rel` that has its filter.
    pub filter_entry: Option<u32>,
    /// Whether changes have all old values.
    pub has_full_identity: bool,
    /// The numbers of the columns of its replica identity or primary key.
    pub key: Vec<i16>,
    /// The index that keeps that key unique. None if only each partition has one.
    pub key_index: Option<u32>,
    /// The table itself and all below it, by their oids.
    pub leaves: BTreeMap<u32, Leaf>,
    /// The highest number that a column has had.
    pub width: i16,
    pub columns: Vec<Column>,
    /// The names of the columns that are not published.
    pub left_out: Vec<String>,
    pub has_children: bool,
    pub is_unreadable: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Leaf {
    /// Differs after the rows were rewritten or truncated. It is the oid at first, and 0 if there are no rows.
    pub file: u32,
    /// Differs after it was detached, or altered in a way that is not known to be harmless.
    pub version: String,
    /// Whether it may have had rows before it became a partition.
    pub was_attached: bool,
    /// The id of the transaction that has created it.
    pub created_by: u32,
    pub is_unlogged: bool,
    pub has_full_identity: bool,
    /// The names of the columns of its replica identity or primary key, and the index over them.
    pub key: Vec<String>,
    pub index: Option<u32>,
}

/// Reads the tables of a publication.
#[derive(Clone)]
pub(super) struct Catalog {
    pub publication: Publication,
    pub options: Options,
}

impl Catalog {
    /// In the order of their oids.
    pub(super) async fn tables(&self, server: &mut Server) -> Result<Vec<PublishedTable>> {
        let tables = self.read(server, "true").await?;
        let name = &self.publication.name;
        if tables.is_empty()
            && server
                .query(&format!("SELECT 1 FROM pg_publication WHERE pubname = {}", literal(name)))
                .await?
                .is_empty()
        {
            return Err(Error::Fatal(format!("PostgreSQL has no publication {name:?} in the connection's database")));
        }
        Ok(tables)
    }

    /// A table as it is now.
    pub(super) async fn table(&self, server: &mut Server, old: &PublishedTable) -> Result<Option<PublishedTable>> {
        let mut table = self.read(server, &format!("relid = {}", old.oid)).await?.pop();
        table.iter_mut().for_each(|table| self.keep_text_columns(table, old));
        Ok(table)
    }

    /// An option stays with its column through renames.
    pub(super) fn keep_text_columns(&self, table: &mut PublishedTable, old: &PublishedTable) {
        for column in table.columns.iter_mut().filter(|column| !column.is_text) {
            let option = old.column(column.number).and_then(|old| old.text_option.as_deref());
            column.keep_as_text(option.filter(|old| self.options.all("text_column").any(|it| it == *old)));
        }
    }

    /// The values of `text_column` that no column of these tables has, each with its warning.
    pub(super) fn unused_text_columns(&self, tables: &[&PublishedTable]) -> Vec<(String, String)> {
        let columns = tables.iter().flat_map(|table| &table.columns);
        let used = Vec::from_iter(columns.filter_map(|column| column.text_option.as_deref()));
        let all = self.options.all("text_column");
        all.filter(|named| !used.iter().any(|it| it.eq_ignore_ascii_case(named)))
            .map(|named| (named.to_owned(), format!("text_column = {} names no published column", literal(named))))
            .collect()
    }

    async fn read(&self, server: &mut Server, wanted: &str) -> Result<Vec<PublishedTable>> {
        let schemas = match server.version {
            SCHEMAS_VERSION.. => "pg_publication_namespace",
            _ => "(SELECT oid, oid AS pnpubid, oid AS pnnspid FROM pg_publication WHERE false)",
        };
        let sql = include_str!("catalog.sql").replace("$schemas", schemas).replace("$wanted", wanted);
        let rows = server.query(&sql.replace("$name", &literal(&self.publication.name))).await?.concat();
        let complete = |json: &String| {
            let mut table: PublishedTable = serde_json::from_str(json).map_err(Error::fatal)?;
            let name = table.local_name();
            for column in &mut table.columns {
                let own = format!("{name}.{}", column.name);
                column.keep_as_text(self.options.all("text_column").find(|named| named.eq_ignore_ascii_case(&own)));
            }
            table.find_identity();
            Ok(table)
        };
        rows.iter().map(complete).collect()
    }
}

impl PublishedTable {
    /// What a change has of its old row depends on its partition, whatever the root declares.
    fn find_identity(&mut self) {
        let Some(root) = self.leaves.get(&self.oid) else { return };
        // PostgreSQL refuses updates and deletes in the others.
        let changing = self.leaves.values().filter(|it| it.file != 0 && (it.has_full_identity || !it.key.is_empty()));
        let changing = Vec::from_iter(changing);
        let is_sent = |leaf: &&Leaf| leaf.has_full_identity || root.key.iter().all(|name| leaf.key.contains(name));
        self.has_full_identity =
            if changing.is_empty() { root.has_full_identity } else { changing.iter().all(|it| it.has_full_identity) };
        let (key, index) = match changing.first() {
            _ if !root.key.is_empty() && changing.iter().all(is_sent) => (&root.key, root.index),
            Some(first) if !self.has_full_identity && changing.iter().all(|it| it.key == first.key) => {
                (&first.key, None)
            }
            _ => return,
        };
        let number = |name: &String| self.columns.iter().find(|column| column.name == *name).map(|it| it.number);
        if let Some(numbers) = key.iter().map(number).collect() {
            (self.key, self.key_index) = (numbers, index);
        }
    }

    pub(super) fn local_name(&self) -> String {
        if self.schema == "public" { self.name.clone() } else { format!("{}_{}", self.schema, self.name) }
    }

    pub(super) fn origin(&self) -> String {
        format!("table {}.{}", self.schema, self.name)
    }

    /// What follows FROM in a query for its rows.
    pub(super) fn relation(&self) -> String {
        let only = if self.is_partitioned { "" } else { "ONLY " };
        format!("{only}{}.{}", identifier(&self.schema), identifier(&self.name))
    }

    pub(super) fn column(&self, number: i16) -> Option<&Column> {
        self.columns.iter().find(|column| column.number == number)
    }

    pub(super) fn key_columns(&self) -> Vec<&Column> {
        self.key.iter().filter_map(|number| self.column(*number)).collect()
    }

    /// The columns by which changes name a row.
    pub(super) fn identity(&self) -> Vec<&Column> {
        if self.key.is_empty() && self.has_full_identity { self.columns.iter().collect() } else { self.key_columns() }
    }

    /// Whether the copy is meant to have rows that the upstream has no more.
    pub(super) fn keeps_deleted_rows(&self) -> bool {
        self.unpublished.iter().any(|kind| kind == "delete" || kind == "truncate")
    }

    /// Why the copy cannot stay equal to the table, if so.
    pub(super) fn omission(&self) -> Option<String> {
        if !self.unpublished.is_empty() {
            return Some(format!("the publication leaves out {}", self.unpublished.join(" and ")));
        }
        let is_unlogged = self.leaves.values().any(|leaf| leaf.is_unlogged);
        is_unlogged.then(|| "PostgreSQL sends no changes of its unlogged or foreign partitions".to_owned())
    }

    /// What users have to know about a copy of this name. `kind_of` gives a column's type there.
    pub(super) fn warnings(&self, name: &str, kind_of: impl Fn(&Column) -> String) -> Vec<String> {
        let option = self.local_name();
        let values = self
            .columns
            .iter()
            .filter_map(|column| Some(format!("{name}.{} {}", column.name, column.loss(&kind_of(column), &option)?)));
        let left_out = format!("has columns that are not published, which {name} lacks: {}", self.left_out.join(", "));
        let has_any_identity =
            self.leaves.values().any(|it| it.file != 0 && (it.has_full_identity || !it.key.is_empty()));
        let about_table = [
            (!self.left_out.is_empty(), left_out),
            (
                self.has_children,
                format!("has child tables, whose rows {name} lacks: each published one has a copy of its own"),
            ),
            (self.is_unreadable, "cannot be copied until the connection's user gets SELECT on it".to_owned()),
            (
                self.identity().is_empty() && !has_any_identity && !self.is_partitioned,
                "has no replica identity, so PostgreSQL refuses its UPDATE and DELETE while it is published".to_owned(),
            ),
            (
                self.identity().is_empty() && has_any_identity,
                "has no published key in all of its partitions, so each UPDATE and DELETE needs a repair".to_owned(),
            ),
            (name != option, format!("has the copy {name}, since that cannot be called {option}")),
        ];
        let about_table = about_table.into_iter().filter_map(|(holds, text)| holds.then_some(text));
        let omission = self.omission().map(|reason| format!("will differ from its copy: {reason}"));
        values.chain(about_table.chain(omission).map(|text| format!("{} {text}", self.origin()))).collect()
    }
}
