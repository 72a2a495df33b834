//! The one way from a statement's text to the core.

use arrow::datatypes::Schema;
use raftduck_control::{Options, Outcome, Param, Params, Session, Statement, TransactionStatus};
use raftduck_formats::render::type_name;
use raftduck_postgres_codec::types::Column;

use crate::cursor::Cursor;
use crate::error::{Result, from_core};

pub(crate) struct Backend {
    pub session: Session,
    /// The name under which the client has connected. Only its token decides what it may do.
    pub user: String,
    /// Identifies the connection in cancel requests.
    pub pid: i32,
}

/// A statement for the core.
pub(crate) struct Query {
    pub statement: Statement,
}

#[derive(Clone, Default)]
pub(crate) struct Description {
    /// DuckDB's names of the parameters' types, where the statement determines them.
    pub parameters: Vec<Option<String>>,
    pub columns: Option<Vec<Column>>,
}

pub(crate) enum Executed {
    Rows(Cursor),
    /// The command tag.
    Done(String),
}

impl Backend {
    pub(crate) async fn prepare(&self, sql: &str) -> Result<Query> {
        Ok(Query { statement: Statement::parse(sql).map_err(from_core)? })
    }

    pub(crate) async fn describe(&self, query: &Query, declared: &[Option<String>]) -> Result<Description> {
        let described = self.session.describe(&query.statement, declared).await.map_err(from_core)?;
        Ok(Description { parameters: described.parameters, columns: described.schema.as_deref().map(columns) })
    }

    pub(crate) async fn execute(&self, query: &Query, mut params: Vec<Param>) -> Result<Executed> {
        let statement = &query.statement;
        // A client may declare more parameters than the statement uses.
        params.truncate(statement.parameter_count());
        let has_failed = self.session.transaction_status() == TransactionStatus::Failed;
        let outcome =
            self.session.execute(statement, Params::typed(params), Options::default()).await.map_err(from_core)?;
        Ok(match outcome {
            Outcome::Answer(answer) => Executed::Rows(Cursor::new(columns(&answer.schema), answer.batches())),
            Outcome::Written(written) => Executed::Done(counted_tag(statement.tag(), written.rows)),
            Outcome::Done(_) if has_failed => Executed::Done("ROLLBACK".to_owned()),
            Outcome::Done(_) => Executed::Done(statement.tag().to_owned()),
        })
    }
}

/// The command tag of a statement that has returned or written `rows`.
pub(crate) fn counted_tag(command: &str, rows: u64) -> String {
    match command {
        "INSERT" => format!("INSERT 0 {rows}"),
        "CREATE TABLE" => format!("SELECT {rows}"),
        "SELECT" | "UPDATE" | "DELETE" | "MERGE" => format!("{command} {rows}"),
        _ => command.to_owned(),
    }
}

fn columns(schema: &Schema) -> Vec<Column> {
    schema.fields().iter().map(|field| Column::new(field.name(), &type_name(field))).collect()
}
