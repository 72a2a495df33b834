//! Has DuckDB read the texts of views and macros, to find out what their names mean.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use arrow::array::AsArray;
use arrow::compute::cast;
use arrow::datatypes::DataType;
use futures::future::BoxFuture;
use raftduck_duckdb::{Fault, ParseError, Scratch, ScratchError};
use raftduck_model::ObjectId;
use raftduck_model::catalog::{Catalog, Object, ObjectKind};
use raftduck_model::meta::Meta;
use raftduck_request::caller::Caller;
use raftduck_request::problem::Problem;
use raftduck_sql::{BuiltInNames, Dialect, Qualified, qualify_stored, quote_stars};
use tokio::time::Instant;

use crate::control::Control;

/// Why the text of a view or macro was not read. It may succeed later.
#[derive(Debug, thiserror::Error)]
#[error("the names in a view or macro could not be looked up: {0}")]
pub(super) struct NotQualified(String);

pub struct ScratchDialect<'a>(pub &'a Scratch);

impl Dialect for ScratchDialect<'_> {
    type Error = ParseError;

    fn parse(&self, sql: &str) -> Result<String, ParseError> {
        self.0.parse(&quote_stars(sql))
    }

    fn unparse(&self, json: &str) -> Result<String, ParseError> {
        self.0.unparse(json)
    }

    fn built_in_names(&self) -> Result<&BuiltInNames, ParseError> {
        static NAMES: OnceLock<BuiltInNames> = OnceLock::new();
        if let Some(names) = NAMES.get() {
            return Ok(names);
        }
        let names = list_built_in_names(self.0).map_err(|error| ScratchError(Fault::Storage(error.to_string())))?;
        Ok(NAMES.get_or_init(|| names))
    }
}

fn list_built_in_names(scratch: &Scratch) -> anyhow::Result<BuiltInNames> {
    let rows = scratch.evaluate_values(
        "SELECT function_type, lower(function_name) FROM duckdb_functions() WHERE internal \
         UNION SELECT 'type', lower(type_name) FROM duckdb_types() WHERE internal",
    )?;
    let columns = rows.columns().iter().map(|column| cast(column, &DataType::Utf8)).collect::<Result<Vec<_>, _>>()?;
    let [kinds, names] = columns.as_slice() else { anyhow::bail!("DuckDB did not list its functions") };
    let mut all = BuiltInNames::default();
    for (kind, name) in kinds.as_string::<i32>().iter().zip(names.as_string::<i32>()) {
        let of_kind = match kind {
            Some("pragma") => continue,
            Some("type") => &mut all.types,
            Some("table" | "table_macro") => &mut all.table_functions,
            _ => &mut all.functions,
        };
        of_kind.extend(name.map(str::to_owned));
    }
    Ok(all)
}

/// Whether the object has a text with names: a view or a macro.
pub(super) fn has_text(object: &Object) -> bool {
    matches!(object.definition.kind(), ObjectKind::View | ObjectKind::Macro | ObjectKind::TableMacro)
}

/// The definition of one of the catalog's objects, with the schemas that its names mean there.
pub(super) async fn qualified(
    control: &Control,
    meta: Arc<Meta>,
    object: Arc<Object>,
    changing: Vec<String>,
    deadline: Instant,
) -> Result<Qualified, NotQualified> {
    let work = move |scratch: &Scratch| qualify_stored(&object, &meta, &changing, &ScratchDialect(scratch));
    let done = control.scratch.run(Caller::Anonymous, deadline, work).await;
    done.map_err(|error| NotQualified(error.to_string()))?.map_err(|error| NotQualified(error.to_string()))
}

impl Control {
    /// The catalog as a dump replays it. The names in its views and macros mean the same under every search path and
    /// beside any other object, and each of them follows those that it uses.
    pub fn with_replayable_definitions(&self, catalog: Catalog) -> BoxFuture<'_, Result<Catalog, Problem>> {
        Box::pin(async move {
            let (meta, mut all) = (Arc::new(Meta { catalog, ..Meta::default() }), Vec::new());
            for object in &meta.objects {
                if !has_text(object) || object.name.schema.is_temporary() {
                    all.push((object.clone(), BTreeSet::new()));
                    continue;
                }
                let done = qualified(self, meta.clone(), object.clone(), Vec::new(), self.deadline()).await;
                let Qualified { definition, uses } = done.map_err(|error| Problem::busy(error.to_string()))?;
                all.push((Arc::new(Object { definition, ..Object::clone(object) }), uses));
            }
            Ok(Catalog { objects: in_order_of_use(all), ..Arc::unwrap_or_clone(meta).catalog })
        })
    }
}

/// Puts each object after those that it uses. Those that use each other come last, and cannot be read anyway.
fn in_order_of_use(mut waiting: Vec<(Arc<Object>, BTreeSet<ObjectId>)>) -> Vec<Arc<Object>> {
    let mut ordered = Vec::new();
    loop {
        let (before, left) = (ordered.len(), BTreeSet::from_iter(waiting.iter().map(|(object, _)| object.id)));
        let ready =
            waiting.extract_if(.., |(object, uses)| uses.iter().all(|id| *id == object.id || !left.contains(id)));
        ordered.extend(ready.map(|(object, _)| object));
        if ordered.len() == before {
            ordered.extend(waiting.into_iter().map(|(object, _)| object));
            return ordered;
        }
    }
}
