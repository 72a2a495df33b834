//! Copies the tables of a publication, and then applies its changes from a replication slot.
//!
//! A transaction here has whole transactions of the upstream. A table that is copied again is ahead of the others, so
//! its transaction stays open until the stream has passed the copy's snapshot.

mod catalog;
mod feedback;
mod mirror;
mod pgoutput;
mod slot;
mod target;
pub(crate) mod wire;

use std::convert::Infallible;
use std::time::Duration;

use jiff::Timestamp;
use raftduck_model::catalog::QualifiedName;
use tokio::time::{Instant, timeout_at};

use self::feedback::Feedback;
use self::mirror::Mirror;
use self::pgoutput::{Lsn, Message};
use self::slot::Position;
pub(crate) use self::slot::{drop_all as drop_slots, prefix as slot_prefix};
use self::wire::{Reader, Server};
use crate::client::Client;
use crate::connection::Connections;
use crate::definition::{Definition, Publication};
use crate::error::{Error, Result};
use crate::task::Task;

/// How long changes are gathered for one commit.
const COMMIT_INTERVAL: Duration = Duration::from_millis(250);
/// How often the catalog is compared, since DDL sends no message. An idle source also stores its position so often.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The server is asked for a sign of life every second.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Checks that the upstream can be followed, and changes nothing there. Returns warnings.
pub(crate) async fn check(
    client: &Client,
    connections: &Connections,
    definition: &Definition,
    publication: &Publication,
) -> Result<Vec<String>> {
    let mut server = Server::primary(connections.get(&publication.connection, "postgres")?).await?;
    let mut warnings = slot::check_settings(&mut server).await?;
    server.replication().await?;
    let own = client.session.catalog().await?;
    let tables = catalog::read(&mut server, publication, &definition.options).await?;
    warnings.extend(tables.is_empty().then(|| format!("publication {:?} has no tables yet", publication.name)));
    for table in tables {
        let name = QualifiedName::new(definition.target.concat().as_str(), table.local_name());
        if own.table_named(&name).is_some() {
            return Err(Error::Fatal(format!("table {name} exists already: drop it, or name another schema")));
        }
        server.query(&format!("{} LIMIT 0", table.select())).await?;
        warnings.extend(table.warnings());
    }
    Ok(warnings)
}

pub(crate) async fn run(task: &mut Task, connections: &Connections, publication: &Publication) -> Result<Infallible> {
    let mut server = Server::primary(connections.get(&publication.connection, "postgres")?).await?;
    let stored = task.checkpoint::<Option<Position>>()?.filter(|_| !task.row.needs_resync);
    let old_slots = slot::list(&mut server, &task.row.id).await?;
    let mut mirror = Mirror::load(task, server, publication).await?;
    let mut position = match stored {
        Some(position) => position,
        None => mirror.synchronize(task, |_| true).await?.keep().await?,
    };
    let (reader, writer) = slot::start(&mut mirror.server, &mut position, publication).await?;
    let feedback = Feedback::start(writer, task.client.session.gateway().clone());
    let mut stream = Stream { reader, feedback, mirror, position, open: None, complete_to: None };
    stream.follow(task, old_slots).await
}

struct Stream {
    reader: Reader,
    feedback: Feedback,
    mirror: Mirror,
    /// Where the last whole transaction that was read ends.
    position: Position,
    /// The commit of the transaction that is being read.
    open: Option<Lsn>,
    /// The time of that position.
    complete_to: Option<Timestamp>,
}

impl Stream {
    async fn follow(&mut self, task: &mut Task, mut old_slots: Vec<String>) -> Result<Infallible> {
        let (mut committed, mut next_check, mut heard) = (None, Instant::now(), Instant::now());
        old_slots.retain(|slot| *slot != self.position.slot);
        loop {
            if self.read_until(task, Instant::now() + COMMIT_INTERVAL).await? {
                heard = Instant::now();
            } else if heard.elapsed() > MAX_SILENCE {
                return Err(Error::transient("the server sends nothing"));
            }
            let is_due = Instant::now() >= next_check;
            if is_due || self.mirror.may_be_outdated {
                self.mirror.compare(task).await?;
                next_check = Instant::now() + CHECK_INTERVAL;
            }
            if self.position.lsn < self.mirror.newest_snapshot {
                continue;
            }
            self.mirror.flush(task).await?;
            if task.is_in_transaction() || is_due && committed != Some(self.position.lsn) {
                task.commit(&self.position).await?;
                committed = Some(self.position.lsn);
                self.feedback.confirm(self.position.lsn);
                // They were listed before this commit, so no other run can commit a position in one of them.
                slot::drop_unused(&mut self.mirror.server, &std::mem::take(&mut old_slots)).await?;
            }
            if let Some(time) = self.complete_to.take() {
                task.report(
                    time,
                    slot::end_of_wal(&mut self.mirror.server).await?.0.saturating_sub(self.position.lsn.0),
                );
            }
        }
    }

    /// Reads up to the first end of a transaction after the deadline. Returns whether anything has arrived.
    async fn read_until(&mut self, task: &mut Task, deadline: Instant) -> Result<bool> {
        let mut has_heard = false;
        while self.open.is_some() || Instant::now() < deadline {
            let end = if self.open.is_some() { Instant::now() + MAX_SILENCE } else { deadline };
            let data = match timeout_at(end, self.reader.copy_data()).await {
                Err(_) if self.open.is_none() => break,
                data => data??.ok_or_else(|| Error::transient("the server has ended the stream"))?,
            };
            has_heard = true;
            match (Message::parse(data)?, self.open) {
                (Message::Begin(commit), _) => self.open = Some(commit),
                (Message::Commit { end, time }, _) => self.reach(end, time),
                (Message::Keepalive(sent), None) => self.reach(sent, Timestamp::now()),
                (Message::Relation(relation), _) => self.mirror.describe(relation),
                (Message::Row(change), Some(commit)) => self.mirror.change(task, commit, &change).await?,
                (Message::Truncate(tables), Some(commit)) => self.mirror.truncate(task, commit, &tables).await?,
                (Message::Keepalive(_) | Message::Other, _) => {}
                (_, None) => return Err(Error::fatal("the server sent a change outside of a transaction")),
            }
        }
        Ok(has_heard)
    }

    fn reach(&mut self, lsn: Lsn, time: Timestamp) {
        self.open = None;
        // The server begins to decode at an earlier place.
        if lsn >= self.position.lsn {
            (self.position.lsn, self.complete_to) = (lsn, Some(time));
            self.feedback.receive(lsn);
        }
    }
}
