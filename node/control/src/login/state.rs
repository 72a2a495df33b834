//! What a gateway remembers between logins.

use std::collections::HashMap;
use std::hash::RandomState;
use std::sync::OnceLock;

use parking_lot::Mutex;
use raftduck_auth::oidc::Issuer;
use raftduck_auth::scram::{Salt, Verifier};
use raftduck_auth::throttle::Throttle;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Logins {
    pub(super) issuer: OnceLock<Issuer>,
    pub(super) throttle: Throttle,
    pub(super) passwords: Passwords,
    /// When each was recorded, by its hash.
    pub(super) recorded: Mutex<HashMap<u64, Instant>>,
    pub(super) hasher: RandomState,
}

/// Keys take milliseconds to derive.
pub(super) struct Passwords {
    /// A name does not say which token of the file a client has. So these share one salt, and all are tried.
    pub(super) salt: Salt,
    pub(super) of_tokens: Mutex<HashMap<String, Verifier>>,
    pub(super) pepper: [u8; 32],
    /// For the id of a role, a hash of its verifier with the password that has fitted it.
    pub(super) accepted: Mutex<HashMap<u64, [u8; 32]>>,
}

impl Default for Passwords {
    fn default() -> Self {
        Self { salt: Salt::random(), of_tokens: Mutex::default(), pepper: rand::random(), accepted: Mutex::default() }
    }
}
