//! Tokens as SCRAM passwords.
//!
//! The user name does not say which token a client has. So all tokens share one salt, and the client's proof is checked
//! against each of them.

use std::collections::HashMap;

use parking_lot::Mutex;
use raftduck_control::{Bearer, Gateway};
use raftduck_postgres_codec::scram::{Proof, Verifier};

use crate::error::{Error, Result, sqlstate};

/// The keys of the tokens, which take milliseconds each to derive.
pub(crate) struct Verifiers {
    pub salt: [u8; 16],
    by_token: Mutex<HashMap<String, Verifier>>,
}

impl Verifiers {
    pub(crate) fn new() -> Self {
        Self { salt: rand::random(), by_token: Mutex::default() }
    }

    /// Finds the client's token. Returns its bearer, and the server's final message. Blocks.
    pub(crate) fn authenticate(&self, gateway: &Gateway, proof: &Proof) -> Result<(Bearer, String)> {
        let mut current = self.by_token.lock();
        // Tokens that were removed are left behind.
        let mut earlier = std::mem::take(&mut *current);
        let mut reply = None;
        let bearer = gateway.authenticate_with(|token| {
            let known = || earlier.remove(token).unwrap_or_else(|| Verifier::new(token, &self.salt));
            let Some(signed) = current.entry(token.to_owned()).or_insert_with(known).verify(proof) else {
                return false;
            };
            reply = Some(signed);
            true
        });
        bearer.ok().zip(reply).ok_or_else(|| {
            Error::new(sqlstate::INVALID_PASSWORD, "password authentication failed: the password is not a known token")
        })
    }
}
