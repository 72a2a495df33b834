//! Transactions under faults. Clients append to lists at REPEATABLE READ, and transfer money at READ COMMITTED. The
//! lists' history must have no anomaly, and the accounts must keep their sum in every query, at every earlier time, in
//! their changes, and in a backup.

mod anomalies;

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use self::anomalies::{Outcome, Step, Transaction};
use crate::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use crate::fault::Fault;
use crate::launch::{self, TOKEN};
use crate::wait;

const LISTS: u32 = 12;
const ACCOUNTS: u32 = 24;
const SUM: &str = "sum(balance) || ' ' || count(*)";
const CLIENTS: u64 = 6;
/// So many transactions have to commit during each fault, and after it.
const PROGRESS: usize = 20;
const FAULTS: &[Fault] = &[
    Fault::Kill(Role::Control(1)),
    Fault::Kill(Role::Worker(0)),
    Fault::Freeze(Role::Control(0)),
    Fault::ShiftClock(Role::Worker(1), 3),
    Fault::Freeze(Role::Worker(2)),
    Fault::Isolate(3),
];

#[derive(Default)]
struct Shared {
    addresses: Vec<String>,
    is_over: AtomicBool,
    commits: AtomicUsize,
    next_number: AtomicI32,
}

pub async fn run(seed: u64) -> Result<()> {
    // With four workers, several answer each query.
    let config = ClusterConfig { workers: 4, partitions: 6, controls: 2, fault_injection: true, ..with_backups() };
    let backups = tempfile::tempdir()?;
    let mut cluster = Cluster::start_with(config).await?;
    let shared =
        Shared { addresses: (0..2).map(|gateway| cluster.postgres_address(gateway)).collect(), ..Shared::default() };
    let create = format!(
        "CREATE TABLE lists (id INTEGER PRIMARY KEY, numbers VARCHAR); CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER);
         INSERT INTO lists SELECT range, '' FROM range({LISTS}); INSERT INTO accounts SELECT range, 0 FROM range({ACCOUNTS})"
    );
    let admin = connect(&shared.addresses[0]).await?;
    admin.batch_execute(&create).await?;
    let start = values(&admin, "SELECT max(_position) FROM changes('accounts')").await?.concat();
    let clients = join_all((0..CLIENTS).map(|number| client(&shared, number, seed)));
    let faults = async {
        let injected = inject(&mut cluster, &shared, backups.path()).await;
        shared.is_over.store(true, Relaxed);
        injected
    };
    let (histories, injected) = tokio::join!(clients, faults);
    injected.map_err(|error| cluster.with_logs(error))?;
    let history = histories.into_iter().collect::<Result<Vec<_>>>()?.concat();
    check(&connect(&shared.addresses[0]).await?, &history, &start).await?;
    drop(cluster);
    check_backup(backups.path()).await
}

fn with_backups() -> ClusterConfig {
    ClusterConfig { control_flags: &["--backup-anywhere"], ..ClusterConfig::default() }
}

/// Runs a command that ends with the folder of the backups.
async fn run_command(cluster: &Cluster, line: &str, backups: &Path) -> Result<()> {
    let mut command = Command::new(launch::binary()?);
    command.args(line.split(' ')).arg(backups).envs(cluster.client_environment());
    let output = timeout(2 * TIMEOUT, tokio::task::spawn_blocking(move || command.output())).await???;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn check_backup(backups: &Path) -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { workers: 1, partitions: 2, ..with_backups() }).await?;
    run_command(&cluster, "restore --from", backups).await?;
    let client = connect(&cluster.postgres_address(0)).await?;
    let found = values(&client, &format!("SELECT {SUM} || ' ' || bool_or(balance <> 0) FROM accounts")).await?;
    ensure!(found == [format!("0 {ACCOUNTS} true")], "after the restore, the accounts have {found:?}");
    println!("accounts: the sum holds after a restore");
    Ok(())
}

async fn inject(cluster: &mut Cluster, shared: &Shared, backups: &Path) -> Result<()> {
    let progress = async |what: String| {
        let enough = shared.commits.load(Relaxed) + PROGRESS;
        wait::until(&what, 2 * TIMEOUT, async || (shared.commits.load(Relaxed) >= enough).then_some(())).await
    };
    for fault in FAULTS {
        progress(format!("transactions commit before: {fault}")).await?;
        fault.inject(cluster)?;
        progress(format!("transactions commit during: {fault}")).await?;
        fault.revert(cluster)?;
        cluster.wait_ready().await?;
    }
    run_command(cluster, "backup create --to", backups).await
}

async fn connect(address: &str) -> Result<Client> {
    let url = format!("postgres://anyone:{TOKEN}@{address}/raftduck");
    let (client, connection) = timeout(TIMEOUT, tokio_postgres::connect(&url, NoTls)).await??;
    tokio::spawn(connection);
    Ok(client)
}

/// The first column of the result.
async fn values(client: &Client, sql: &str) -> Result<Vec<String>> {
    let messages = timeout(2 * TIMEOUT, client.simple_query(sql)).await??.into_iter();
    let value = |message| if let SimpleQueryMessage::Row(row) = message { row.get(0).map(str::to_owned) } else { None };
    Ok(messages.filter_map(value).collect())
}

fn numbers(list: &str) -> Result<Vec<i32>> {
    Ok(list.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
}

/// Returns its transactions on lists.
async fn client(shared: &Shared, number: u64, seed: u64) -> Result<Vec<Transaction>> {
    let (mut random, mut history) = (StdRng::seed_from_u64(seed * CLIENTS + number), Vec::new());
    while !shared.is_over.load(Relaxed) {
        let Ok(client) = connect(&shared.addresses[number as usize % 2]).await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        while !shared.is_over.load(Relaxed) {
            let has_committed = if random.random_ratio(1, 3) {
                transfer(&client, &mut random).await?
            } else {
                history.push(use_lists(&client, shared, &mut random).await);
                history.last().is_some_and(|last| last.outcome == Outcome::Committed)
            };
            shared.commits.fetch_add(has_committed.into(), Relaxed);
            if !has_committed && values(&client, "ROLLBACK").await.is_err() {
                break;
            }
        }
    }
    Ok(history)
}

/// Returns whether it has committed. Only a wrong sum is an error.
async fn transfer(client: &Client, random: &mut StdRng) -> Result<bool> {
    let [source, target] = [(); 2].map(|()| random.random_range(0..ACCOUNTS));
    let script = format!(
        "BEGIN; UPDATE accounts SET balance = balance - 1 WHERE id = {source}; SAVEPOINT s;
         DELETE FROM accounts WHERE id = {source}; ROLLBACK TO s;
         UPDATE accounts SET balance = balance + 1 WHERE id = {target}; COMMIT;
         SELECT {SUM} FROM accounts"
    );
    let Ok(found) = values(client, &script).await else { return Ok(false) };
    ensure!(found == [format!("0 {ACCOUNTS}")], "the sum and the number of the accounts are {found:?}");
    Ok(true)
}

async fn use_lists(client: &Client, shared: &Shared, random: &mut StdRng) -> Transaction {
    let mut steps = Vec::new();
    let ready = async {
        values(client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        for _ in 0..random.random_range(2..=4) {
            let list = random.random_range(0..LISTS);
            if random.random() {
                let number = shared.next_number.fetch_add(1, Relaxed);
                steps.push(Step::Append { list, number });
                values(client, &format!("UPDATE lists SET numbers = numbers || ' {number}' WHERE id = {list}")).await?;
            } else {
                let found = values(client, &format!("SELECT numbers FROM lists WHERE id = {list}")).await?;
                steps.push(Step::Read { list, numbers: numbers(&found.concat())? });
            }
        }
        anyhow::Ok(())
    };
    let outcome = match ready.await {
        Err(_) => Outcome::Aborted,
        Ok(()) => match values(client, "COMMIT").await {
            Ok(_) => Outcome::Committed,
            Err(error) => match error.downcast_ref().and_then(tokio_postgres::Error::code) {
                Some(code) if code.code() == "40001" => Outcome::Aborted,
                _ => Outcome::Unknown,
            },
        },
    };
    Transaction { steps, outcome }
}

async fn check(client: &Client, history: &[Transaction], start: &str) -> Result<()> {
    let is_idle = async || values(client, "SELECT id FROM raftduck.transactions").await.ok().filter(Vec::is_empty);
    wait::until("no transaction is left open", TIMEOUT, is_idle).await?;
    let lists = values(client, "SELECT numbers FROM lists ORDER BY id").await?;
    let last = (0..).zip(&lists).map(|(id, list)| Ok((id, numbers(list)?))).collect::<Result<_>>()?;
    let found = anomalies::find(history, &last);
    ensure!(found.is_empty(), "{}", found.join("\n"));

    let count = |outcome| history.iter().filter(|transaction| transaction.outcome == outcome).count();
    let [committed, aborted, unknown] = [Outcome::Committed, Outcome::Aborted, Outcome::Unknown].map(count);
    println!("lists: {committed} transactions committed, {aborted} aborted, {unknown} unknown; no anomaly");

    let changes = format!("FROM changes('accounts', after => '{start}') GROUP BY _position");
    let positions = values(client, &format!("SELECT _position {changes} ORDER BY _position")).await?;
    let change = "sum(CASE _change_type WHEN 'insert' THEN balance ELSE -balance END)";
    let uneven = values(client, &format!("SELECT _position {changes} HAVING {change} <> 0")).await?;
    ensure!(!positions.is_empty() && uneven.is_empty(), "the sum changes at {uneven:?} of {positions:?}");
    for position in positions.iter().step_by(positions.len().div_ceil(20)) {
        let sum = values(client, &format!("SELECT {SUM} FROM accounts AT (VERSION => '{position}')")).await?;
        ensure!(sum == [format!("0 {ACCOUNTS}")], "at {position}, the sum and the number of the accounts are {sum:?}");
    }
    println!("accounts: the sum holds in {} commits", positions.len());
    Ok(())
}
