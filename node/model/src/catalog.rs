//! The catalog: schemas, and the tables and other objects in them. Batches of [`CatalogOp`] change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::Access;
use crate::ids::{ObjectId, TableId};
use crate::table::{Table, is_default};

mod alter;
mod apply;
mod lineage;
mod lookup;
mod materialization;
mod materialized;
mod object;
mod op;
mod ownership;
mod patch;
mod retention;
mod reversible;
mod search_path;
mod sequence;
mod sequence_users;
mod type_users;
mod validate;

pub use alter::TableChange;
pub(crate) use apply::{Applied, Mode};
pub use materialization::{
    Expired, History, Incremental, JoinedTable, Materialization, Positions, Refresh, Storage, input_name,
};
pub use materialized::MaterializedView;
pub use object::{Definition, Domain, Macro, MacroOverload, MacroParameter, Object, ObjectKind, View, ViewColumn};
pub use op::{CatalogOp, CommentTarget};
pub(crate) use patch::{Lock, Patch};
pub use search_path::{SearchPath, Target};
pub use sequence::{NextValues, Sequence};

pub use crate::name::{DATABASE, DatabaseName, NamePattern, ObjectName, QualifiedName, SchemaName};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Catalog {
    /// All existing tables, at their newest versions.
    pub tables: BTreeMap<TableId, Table>,
    pub next_table: TableId,
    /// All schemas but `main`.
    pub schemas: Vec<Schema>,
    /// Everything in the schemas but tables.
    pub objects: Vec<Arc<Object>>,
    /// The id of the latest schema or object.
    pub last_object: ObjectId,
    /// The dropped tables whose rows the stores still keep, in the order in which they were dropped.
    pub dropped: Vec<DroppedTable>,
    pub access: Arc<Access>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schema {
    pub id: ObjectId,
    pub name: SchemaName,
    #[serde(default, skip_serializing_if = "is_default")]
    pub comment: Option<String>,
    /// When a temporary schema is dropped unless its gateway renews it, in microseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<u64>,
}

/// A table that [`CatalogOp::Undrop`] can bring back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DroppedTable {
    pub table: Table,
    /// When its rows are deleted, in microseconds since the Unix epoch.
    pub expires: u64,
}
