//! Clients that move amounts between accounts, whose sum therefore never changes.

use std::time::Duration;

use anyhow::{Result, ensure};
use raftduck_wire::client::Client;
use raftduck_wire::http::SqlRequest;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinSet;

const ACCOUNTS: u64 = 101;
const PAUSE: Duration = Duration::from_millis(100);

pub struct Transfers {
    stop: watch::Sender<bool>,
    clients: JoinSet<Result<u64>>,
}

impl Transfers {
    /// Starts a client for each gateway.
    pub async fn start(owner: &Client, gateways: &[Client]) -> Result<Self> {
        owner.ddl("CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT)").await?;
        let fill = SqlRequest::new(format!("INSERT INTO accounts SELECT range, 0 FROM range({ACCOUNTS})"));
        owner.insert_sql(&fill, Some("accounts")).await?;
        let (stop, stopped) = watch::channel(false);
        Ok(Self { stop, clients: gateways.iter().map(|client| transfer(client.clone(), stopped.clone())).collect() })
    }

    /// Returns the number of transfers after which the sum was found right.
    pub async fn stop(self) -> Result<u64> {
        self.stop.send_replace(true);
        self.clients.join_all().await.into_iter().sum()
    }
}

async fn transfer(client: Client, stopped: watch::Receiver<bool>) -> Result<u64> {
    let (total, mut checked) = (SqlRequest::new("SELECT count(*)::INT, sum(balance)::INT FROM accounts"), 0);
    for turn in (0..).take_while(|_| !*stopped.borrow()) {
        let (from, to) = (turn % ACCOUNTS, (turn + 1 + turn % 50) % ACCOUNTS);
        let sql = format!(
            "UPDATE accounts SET balance = balance + if(id = {to}, {turn}, -{turn}) WHERE id IN ({from}, {to})"
        );
        if let Ok(changed) = client.insert_sql(&SqlRequest::new(sql), None).await
            && let Ok(found) = client.query(&total).await
        {
            ensure!(changed.rows == 2, "a transfer has changed {} accounts", changed.rows);
            ensure!(json!(found.rows) == json!([[ACCOUNTS, 0]]), "the accounts and their sum are {:?}", found.rows);
            checked += 1;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(checked)
}
