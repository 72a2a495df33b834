//! `raftduck changes`: prints a table's changes. They wait for their checkpoint, so that no part of a transaction is
//! printed, and none twice, if the connection is lost.

use std::io::{self, BufWriter, Seek, Write};

use anyhow::Context;
use raftduck_wire::client::ChangesItem;
use raftduck_wire::http::{ChangesRequest, FeedMessage};
use tempfile::SpooledTempFile;

use crate::cli::data::ChangesOptions;

/// More bytes of changes wait in a temporary file.
const MEMORY_BYTES: usize = 16 << 20;

pub(crate) async fn run(ChangesOptions { table, after, follow, server }: ChangesOptions) -> anyhow::Result<()> {
    let mut changes = super::connect(&server).await?.changes(&table, ChangesRequest { after, follow })?;
    let spool = || BufWriter::new(SpooledTempFile::new(MEMORY_BYTES));
    let (mut waiting, mut printed) = (spool(), None);
    while let Some(item) = changes.next().await? {
        match item {
            ChangesItem::Change(line) => waiting.write_all(&line).context("cannot write a temporary file")?,
            ChangesItem::Restart => waiting = spool(),
            // A heartbeat.
            ChangesItem::Checkpoint(position) if printed.as_ref() == Some(&position) => {}
            ChangesItem::Checkpoint(position) => {
                printed = Some(position.clone());
                let mut whole = std::mem::replace(&mut waiting, spool());
                let written =
                    whole.write_all(&FeedMessage::Checkpoint { position }.line()).and_then(|()| whole.rewind());
                written.context("cannot write a temporary file")?;
                let mut out = io::stdout().lock();
                io::copy(whole.get_mut(), &mut out)
                    .and_then(|_| out.flush())
                    .context("cannot write to standard output")?;
            }
        }
    }
    Ok(())
}
