//! The sender of one call, and what the calls of all connections share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftduck_control::{Bearer, DatabaseName, Gateway, Session};
use raftduck_formats::MemoryReserver;
use tokio::time::sleep;
use tonic::Status;
use uuid::Uuid;

use crate::sessions::{Identity, Sessions};
use crate::status;
use crate::tickets::Tickets;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Server {
    pub gateway: Gateway,
    pub sessions: Sessions,
    pub tickets: Tickets,
}

impl Server {
    /// Removes what clients have left behind. It never returns.
    pub(crate) async fn sweep(&self) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.sessions.sweep(&self.gateway, Instant::now());
            self.tickets.sweep(Instant::now());
        }
    }
}

pub(crate) struct Client {
    pub server: Arc<Server>,
    pub bearer: Bearer,
    pub identity: Identity,
    /// The id of its connection, which lives as long as that. `None` behind a proxy.
    pub connection: Option<Arc<Uuid>>,
}

impl Client {
    /// A session without state.
    pub(crate) fn new_session(&self) -> Result<Session, Status> {
        self.server.gateway.session(self.bearer.clone(), "flight", DatabaseName::Own).map_err(status::of)
    }

    /// A budget for the call's buffers.
    pub(crate) fn reserve(&self) -> Result<MemoryReserver, Status> {
        let room = self.server.gateway.bodies.growing(self.bearer.caller, 0).map_err(status::of)?;
        Ok(self.bearer.bounds.within(room))
    }
}
