//! The files and columns that one scan needs, whatever their format.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use arrow::datatypes::SchemaRef;
use raftduck_duckdb::RemoteFiles;
use raftduck_model::bounds::{Bounds, Condition};
use raftduck_model::{Column, Table};
use raftduck_rows::arrow_schema;

use crate::conversion::convert_exactly;
use crate::partitions::{Constant, constants};
use crate::set::{Failure, FileSet};

const UNION_ADVICE: &str = "; union_by_name = true looks for a type that fits all files";

/// A set of files, as a table.
pub(crate) struct Files {
    pub set: FileSet,
    pub remote: RemoteFiles,
    /// The bytes of their copies in the spill folder.
    pub spilled: Arc<AtomicU64>,
    schema: SchemaRef,
    origins: Vec<Origin>,
}

enum Origin {
    /// The first column, which is only counted.
    Nowhere,
    Name(Constant),
    Stored(Column),
}

impl Files {
    pub(crate) fn new(set: FileSet, table: &Table, remote: RemoteFiles) -> Result<Self, String> {
        let mut constants = constants(&set)?;
        let mut origins = vec![Origin::Nowhere];
        for column in table.columns.iter().skip(1) {
            let constant = constants.iter().position(|it| it.column.name.eq_ignore_ascii_case(&column.name));
            origins
                .push(constant.map_or_else(|| Origin::Stored(column.clone()), |it| Origin::Name(constants.remove(it))));
        }
        Ok(Self { set, remote, spilled: Arc::default(), schema: arrow_schema::of_table(table), origins })
    }
}

pub(crate) struct Selection {
    pub files: Arc<Files>,
    columns: Vec<usize>,
    schema: SchemaRef,
    condition: Condition,
}

impl Selection {
    pub(crate) fn new(files: Arc<Files>, columns: &[usize], condition: &Condition) -> Result<Self, String> {
        let schema = Arc::new(files.schema.project(columns).map_err(|error| error.to_string())?);
        Ok(Self { files, columns: columns.to_vec(), schema, condition: condition.clone() })
    }

    /// The files that their names do not rule out.
    pub(crate) fn needed_files(&self) -> Vec<usize> {
        (0..self.files.set.files.len()).filter(|file| self.may_match(*file, |_| None)).collect()
    }

    /// Whether some rows of a file may be needed, whose stored columns have these bounds.
    pub(crate) fn may_match(&self, file: usize, stored: impl Fn(&Column) -> Option<Bounds>) -> bool {
        self.condition.may_hold(|column| match self.files.origins.get(column)? {
            Origin::Nowhere => None,
            Origin::Name(constant) => constant.bounds(file),
            Origin::Stored(column) => stored(column),
        })
    }

    /// The columns to read from within the files.
    pub(crate) fn stored(&self) -> impl Iterator<Item = &Column> {
        self.origins().filter_map(|origin| if let Origin::Stored(column) = origin { Some(column) } else { None })
    }

    /// The scan's rows for some of a file's. The columns that those lack are NULL.
    pub(crate) fn complete(&self, file: usize, rows: &RecordBatch) -> Result<RecordBatch, Failure> {
        let (count, fields) = (rows.num_rows(), rows.schema_ref().fields());
        let mut columns = Vec::new();
        for (origin, field) in self.origins().zip(self.schema.fields()) {
            let nulls = || new_null_array(field.data_type(), count);
            columns.push(match origin {
                Origin::Nowhere => nulls(),
                Origin::Name(constant) => constant.repeated(file, count)?,
                Origin::Stored(Column { name, kind, .. }) => {
                    match fields.iter().zip(rows.columns()).find(|(it, _)| it.name().eq_ignore_ascii_case(name)) {
                        None => nulls(),
                        Some((_, values)) if values.data_type() == field.data_type() => Arc::clone(values),
                        Some((_, values)) => convert_exactly(values, kind).map_err(|error| {
                            let advice = if self.files.set.options.union_by_name { "" } else { UNION_ADVICE };
                            format!(
                                "column {name:?} cannot be read as {kind}, its type in other files: {error}{advice}"
                            )
                        })?,
                    }
                }
            });
        }
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)?)
    }

    fn origins(&self) -> impl Iterator<Item = &Origin> {
        self.columns.iter().filter_map(|column| self.files.origins.get(*column))
    }
}
