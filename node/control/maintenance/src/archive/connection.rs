//! A read transaction on one store: the client of the call Backup.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use raftduck_backup::{Batches, Error, Files, ParquetFile};
use raftduck_cluster::control::Control;
use raftduck_model::{StoreId, limits};
use raftduck_rows::batch;
use raftduck_wire::proto::store::backup_request::Request;
use raftduck_wire::proto::store::backup_response::Response;
use raftduck_wire::proto::store::{BackupBegin, BackupBegun, BackupRequest, BackupResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Longer than a store tries to catch up.
const BEGIN_TIME: Duration = Duration::from_secs(25);
const SILENT: &str = "it did not respond in time";
const OUT_OF_ORDER: &str = "it sent messages out of order";

/// When each store failed last, so that others are asked first.
#[derive(Clone, Default)]
pub(super) struct Failures(Arc<Mutex<BTreeMap<StoreId, Instant>>>);

impl Failures {
    pub(super) fn last(&self, store: StoreId) -> Option<Instant> {
        self.0.lock().get(&store).copied()
    }

    fn note(&self, store: StoreId, why: impl Display) -> Error {
        self.0.lock().insert(store, Instant::now());
        Error::Cluster(format!("store {store} cannot be read: {why}"))
    }
}

/// Dropping it ends the transaction.
pub(super) struct Connection {
    pub begun: BackupBegun,
    store: StoreId,
    requests: mpsc::Sender<BackupRequest>,
    responses: Streaming<BackupResponse>,
    /// That of the current result.
    schema: Option<SchemaRef>,
    failures: Failures,
}

impl Connection {
    pub(super) async fn open(
        control: &Control,
        store: StoreId,
        begin: BackupBegin,
        failures: &Failures,
    ) -> Result<Self, Error> {
        let mut client = control.stores.client(store).ok_or_else(|| failures.note(store, "it has no address"))?;
        let (requests, later) = mpsc::channel(1);
        let first = BackupRequest { request: Some(Request::Begin(begin)), ..BackupRequest::default() };
        let open = async {
            let call = client.backup(stream::iter([first]).chain(ReceiverStream::new(later))).await;
            let mut responses = call.map_err(|status| status.message().to_owned())?.into_inner();
            let Response::Begun(begun) = receive(&mut responses).await? else { return Err(OUT_OF_ORDER.to_owned()) };
            Ok(Self { begun, store, requests, responses, schema: None, failures: failures.clone() })
        };
        let opened = timeout(BEGIN_TIME, open).await.unwrap_or_else(|_| Err(SILENT.to_owned()));
        opened.map_err(|why| failures.note(store, why))
    }

    pub(super) fn ask(&mut self, request: BackupRequest) -> Batches<'_> {
        // All earlier requests are answered. So this fails only if the call has ended, and its response says why.
        let _ = self.requests.try_send(request);
        let batches = stream::try_unfold(self, |connection| async {
            let rows = connection.next().await.map_err(|why| connection.failures.note(connection.store, why))?;
            Ok(rows.map(|rows| (rows, connection)))
        });
        batches.boxed()
    }

    pub(super) fn ask_for_files(&mut self, request: BackupRequest) -> Files<'_> {
        let _ = self.requests.try_send(request);
        let files = stream::try_unfold(self, |connection| async {
            let file = connection.next_file().await.map_err(|why| connection.failures.note(connection.store, why))?;
            Ok(file.map(|file| (file, connection)))
        });
        files.boxed()
    }

    async fn next_file(&mut self) -> Result<Option<ParquetFile>, String> {
        let mut pieces = Vec::new();
        loop {
            match receive(&mut self.responses).await? {
                Response::FilePiece(piece) => pieces.push(piece),
                Response::FileEnd(rows) => return Ok(Some(ParquetFile { content: pieces.concat().into(), rows })),
                Response::End(_) if pieces.is_empty() => return Ok(None),
                _ => return Err(OUT_OF_ORDER.to_owned()),
            }
        }
    }

    async fn next(&mut self) -> Result<Option<RecordBatch>, String> {
        loop {
            match (receive(&mut self.responses).await?, &self.schema) {
                (Response::Schema(schema), _) => {
                    self.schema = Some(batch::decode_schema(&schema).map_err(|error| error.to_string())?);
                }
                (Response::Batch(rows), Some(schema)) => {
                    return batch::decode(rows, schema).map(Some).map_err(|error| error.to_string());
                }
                (Response::End(_), _) => return Ok(None),
                _ => return Err(OUT_OF_ORDER.to_owned()),
            }
        }
    }
}

async fn receive(responses: &mut Streaming<BackupResponse>) -> Result<Response, String> {
    let message = timeout(limits::INTERNAL_TIME, responses.message()).await.map_err(|_| SILENT)?;
    let message = message.map_err(|status| status.message().to_owned())?;
    message.and_then(|message| message.response).ok_or_else(|| "it ended the transaction".to_owned())
}
