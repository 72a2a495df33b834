//! Replication slots, and the proof that one continues a source's position.

use std::time::Duration;

use raftduck_model::ident::literal;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::catalog::identifier;
use super::pgoutput::Lsn;
use super::wire::{Reader, Server, Writer};
use crate::connection::Connections;
use crate::definition::Publication;
use crate::error::{Error, Result};

const MIN_VERSION: u32 = 130_000;
/// From this version on, standbys can keep a copy of a slot.
const FAILOVER_VERSION: u32 = 170_000;
/// Together longer than `wal_sender_timeout`, after which a frozen gateway loses its slot.
const DROP_ATTEMPTS: usize = 100;
const DROP_PAUSE: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
pub(super) struct Position {
    system: String,
    timeline: String,
    pub slot: String,
    /// The transactions that were committed before it are applied.
    pub lsn: Lsn,
}

pub(crate) fn prefix(source: &str) -> String {
    format!("raftduck_{source}_")
}

/// A transaction that sees exactly what was committed before `lsn`. Its slot ends with its connection.
pub(super) struct Snapshot {
    pub server: Server,
    pub lsn: Lsn,
    slot: String,
}

impl Snapshot {
    pub(super) async fn take(server: &Server, source: &str) -> Result<Self> {
        let (mut server, slot) =
            (server.replication().await?, format!("{}{:08x}", prefix(source), rand::random::<u32>()));
        server.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
        let name = identifier(&format!("{slot}_copy"));
        let [_, lsn] =
            server.row(&format!("CREATE_REPLICATION_SLOT {name} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT")).await?;
        Ok(Self { server, lsn: lsn.parse()?, slot })
    }

    /// Makes a permanent slot that begins here.
    pub(super) async fn keep(self) -> Result<Position> {
        let Self { mut server, lsn, slot } = self;
        server.query("COMMIT").await?;
        let name = literal(&slot);
        server
            .query(&format!("SELECT pg_copy_logical_replication_slot(({name} || '_copy')::name, {name}, false)"))
            .await?;
        if version(&mut server).await? >= FAILOVER_VERSION {
            server.query(&format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", identifier(&slot))).await?;
        }
        let [system, timeline] = server.row("IDENTIFY_SYSTEM").await?;
        Ok(Position { system, timeline, slot, lsn })
    }
}

/// Starts the stream of the changes after a position, unless some of them are lost.
pub(super) async fn start(
    server: &mut Server,
    position: &mut Position,
    publication: &Publication,
) -> Result<(Reader, Writer)> {
    let mut stream = server.replication().await?;
    let [system, timeline, end] = stream.row("IDENTIFY_SYSTEM").await?;
    if system != position.system {
        return Err(gap("the connection leads to another database system than before"));
    }
    let end = if timeline == position.timeline {
        end.parse()?
    } else if timeline == "1" {
        Lsn(0)
    } else {
        let [_, history] = stream.row(&format!("TIMELINE_HISTORY {timeline}")).await?;
        end_of_timeline(&history, &position.timeline).unwrap_or_default()
    };
    if end < position.lsn {
        return Err(gap("after a failover or a restore, the server lacks changes that the source has read"));
    }
    position.timeline = timeline;
    check(server, position).await?;
    let (slot, lsn, names) = (identifier(&position.slot), position.lsn, literal(&identifier(&publication.name)));
    stream
        .query(&format!("START_REPLICATION SLOT {slot} LOGICAL {lsn} (proto_version '1', publication_names {names})"))
        .await?;
    // Until now, another client could have advanced the slot, and the server would skip to there without an error.
    check(server, position).await.map(|()| (stream.reader, stream.writer))
}

fn end_of_timeline(history: &str, timeline: &str) -> Option<Lsn> {
    let mut entries = history.lines().map(str::split_whitespace);
    entries.find_map(|mut words| words.next().filter(|first| *first == timeline).and(words.next())?.parse().ok())
}

async fn check(server: &mut Server, Position { slot, lsn, .. }: &Position) -> Result<()> {
    let sql = "SELECT confirmed_flush_lsn, coalesce(to_jsonb(s) ->> 'invalidation_reason', wal_status)
        IN ('reserved', 'extended', 'unreserved') FROM pg_replication_slots s WHERE slot_name =";
    match server.query(&format!("{sql} {}", literal(slot))).await?.concat().as_slice() {
        [_, is_valid] if is_valid != "t" => Err(gap(&format!("the server has removed WAL that the slot {slot} needs"))),
        [confirmed, _] if confirmed.parse::<Lsn>()? > *lsn => {
            Err(gap(&format!("the slot {slot} is at {confirmed}, and the source only at {lsn}")))
        }
        [_, _] => Ok(()),
        _ => Err(gap(&format!("the slot {slot} is gone"))),
    }
}

fn gap(reason: &str) -> Error {
    Error::Fatal(format!("{reason}: ALTER SOURCE … RESYNC copies the tables again"))
}

/// Refuses a server that cannot have a further slot. Returns warnings.
pub(super) async fn check_settings(server: &mut Server) -> Result<Vec<String>> {
    if version(server).await? < MIN_VERSION {
        return Err(Error::fatal("a source needs PostgreSQL 13 or later"));
    }
    let sql = "SELECT current_setting('wal_level'), current_setting('max_slot_wal_keep_size'),
        current_setting('max_replication_slots')::int - count(*) >= 2 FROM pg_replication_slots";
    match server.row(sql).await?.each_ref().map(String::as_str) {
        ["logical", _, "f"] => {
            Err(Error::fatal("a source needs two free replication slots: raise max_replication_slots"))
        }
        ["logical", "-1", _] => Ok(vec![
            "PostgreSQL keeps all WAL while this source is stopped: set max_slot_wal_keep_size there".to_owned(),
        ]),
        ["logical", ..] => Ok(Vec::new()),
        _ => Err(Error::fatal("PostgreSQL needs ALTER SYSTEM SET wal_level = logical, and a restart")),
    }
}

async fn version(server: &mut Server) -> Result<u32> {
    let [version] = server.row("SHOW server_version_num").await?;
    version.parse().map_err(Error::transient)
}

pub(super) async fn end_of_wal(server: &mut Server) -> Result<Lsn> {
    let [end] = server.row("SELECT pg_current_wal_flush_lsn()").await?;
    end.parse()
}

/// The slots of a source. There are several after a resync, or if a first commit has failed.
pub(super) async fn list(server: &mut Server, source: &str) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT slot_name FROM pg_replication_slots WHERE starts_with(slot_name, {})",
        literal(&prefix(source))
    );
    Ok(server.query(&sql).await?.concat())
}

pub(super) async fn drop_unused(server: &mut Server, slots: &[String]) -> Result<()> {
    for slot in slots {
        let sql =
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND slot_name =";
        server.query(&format!("{sql} {}", literal(slot))).await?;
    }
    Ok(())
}

/// Waits until a paused source has let go of its slots, and drops them.
pub(crate) async fn drop_all(connections: &Connections, publication: &Publication, source: &str) -> Result<()> {
    let mut server = Server::primary(connections.get(&publication.connection, "postgres")?).await?;
    for _ in 0..DROP_ATTEMPTS {
        let slots = list(&mut server, source).await?;
        if slots.is_empty() {
            return Ok(());
        }
        drop_unused(&mut server, &slots).await?;
        sleep(DROP_PAUSE).await;
    }
    Err(Error::transient("it is still in use"))
}
