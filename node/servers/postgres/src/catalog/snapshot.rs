//! The inputs of the catalog's views and functions, from what a session may see. `inputs.sql` has their columns.

mod access;
mod constraints;
mod defaults;
mod relations;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use pgwire::api::Type;
use raftduck_model::ColumnType;
use raftduck_model::access::{Rights, Securable};
use raftduck_model::catalog::{
    Catalog, DATABASE, Definition, Object, ObjectKind, QualifiedName, SchemaName, SearchPath, Sequence,
};
use raftduck_model::ident::KEYWORDS;
use raftduck_postgres_codec::types;
use raftduck_postgres_codec::value::Style;
use serde_json::{Value, json};

use super::builtin::{self, RESERVED_WORDS, TYPE_ALIASES, TYPES, quote};
use super::views::{self, INFORMATION_SCHEMA, PG_CATALOG};

/// `main` has the oid of PostgreSQL's `public`.
const FIXED_SCHEMAS: [(u32, &str); 3] = [(11, PG_CATALOG), (MAIN_OID, "main"), (13_000, INFORMATION_SCHEMA)];
const MAIN_OID: u32 = 2200;
const FIRST_FUNCTION_OID: u32 = 8000;
const FIRST_USER_OID: u32 = 16_384;
/// Constraints and the overloads of macros have no ids. They are counted from these oids on.
const FIRST_CONSTRAINT_OID: u32 = 1_300_000_000;
const FIRST_MACRO_OID: u32 = 1_900_000_000;
/// The distance from the oid of an enum to that of its arrays.
const ARRAY_OID_OFFSET: u32 = 1_000_000_000;

/// What an id of the catalog stands for. Each has an oid that stays the same on all gateways and through renaming.
#[derive(Clone, Copy)]
enum Part {
    Table,
    Index,
    PrimaryKey,
    /// A schema too.
    Object,
}

/// `_pg_table_oid` in `functions.sql` does the same for the ids in system tables.
fn oid(id: u32, part: Part) -> u32 {
    id.wrapping_mul(4).wrapping_add(FIRST_USER_OID + part as u32)
}

pub(crate) struct Snapshot<'a> {
    pub catalog: &'a Catalog,
    pub path: &'a SearchPath,
    pub rights: &'a Rights,
    pub role_oids: OnceCell<BTreeMap<String, u32>>,
    /// Without a search path, every name is written with its schema.
    pub has_path: bool,
    /// Whether `main` is shown as `public`, as long as that name means it.
    pub prefers_public: bool,
    pub style: Style,
}

impl Snapshot<'_> {
    /// The value of `$name` in the definitions.
    pub(crate) fn input(&self, name: &str) -> Option<String> {
        Some(match name {
            "reserved_words" => RESERVED_WORDS.to_owned(),
            "search_path" => array(self.search_path().iter().map(|schema| json!(self.shown(schema)))),
            "implicit_path" => {
                let temporary = self.path.temporary.clone().filter(|schema| self.catalog.has_schema(schema));
                let implicit = temporary.into_iter().chain([PG_CATALOG.into()]);
                array(implicit.chain(self.search_path()).map(|schema| json!(self.shown(&schema))))
            }
            "schemas" => array(self.schemas().map(|(id, name)| {
                self.with_acl(&Securable::schema(name), json!({"id": id, "name": self.shown(name)}))
            })),
            "relations" => array(self.relations().map(|relation| self.relation_row(&relation))),
            "columns" => array(self.relations().flat_map(|relation| self.column_rows(&relation))),
            "constraints" => array(self.constraints()),
            "indexes" => array(self.indexes()),
            "dependencies" => array(self.dependencies()),
            "types" => array(self.types()),
            "functions" => array(self.functions()),
            "sequences" | "sequence_values" => array(self.sequences()),
            "database" => array([self.with_acl(&Securable::Database, json!({}))]),
            "roles" => array(self.roles()),
            "members" => array(self.members()),
            "holders" => array(self.holders()),
            "grants" => array(self.grants()),
            "policies" => array(self.policies()),
            "default_acls" => array(self.default_acls()),
            "comments" => array(self.comments()),
            "names" => array(self.names()),
            "keywords" => {
                array(KEYWORDS.iter().map(|word| json!({"word": word, "is_reserved": builtin::is_reserved(word)})))
            }
            _ => return None,
        })
    }

    /// The schemas of the path that exist. See [`Self::lists_main`].
    fn search_path(&self) -> Vec<SchemaName> {
        let listed = self.path.schemas.iter().map(|schema| self.catalog.resolve_schema(schema, self.path));
        let mut schemas: Vec<_> = listed.filter(|schema| self.catalog.has_schema(schema)).collect();
        if schemas.is_empty() {
            schemas.push(SchemaName::MAIN);
        }
        schemas
    }

    /// Whether the path names `main`. If not, its tables must not pass for the path's: a migration tool would drop them.
    fn lists_main(&self) -> bool {
        let mut named = self.path.schemas.iter().map(|schema| self.catalog.resolve_schema(schema, self.path));
        self.path.schemas.is_empty() || named.any(|schema| schema.is_main())
    }

    fn schemas(&self) -> impl Iterator<Item = (u32, &str)> {
        let shown = self.catalog.schemas.iter().filter(|schema| self.path.shows(&schema.name));
        shown.map(|schema| (oid(schema.id.0, Part::Object), &*schema.name)).chain(FIXED_SCHEMAS)
    }

    fn shown<'s>(&self, schema: &'s str) -> &'s str {
        let is_renamed =
            self.prefers_public && schema == "main" && self.catalog.resolve_schema("public", self.path).is_main();
        if is_renamed { "public" } else { schema }
    }

    /// The name as SQL, with its schema only if that is needed.
    fn shortest(&self, name: &QualifiedName, is_visible: bool) -> String {
        let own = quote(&name.name);
        if is_visible && self.has_path { own } else { format!("{}.{own}", quote(self.shown(&name.schema))) }
    }

    fn regclass(&self, table: &QualifiedName) -> String {
        self.shortest(table, self.is_visible(ObjectKind::Table, table))
    }

    fn schema_oid(&self, schema: &str) -> u32 {
        self.schemas().find(|(_, name)| name.eq_ignore_ascii_case(schema)).map_or(0, |(oid, _)| oid)
    }

    fn objects(&self) -> impl Iterator<Item = (u32, &Object)> {
        let shown = self
            .catalog
            .objects
            .iter()
            .filter(|object| self.path.shows(&object.name.schema) && !self.catalog.is_of_dropped_table(object));
        shown.map(|object| (oid(object.id.0, Part::Object), &**object))
    }

    /// Whether the name means this object also without its schema.
    fn is_visible(&self, kind: ObjectKind, name: &QualifiedName) -> bool {
        self.catalog.resolve(kind, &name.name.as_str().into(), self.path) == *name
    }

    fn types(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        let schema = self.schema_oid(PG_CATALOG);
        for (ty, array, sql_name, category, prefix) in TYPES {
            let collation = if *category == 'S' { 100 } else { 0 };
            rows.push(json!({
                "id": ty.oid(), "name": ty.name(), "sql_name": sql_name, "schema_id": schema, "is_visible": true,
                "size": types::size(ty), "category": category, "element": 0,
                "array_id": array.as_ref().map_or(0, Type::oid), "prefix": prefix, "collation_id": collation,
            }));
            rows.extend(array.iter().map(|array| {
                json!({
                    "id": array.oid(), "name": array.name(), "sql_name": format!("{sql_name}[]"), "schema_id": schema,
                    "is_visible": true, "size": -1, "category": 'A', "element": ty.oid(), "array_id": 0,
                    "prefix": "array_", "collation_id": collation,
                })
            }));
        }
        for (id, Object { name, definition, .. }) in self.objects() {
            let Definition::Type { kind: ColumnType::Enum(labels), domain: None } = definition else { continue };
            let is_visible = self.is_visible(ObjectKind::Type, name);
            let (array_id, owner) =
                (id.wrapping_add(ARRAY_OID_OFFSET), self.owner_oid(&Securable::object(ObjectKind::Type, name)));
            rows.push(json!({
                "id": array_id, "name": format!("_{}", name.name), "sql_name": self.shortest(name, is_visible) + "[]",
                "is_visible": is_visible, "schema_id": self.schema_oid(&name.schema), "schema_name": self.shown(&name.schema),
                "size": -1, "category": 'A', "element": id, "array_id": 0, "prefix": "array_", "collation_id": 0, "owner": owner,
            }));
            rows.push(json!({
                "id": id, "name": name.name, "sql_name": self.shortest(name, is_visible), "is_visible": is_visible,
                "schema_id": self.schema_oid(&name.schema), "schema_name": self.shown(&name.schema), "size": 4, "category": 'E',
                "element": 0, "array_id": array_id, "prefix": "enum_", "collation_id": 0, "labels": labels, "owner": owner,
            }));
        }
        rows
    }

    /// The user's macros, and the I/O functions of types, by whose names drivers recognise the types.
    fn functions(&self) -> Vec<Value> {
        let schema = self.schema_oid(PG_CATALOG);
        let prefixes = TYPES.iter().map(|(.., prefix)| *prefix).chain(["array_", "enum_"]);
        let names = prefixes.flat_map(|prefix| ["in", "out", "recv", "send"].map(|suffix| format!("{prefix}{suffix}")));
        let builtin = names.zip(FIRST_FUNCTION_OID..).map(|(name, id)| {
            json!({"id": id, "name": name, "schema_id": schema, "is_visible": true, "is_table": false, "parameters": []})
        });
        let mut rows: Vec<_> = builtin.collect();
        for (_, Object { name, definition, comment, .. }) in self.objects() {
            let Definition::Macro(function) = definition else { continue };
            for overload in &function.overloads {
                let parameters: Vec<_> = overload.parameters.iter().map(|parameter| &parameter.name).collect();
                rows.push(json!({
                    "id": FIRST_MACRO_OID + rows.len() as u32, "name": name.name, "schema_name": self.shown(&name.schema),
                    "schema_id": self.schema_oid(&name.schema), "is_visible": self.is_visible(definition.kind(), name),
                    "is_table": function.is_table, "parameters": parameters, "body": overload.body, "comment": comment,
                    "owner": self.owner_oid(&Securable::object(definition.kind(), name)),
                }));
            }
        }
        rows
    }

    fn sequences(&self) -> impl Iterator<Item = Value> {
        self.objects().filter_map(|(id, Object { name, definition, .. })| {
            let Definition::Sequence(sequence) = definition else { return None };
            Some(json!({
                "id": id, "name": name.name, "schema_name": self.shown(&name.schema), "start": sequence.start,
                "increment": sequence.increment, "min": sequence.min, "max": sequence.max, "cycle": sequence.cycle,
                "last_value": last_value(sequence).unwrap_or(sequence.next.unwrap_or(sequence.start)),
                "owner_name": self.catalog.access.acl(&Securable::object(ObjectKind::Sequence, name)).owner(),
                "is_called": last_value(sequence).is_some(),
            }))
        })
    }

    fn comments(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        let mut add = |id: Value, class: &str, number: usize, comment: Option<&str>| {
            if let Some(comment) = comment {
                let class = views::find(PG_CATALOG, class).map(|view| view.oid);
                rows.push(json!({"id": id, "class": class, "number": number, "comment": comment}));
            }
        };
        // pg_dump would restore any other comment.
        add(
            MAIN_OID.into(),
            "pg_namespace",
            0,
            Some("standard public schema").filter(|_| self.shown("main") != "main"),
        );
        for schema in self.catalog.schemas.iter().filter(|schema| self.path.shows(&schema.name)) {
            add(oid(schema.id.0, Part::Object).into(), "pg_namespace", 0, schema.comment.as_deref());
        }
        for relation in self.relations() {
            for (number, comment) in relation.comments().enumerate() {
                add(relation.oid.into(), "pg_class", number, comment);
            }
        }
        for (id, object) in self.objects().filter(|(_, object)| object.definition.kind() == ObjectKind::Type) {
            add(id.into(), "pg_type", 0, object.comment.as_deref());
        }
        for function in self.functions() {
            add(function["id"].clone(), "pg_proc", 0, function["comment"].as_str());
        }
        rows
    }

    /// The spellings that `regclass` and its kin accept, in lower case and without quotes. The first object wins.
    fn names(&self) -> Vec<Value> {
        let mut names = BTreeMap::new();
        let mut add = |kind: &'static str, spelling: &str, id: &Value| {
            names.entry((kind, spelling.replace('"', "").to_lowercase())).or_insert_with(|| id.clone());
        };
        let public = self.catalog.resolve_schema("public", self.path);
        let relations = self.relations().map(|relation| self.relation_row(&relation)).collect();
        for (kind, rows) in [("relation", relations), ("type", self.types()), ("function", self.functions())] {
            for row in rows {
                let (id, name) = (&row["id"], row["name"].as_str().unwrap_or_default());
                let schema = row["schema_name"].as_str().unwrap_or(PG_CATALOG);
                let schema = if schema == "public" { public.clone() } else { SchemaName::from(schema) };
                add(kind, &format!("{schema}.{name}"), id);
                let prefixes = [
                    (row["is_visible"] == true, String::new()),
                    (!schema.is_system(), format!("{DATABASE}.{schema}.")),
                    (schema == public, "public.".to_owned()),
                    (schema == public, format!("{DATABASE}.public.")),
                    (schema.is_temporary(), "pg_temp.".to_owned()),
                ];
                for (_, prefix) in prefixes.into_iter().filter(|(applies, _)| *applies) {
                    add(kind, &(prefix + name), id);
                }
                if let Some(sql_name) = row["sql_name"].as_str() {
                    add(kind, sql_name, id);
                }
                if row["array_id"].as_u64() > Some(0) && row["is_visible"] == true {
                    add(kind, &format!("{name}[]"), &row["array_id"]);
                }
            }
        }
        TYPE_ALIASES.iter().for_each(|(alias, ty)| add("type", alias, &ty.oid().into()));
        self.schemas().for_each(|(id, name)| add("schema", name, &id.into()));
        add("schema", "public", &self.schema_oid(&public).into());
        self.role_oids().iter().for_each(|(name, id)| add("role", name, &(*id).into()));
        add("function", "-", &0.into());
        names.into_iter().map(|((kind, spelling), id)| json!({"id": id, "kind": kind, "spelling": spelling})).collect()
    }
}

/// None if the sequence is at its beginning.
fn last_value(sequence: &Sequence) -> Option<i64> {
    let Some(next) = sequence.next else {
        return Some(if sequence.increment > 0 { sequence.max } else { sequence.min });
    };
    next.checked_sub(sequence.increment)
        .filter(|last| next != sequence.start && (sequence.min..=sequence.max).contains(last))
}

/// Writes each row at once, since it takes far more memory as a value than as text.
fn array(rows: impl IntoIterator<Item = Value>) -> String {
    format!("[{}]", rows.into_iter().map(|row| row.to_string()).collect::<Vec<_>>().join(","))
}
