//! Sends a request's rows as parts under its key. If the first part registers the key, it is sent first.

use raftduck_cluster::route::{AppendError, Appended, Chunk, Order, Part, Router, SplitError};
use raftduck_model::{BodyDigest, Table};
use raftduck_request::meter::Meter;
use raftduck_write::key::first_rows_register;
use tokio::time::Instant;

use super::fingerprint::Fingerprint;
use super::key::KeyedRequest;

pub(super) struct Sender<'a> {
    pub router: &'a Router,
    /// `None` if the client sent no key.
    pub keyed: Option<&'a KeyedRequest<'a>>,
    /// The request's name, from [`name`](raftduck_write::key::name).
    pub name: &'a str,
    pub digest: BodyDigest,
    pub meter: &'a Meter,
    pub deadline: Instant,
}

pub(super) struct Sent {
    /// The key under which the rows were sent: the client's, or a generated one.
    pub key: String,
    pub outcome: Result<Appended, AppendError>,
}

impl Sender<'_> {
    /// Sends the chunks, and retries until the outcome of each is known or the deadline has passed.
    ///
    /// # Errors
    /// If the table's columns cannot be encoded. Nothing was sent then.
    pub(crate) async fn send(&self, table: &Table, chunks: Vec<Chunk>) -> Result<Sent, SplitError> {
        let mut partitions: Vec<_> = chunks.iter().map(|chunk| chunk.partition).collect();
        partitions.sort_unstable();
        partitions.dedup();
        self.meter.partitions(partitions.len());
        let fingerprint = Fingerprint::new(table.version, self.digest, &chunks);
        let key = self.keyed.map_or_else(|| fingerprint.generate_key(self.name), |keyed| keyed.key.to_owned());
        let mut parts: Vec<Part> = chunks.into_iter().map(|chunk| chunk.part_of(&key, self.digest, table.id)).collect();
        let order = match self.keyed.filter(|keyed| first_rows_register(keyed.key, table)) {
            Some(keyed) => {
                match parts.first_mut() {
                    Some(first) => first.digest = BodyDigest(fingerprint.0),
                    // The key of a request without rows is registered as well.
                    None => parts.push(keyed.marker(table, fingerprint)?),
                }
                Order::FirstAlone
            }
            None => Order::AtOnce,
        };
        // A marker or a written part shows that the request arrived before any later version was acknowledged. Its rows
        // then count as written before that, and are converted. Otherwise, they have to be parsed again.
        let has_marker = order == Order::AtOnce && Fingerprint::of_key(&key).is_none();
        let router = |if_current| self.router.if_current(if_current);
        let outcome = match router(!has_marker).append(table, parts.clone(), order, self.deadline).await {
            Err(error) if error.is_outdated() && !error.parts.is_empty() => {
                let resumed = router(false).append_unprobed(table, parts, Order::AtOnce, self.deadline).await;
                resumed.map(|appended| Appended { duplicate: false, ..appended }).map_err(|last| last.after(error))
            }
            outcome => outcome,
        };
        Ok(Sent { key, outcome })
    }
}
