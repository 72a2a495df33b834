//! `raftduck kv`: keys and their values.

use std::io::{IsTerminal, Read};

use anyhow::Context;
use raftduck_model::limits;
use raftduck_terminal::{escape_chars, print};
use raftduck_wire::client::{Client, ClientError, KeyIs};
use raftduck_wire::http::{KeyChange, KeyInfo, KeyWatchRequest, TransactionRequest};

use crate::cli::keys::{KeyCommand, When};
use crate::exit;

mod benchmark;

/// How many keys one request lists.
const PAGE_KEYS: u32 = 1_000;

pub(crate) async fn run(command: KeyCommand, client: Client) -> anyhow::Result<()> {
    match command {
        KeyCommand::Get { key, json } => {
            let missing = || format!("there is no key {key:?}");
            if json {
                let found = client.key(&key).await?.with_context(missing)?;
                return print(serde_json::to_string(&found)? + "\n");
            }
            let (value, _) = client.value(&key).await?.with_context(missing)?;
            print(&value)?;
            // On a terminal, the shell's prompt would follow on the same line.
            if std::io::stdout().is_terminal() && !value.ends_with(b"\n") { print("\n") } else { Ok(()) }
        }
        KeyCommand::Set { key, value, ttl, lease, when } => {
            let value = if value == "-" { read_stdin()? } else { value.into_bytes() };
            let done = match (ttl, lease) {
                (Some(ttl), _) => {
                    let ttl = ttl.try_into().context("--ttl is a time such as 30s, not below zero")?;
                    client.put_with_ttl(&key, value, ttl, when.into()).await
                }
                (None, Some(lease)) => client.put_with_lease(&key, value, &lease, when.into()).await,
                (None, None) => client.put(&key, value, when.into()).await,
            };
            let done = done.map_err(not_changed)?;
            print(format!("{key} is set, revision {}\n", done.revision))
        }
        KeyCommand::Delete { prefix: Some(prefix), .. } => delete_all(&client, &prefix).await,
        KeyCommand::Delete { key, when, .. } => {
            let key = key.unwrap_or_default();
            let done = client.delete(&key, when.into()).await.map_err(not_changed)?;
            print(format!("{key} is deleted, revision {}\n", done.revision))
        }
        KeyCommand::List { prefix, keys_only } => {
            let (mut after, mut more) = (String::new(), true);
            while more {
                let found = if keys_only {
                    client.keys_only(&prefix, &after, PAGE_KEYS).await?
                } else {
                    client.keys(&prefix, &after, PAGE_KEYS).await?
                };
                let line = |found: &KeyInfo| if keys_only { escape(&found.key) + "\n" } else { format_line(found) };
                found.keys.iter().try_for_each(|found| print(line(found)))?;
                more = found.more && !found.keys.is_empty();
                after = found.keys.into_iter().next_back().map(|last| last.key).unwrap_or_default();
            }
            Ok(())
        }
        KeyCommand::Watch { prefix, key, after } => {
            let mut watch = client.watch(KeyWatchRequest { prefix, key, after });
            loop {
                watch.next().await?.changes.iter().try_for_each(|change| print(format_line(change)))?;
            }
        }
        KeyCommand::Benchmark(options) => benchmark::run(options, client).await,
        KeyCommand::Txn => {
            let transaction: TransactionRequest =
                serde_json::from_slice(&read_stdin()?).context("standard input is not a transaction")?;
            let done = client.transact(&transaction).await.map_err(not_changed)?;
            print(serde_json::to_string(&done)? + "\n")
        }
    }
}

/// Deletes all keys with this prefix, many in each transaction.
async fn delete_all(client: &Client, prefix: &str) -> anyhow::Result<()> {
    let advice = "Some keys may be deleted: retry the command to delete the rest.";
    let in_part = |error| exit::of_write(error, advice, true);
    let (mut after, mut deleted) = (Some(String::new()), 0);
    while let Some(from) = after.take() {
        let found = client.keys_only(prefix, &from, PAGE_KEYS).await?;
        let alike = found.keys.chunk_by(|one, next| one.key.split('/').next() == next.key.split('/').next());
        for keys in alike.flat_map(|keys| keys.chunks(limits::TRANSACTION_PARTS)).collect::<Vec<_>>() {
            let then = keys.iter().map(|found| KeyChange { key: found.key.clone(), ..KeyChange::default() }).collect();
            let transaction = TransactionRequest { then, ..TransactionRequest::default() };
            if !client.transact(&transaction).await.map_err(in_part)?.held {
                // Some are leases, and too many keys would be deleted with them at once.
                for found in keys {
                    client.delete(&found.key, KeyIs::Anything).await.map_err(in_part)?;
                }
            }
            deleted += keys.len();
        }
        after = found.keys.into_iter().next_back().filter(|_| found.more).map(|last| last.key);
    }
    print(format!("{deleted} keys are deleted\n"))
}

fn not_changed(error: ClientError) -> anyhow::Error {
    exit::of_write(error, "The change may have been made: read the key before you retry the command.", false)
}

impl From<When> for KeyIs {
    fn from(When { absent, revision }: When) -> Self {
        match revision {
            Some(revision) => Self::Of(revision),
            None if absent => Self::Absent,
            None => Self::Anything,
        }
    }
}

/// The key, its revision and its value, separated by tabs.
fn format_line(KeyInfo { key, value, base64, revision, .. }: &KeyInfo) -> String {
    let value = match (value, base64) {
        (Some(text), _) => escape(text),
        (None, Some(base64)) => format!("base64:{base64}"),
        (None, None) => "deleted".to_owned(),
    };
    format!("{}\t{revision}\t{value}\n", escape(key))
}

/// Escapes only characters that would break the line.
fn escape(text: &str) -> String {
    escape_chars(text, |c| c == '\\' || c.is_control())
}

fn read_stdin() -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::io::stdin().lock().read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(bytes)
}
