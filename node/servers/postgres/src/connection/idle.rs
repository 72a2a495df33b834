//! How long a client may send nothing.

use std::time::Duration;

use raftduck_control::Session;
use tokio::time::sleep;

use crate::error::{Error, sqlstate};

pub(super) struct IdleLimit {
    most: Duration,
    /// The setting by which a session shortens it, in milliseconds.
    setting: &'static str,
    sqlstate: &'static str,
}

impl IdleLimit {
    /// Pools replace their connections sooner.
    pub(super) const SESSION: Self = Self {
        most: Duration::from_secs(8 * 60 * 60),
        setting: "idle_session_timeout",
        sqlstate: sqlstate::IDLE_SESSION_TIMEOUT,
    };
    /// In a transaction or a COPY, which hold memory.
    pub(super) const TRANSACTION: Self = Self {
        most: Duration::from_secs(60 * 60),
        setting: "idle_in_transaction_session_timeout",
        sqlstate: sqlstate::IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
    };

    /// Waits for this long, and returns the error that ends the connection.
    pub(super) async fn exceeded(self, session: &Session) -> Error {
        let millis = session.setting(self.setting).and_then(|millis| millis.parse().ok()).filter(|millis| *millis > 0);
        let time = millis.map_or(self.most, |millis| self.most.min(Duration::from_millis(millis)));
        sleep(time).await;
        Error::new(self.sqlstate, format!("the connection was idle for {time:?} ({})", self.setting)).fatal()
    }
}
