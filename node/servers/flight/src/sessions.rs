//! The sessions that this gateway keeps between calls, because no other could continue them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt;
use parking_lot::Mutex;
use raftduck_control::{Caller, Gateway, Session};
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

/// How long a session waits for a client whose connection has closed.
const RECONNECT_TIME: Duration = Duration::from_secs(10);
/// How long it waits for the next call through a proxy, whose connections say nothing about the client.
const IDLE_TIME: Duration = Duration::from_secs(15 * 60);

pub(crate) type Settings = BTreeMap<String, String>;

/// What tells a call's client from the others with its token.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Identity {
    /// The id that it has sent back. It is valid on every connection and gateway.
    Session(Uuid),
    /// It sent none, but has the connection to itself.
    Connection(Uuid),
    /// Nothing does, so it cannot have state.
    Unknown,
}

/// The place of one session. Calls lock it in turn.
#[derive(Default)]
pub(crate) struct Slot {
    pub session: Option<Session>,
    /// What the cluster has stored for an [`Identity::Session`].
    pub stored: Stored,
    /// Whether the last call has left an implicit transaction open.
    pub is_holding: bool,
    /// The connection of the last call, unless that was a proxy's.
    pub connection: Option<Weak<Uuid>>,
    /// When the client was last known to exist.
    pub seen: Option<Instant>,
}

#[derive(Default, PartialEq)]
pub(crate) enum Stored {
    Settings(Settings),
    Pinned,
    /// A write has failed, or was cancelled.
    #[default]
    Unknown,
}

impl From<Option<Settings>> for Stored {
    fn from(settings: Option<Settings>) -> Self {
        settings.map_or(Self::Pinned, Self::Settings)
    }
}

type SharedSlot = Arc<tokio::sync::Mutex<Slot>>;

#[derive(Default)]
pub(crate) struct Sessions(Mutex<HashMap<(Caller, Identity), SharedSlot>>);

impl Sessions {
    pub(crate) async fn lock(&self, caller: Caller, identity: Identity) -> OwnedMutexGuard<Slot> {
        let slot = match identity {
            Identity::Unknown => SharedSlot::default(),
            _ => self.0.lock().entry((caller, identity)).or_default().clone(),
        };
        slot.lock_owned().await
    }

    /// Whether this client has state here, or a running call may give it some.
    pub(crate) fn is_in_use(&self, caller: Caller, identity: Identity) -> bool {
        let slots = self.0.lock();
        slots.get(&(caller, identity)).is_some_and(|slot| !slot.try_lock().is_ok_and(|slot| slot.session.is_none()))
    }

    /// Ends the sessions whose clients or tokens are gone.
    pub(crate) fn sweep(&self, gateway: &Gateway, now: Instant) {
        self.0.lock().retain(|_, slot| {
            // Otherwise a call has it, or waits for it.
            let Some(slot) = Arc::get_mut(slot).map(tokio::sync::Mutex::get_mut) else { return true };
            let Some(session) = &slot.session else { return false };
            if gateway.until_removed(Arc::unwrap_or_clone(session.bearer())).now_or_never().is_some() {
                return false;
            }
            if slot.connection.as_ref().is_some_and(|connection| connection.strong_count() > 0) {
                slot.seen = Some(now);
            }
            let patience = if slot.connection.is_some() { RECONNECT_TIME } else { IDLE_TIME };
            slot.seen.is_some_and(|seen| now.saturating_duration_since(seen) < patience)
        });
    }
}
