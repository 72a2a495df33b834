//! Resolves `read_parquet` and the like, and names of files. Each becomes a table that the query process fills.

use raftduck_model::access::{AccessError, WRITE};
use raftduck_model::catalog::{ObjectKind, ObjectName};
use raftduck_model::hash::body_digest;
use raftduck_model::{Column, ColumnType, SchemaVersion, Table, TableId};
use serde_json::Value;

use super::{Environment, Resolver};
use crate::ast::{Argument, BaseTable, Call, Expr, ExprKind, LiteralKind, Raw, TableKind, TableRef};
use crate::check::CheckError;
use crate::file_tables::IDS;

const SCHEMA: &str = "system";

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum FileFormat {
    Parquet,
    Csv,
    Json,
}

/// Some files, and how they are to be read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct FileCall {
    pub format: FileFormat,
    pub paths: Vec<String>,
    /// By their names in lower case. A value is a text, a list of values, or for a struct a list of pairs.
    pub options: Vec<(String, Value)>,
    /// Whether an admin's rights hold at the call. Within a view, they are its owner's.
    pub is_by_admin: bool,
    /// Whether the session could not read the files itself.
    pub is_guarded: bool,
}

#[derive(Clone, Debug)]
pub struct FileTable {
    pub table: TableId,
    pub call: FileCall,
}

impl FileFormat {
    fn of_function(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "read_parquet" | "parquet_scan" => Some(Self::Parquet),
            "read_csv" | "read_csv_auto" => Some(Self::Csv),
            "read_json" | "read_json_auto" | "read_ndjson" | "read_ndjson_auto" => Some(Self::Json),
            _ => None,
        }
    }

    /// That of a path which stands in place of a table's name.
    pub(super) fn of_name(name: &ObjectName) -> Option<Self> {
        let path = (name.schema.is_none() && name.name.contains('/')).then(|| name.name.to_ascii_lowercase())?;
        match path.trim_end_matches(".gz").trim_end_matches(".zst").rsplit_once('.')?.1 {
            "parquet" => Some(Self::Parquet),
            "csv" | "tsv" => Some(Self::Csv),
            "json" | "jsonl" | "ndjson" => Some(Self::Json),
            _ => None,
        }
    }
}

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn reads_files(&self, call: &Call) -> bool {
        let path = &call.qualified_name.path;
        let is_built_in = call.catalog.eq_ignore_ascii_case(SCHEMA) && call.schema.eq_ignore_ascii_case("main");
        FileFormat::of_function(&call.name).is_some()
            && (is_built_in || path.len() == 1 && self.find_macro(ObjectKind::TableMacro, path).is_none())
    }

    pub(super) fn file_function(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        let offset = node.location.offset();
        let TableKind::Function(called) = &mut node.kind else { return Ok(()) };
        let has_ordinality = called.unknown.get("with_ordinality").and_then(Raw::as_str) == Some("WITH_ORDINALITY");
        let Some(call) = called.function.as_call_mut() else { return Ok(()) };
        // A parameter of a macro may have the name of an option.
        call.arguments.iter_mut().for_each(name_argument);
        self.part(&mut called.function.kind)?;
        let Some(call) = called.function.as_call() else { return Ok(()) };
        let Some(format) = FileFormat::of_function(&call.name) else { return Ok(()) };
        let name = call.name.to_ascii_lowercase();
        let (paths, options) = match arguments(call) {
            _ if has_ordinality => Err("it cannot have WITH ORDINALITY: use row_number()".to_owned()),
            Err(_) if self.scope.lacks_arguments => Ok(Default::default()),
            found => found,
        }
        .map_err(|why| CheckError::Invalid(format!("{name}: {why}"), offset))?;
        node.kind = BaseTable { column_aliases: called.column_aliases.clone(), ..BaseTable::default() }.into();
        self.file_table(node, &name, format, paths, options)
    }

    /// Resolves a base table whose name is a path.
    pub(super) fn named_files(
        &mut self,
        node: &mut TableRef,
        format: FileFormat,
        path: String,
    ) -> Result<(), E::Error> {
        let stem = path.rsplit('/').next().and_then(|name| name.split('.').find(|part| !part.is_empty()));
        let alias = stem.filter(|_| !path.contains(['*', '?', '['])).unwrap_or(&path).to_owned();
        self.file_table(node, &alias, format, vec![path], Vec::new())
    }

    fn file_table(
        &mut self,
        node: &mut TableRef,
        alias: &str,
        format: FileFormat,
        paths: Vec<String>,
        options: Vec<(String, Value)>,
    ) -> Result<(), E::Error> {
        // As for COPY: a location may have the exports of any table.
        let rights = &self.scope.path.rights;
        let denial = || format!("to read files: that needs the role {WRITE}, or a view whose owner has it");
        AccessError::unless(rights.has_role(WRITE), denial).map_err(CheckError::from)?;
        let is_guarded = !self.session.rights.has_role(WRITE);
        let call = FileCall { format, paths, options, is_by_admin: rights.is_admin(), is_guarded };
        let number = self.file_tables.iter().position(|known| known.call == call).unwrap_or(self.file_tables.len());
        let Some(id) = IDS.clone().nth(number).map(TableId) else {
            return Err(CheckError::TooLarge { what: "sets of files", most: IDS.len() as u64 }.into());
        };
        let unknown = || vec![Column::new("unknown", ColumnType::Boolean)];
        let columns = self.environment.file_columns(&call).map_or_else(unknown, <[_]>::to_vec);
        // Caches take a resolved text for the same as long as the catalog is. So it has to change with the columns.
        let digest = body_digest(format!("{columns:?}").as_bytes()).0;
        let table = Table {
            id,
            schema: SCHEMA.into(),
            name: format!("files_{number}_{digest:016x}"),
            version: SchemaVersion(1),
            columns,
            ..Table::default()
        };
        if number == self.file_tables.len() {
            self.file_tables.push(FileTable { table: id, call });
        }
        if node.alias.is_empty() {
            node.alias = alias.to_owned();
        }
        self.hidden_names += usize::from(is_guarded);
        self.table(node, &table);
        Ok(())
    }
}

/// Makes `name = value` the same as `name := value`.
fn name_argument(argument: &mut Argument) {
    if let Some([name, value]) = argument.expr.as_equality().filter(|_| argument.name.is_empty())
        && let Some(name) = name.unqualified_name()
    {
        (argument.name, argument.expr) = (name.to_owned(), value.clone());
    }
}

type Arguments = (Vec<String>, Vec<(String, Value)>);

/// The paths and the options.
fn arguments(call: &Call) -> Result<Arguments, String> {
    let usage = "write a path or a list of paths, and then options as name = value";
    let (first, rest) = call.arguments.split_first().filter(|(first, _)| first.name.is_empty()).ok_or(usage)?;
    let value = |argument: &Argument| {
        constant(&argument.expr).ok_or("its arguments have to be constants other than NULL, without parameters")
    };
    let paths = match value(first)? {
        Value::Array(paths) => paths,
        path => vec![path],
    };
    let paths: Option<Vec<_>> = paths.iter().map(|path| path.as_str().map(str::to_owned)).collect();
    let mut options = Vec::new();
    for argument in rest {
        let name = Some(argument.name.to_ascii_lowercase()).filter(|name| !name.is_empty()).ok_or(usage)?;
        if options.iter().any(|(known, _)| *known == name) {
            return Err(format!("the option {name} is given twice"));
        }
        options.push((name, value(argument)?));
    }
    Ok((paths.filter(|paths| !paths.is_empty()).ok_or(usage)?, options))
}

/// See [`FileCall::options`]. Texts may be joined, so that a macro can make a path of its arguments.
fn constant(value: &Expr) -> Option<Value> {
    let text = |value: &Expr| constant(value)?.as_str().map(str::to_owned);
    let call = match &value.kind {
        ExprKind::Constant(constant) if constant.literal.kind != LiteralKind::Null => {
            return Some(value.number().map_or_else(|| constant.literal.text.clone(), |it| it.to_string()).into());
        }
        // A typed parameter of a macro.
        ExprKind::Cast(cast) if cast.to.as_type()?.name.eq_ignore_ascii_case("VARCHAR") => {
            return text(&cast.child).map(Value::from);
        }
        ExprKind::Function(function) => &function.call,
        _ => return None,
    };
    let field = |field: &Argument| {
        let name = if field.name.is_empty() { &field.expr.alias } else { &field.name };
        // A type may stand without quotes, as in `{id: BIGINT}`.
        let value = field.expr.unqualified_name().map(str::to_owned).or_else(|| text(&field.expr))?;
        Some(Value::from(vec![name.clone(), value]))
    };
    match (call.name.as_str(), call.arguments.as_slice()) {
        ("list_value", _) => call.values().map(constant).collect::<Option<Vec<_>>>().map(Value::from),
        ("struct_pack", fields) => fields.iter().map(field).collect::<Option<Vec<_>>>().map(Value::from),
        ("||" | "concat", _) => call.values().map(text).collect::<Option<String>>().map(Value::from),
        ("-", [only]) => only.expr.number().map(|number| format!("-{number}").into()),
        _ => None,
    }
}
