//! The expressions whose values stores keep for an index, and the queries that read these values.

use crate::column::ColumnType;
use crate::ident::{literal, quote};
use crate::ids::ColumnId;
use crate::table::Table;

/// Makes one value of another. It is NULL for a NULL, and the same every time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// `-> key`. A key has no quote, backslash or asterisk.
    Field(String),
    /// `->> key`.
    FieldText(String),
    /// A function from a text to a text, with the SQL of its further arguments, which are constants.
    Call(String, Vec<String>),
}

/// At least one [`Step`] from a column of JSON or text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IndexedExpression {
    pub column: ColumnId,
    steps: Vec<Step>,
}

impl IndexedExpression {
    /// None unless each step gets the type that it takes. A text could be no valid JSON, and fail.
    pub fn new(table: &Table, position: usize, steps: Vec<Step>) -> Option<Self> {
        let mut kind = &table.columns.get(position)?.kind;
        for step in &steps {
            kind = match (step, kind) {
                (Step::Field(_), ColumnType::Json) => kind,
                (Step::FieldText(_), ColumnType::Json) | (Step::Call(..), ColumnType::Varchar) => &ColumnType::Varchar,
                _ => return None,
            };
        }
        (!steps.is_empty()).then(|| Self { column: table.column_id(position), steps })
    }

    /// Whether another version of its table has the column with the same type.
    pub fn fits(&self, table: &Table) -> bool {
        table.position_of(self.column).and_then(|position| Self::new(table, position, self.steps.clone())).is_some()
    }

    pub fn kind(&self) -> ColumnType {
        if let Some(Step::Field(_)) = self.steps.last() { ColumnType::Json } else { ColumnType::Varchar }
    }

    /// Its SQL, given that of its column. All ways to spell it result in the same text.
    pub fn sql(&self, column: &str) -> String {
        let (mut sql, mut path) = (column.to_owned(), "$".to_owned());
        for step in &self.steps {
            match step {
                Step::Field(key) => path += &format!(".\"{key}\""),
                Step::FieldText(key) => {
                    sql = format!("json_extract_string({sql}, {})", literal(&format!("{path}.\"{key}\"")));
                }
                Step::Call(name, constants) => {
                    sql = format!("{}({})", quote(name), [vec![sql], constants.clone()].concat().join(", "));
                }
            }
        }
        if self.kind() == ColumnType::Json { format!("json_extract({sql}, {})", literal(&path)) } else { sql }
    }
}

/// A query that has columns in the place of indexed expressions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RewrittenQuery {
    pub sql: String,
    /// It reads these besides the tables of the original.
    pub tables: Vec<ExtendedTable>,
}

/// A table under another name, with further columns after its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtendedTable {
    pub table: Table,
    pub columns: Vec<(String, IndexedExpression)>,
}

/// A table that a query reads, and the expressions that a store keeps of it.
pub type IndexedTable<'a> = (&'a Table, Vec<IndexedExpression>);

/// Turns a syntax tree into SQL, or the reverse.
pub type Translate<'a> = &'a dyn Fn(&str) -> Option<String>;
