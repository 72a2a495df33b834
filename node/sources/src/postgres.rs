//! Mirrors the tables of a publication.
//!
//! The `stream` applies a slot's changes to the copies. A copy that is new, or about which there is any doubt, gets none
//! until a `repair` has made it equal to a snapshot.

mod apply;
mod catalog;
mod column;
mod diff;
mod drift;
mod feedback;
mod jobs;
mod mirror;
mod names;
mod pgoutput;
mod policies;
mod repair;
mod scan;
mod schema;
mod sketch;
mod slot;
mod stream;
mod target;
mod verifications;
mod verify;
pub(crate) mod wire;

use std::convert::Infallible;

use raftduck_model::catalog::QualifiedName;

use self::catalog::Catalog;
use self::column::Column;
use self::mirror::Mirror;
use self::slot::Position;
pub(crate) use self::slot::{drop_all as drop_slots, prefix as slot_prefix};
use self::stream::Stream;
use self::target::Target;
pub(crate) use self::verifications::request as request_verification;
use self::wire::Server;
use crate::client::Client;
use crate::connection::Connections;
use crate::definition::{Definition, Options, Publication};
use crate::error::{Error, Result};
use crate::state;
use crate::task::Task;

/// So long a copy that another session has locked holds up the others. The locks of a lost gateway end sooner.
const LOCK_TIMEOUT: &str = "SET lock_timeout = '20s'";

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
    let catalog = Catalog { publication: publication.clone(), options: definition.options.clone() };
    let tables = catalog.tables(&mut server).await?;
    warnings.extend(tables.is_empty().then(|| format!("publication {:?} has no tables yet", publication.name)));
    warnings.extend(catalog.unused_text_columns(&Vec::from_iter(&tables)).into_iter().map(|(_, warning)| warning));
    for table in tables {
        let name = QualifiedName::new(definition.target.concat().as_str(), table.local_name());
        if own.table_named(&name).is_some() {
            return Err(Error::Fatal(format!("table {name} exists already: drop it, or name another schema")));
        }
        warnings.extend(table.warnings(&name.name, Column::local_type));
    }
    Ok(warnings)
}

/// Returns a warning for each `text_column` of these options that names no published column.
pub(crate) async fn check_text_columns(
    connections: &Connections,
    publication: &Publication,
    options: Options,
) -> Result<Vec<String>> {
    let mut server = Server::primary(connections.get(&publication.connection, "postgres")?).await?;
    let catalog = Catalog { publication: publication.clone(), options };
    let tables = catalog.tables(&mut server).await?;
    Ok(catalog.unused_text_columns(&Vec::from_iter(&tables)).into_iter().map(|(_, warning)| warning).collect())
}

/// The copies of a source's published tables.
pub(crate) async fn copies(client: &Client, source: &str, schema: &str) -> Result<Vec<QualifiedName>> {
    let mut names = Vec::new();
    for (name, json) in mirror::read_saved(client, source).await? {
        let target = Target::from_json(name, &json)?;
        names.extend(target.is_published().then(|| QualifiedName::new(schema, target.name)));
    }
    Ok(names)
}

pub(crate) async fn run(task: &mut Task, connections: &Connections, publication: &Publication) -> Result<Infallible> {
    let mut server = Server::primary(connections.get(&publication.connection, "postgres")?).await?;
    state::create(&task.client).await?;
    task.client.execute(LOCK_TIMEOUT, &[]).await?;
    let mut slots = slot::list(&mut server, &task.row.id).await?;
    let mut mirror = Mirror::load(task, server, publication).await?;
    let mut stored = task.checkpoint::<Option<Position>>()?;
    if let Some(old) = stored.take_if(|_| task.row.needs_resync) {
        let is_elsewhere = old.system != slot::system(&mut mirror.server).await?;
        mirror.doubt_all(is_elsewhere);
        mirror.save(task).await?;
    }
    // They were listed before this commit, so no other run can commit a position in one of them.
    task.commit(&stored).await?;
    slots.retain(|slot| stored.as_ref().is_none_or(|position| position.slot != *slot));
    slot::drop_unused(&mut mirror.server, &slots).await?;
    let position = match stored {
        Some(position) => position,
        None => {
            task.report_copy("waiting for the upstream's open transactions".to_owned());
            let position = slot::create(&mut mirror.server, &task.row.id).await?;
            task.commit(&position).await.map(|()| position)?
        }
    };
    Stream::run(task, mirror, position).await
}
