//! The tokens that a cluster makes. They are random, so a plain hash protects them.

use base64::prelude::{BASE64_STANDARD, Engine};
use raftduck_model::access::{ApiToken, Role, Secret};
use rand::distr::{Alphanumeric, SampleString};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::scram::{Salt, Verifier};

/// Scanners for leaked secrets can look for it.
const PREFIX: &str = "rdk_";
/// 238 bits.
const RANDOM_CHARS: usize = 40;

/// A new token of the role, and what is stored of it.
pub fn generate(role: &Role, created: i64, expires: Option<i64>) -> (Secret, ApiToken) {
    let token = format!("{PREFIX}{:016x}_{}", role.id, Alphanumeric.sample_string(&mut rand::rng(), RANDOM_CHARS));
    let verifier = Verifier::new(&token, &Salt::of(role).unwrap_or_else(Salt::random)).stored();
    let stored = ApiToken { digest: digest(&token), verifier, created, expires };
    (Secret(token), stored)
}

/// The id of the role whose token this claims to be.
pub fn role_id(token: &str) -> Option<u64> {
    u64::from_str_radix(token.strip_prefix(PREFIX)?.split_once('_')?.0, 16).ok()
}

pub fn find<'a>(role: &'a Role, token: &str) -> Option<(&'a String, &'a ApiToken)> {
    let sent = digest(token);
    role.tokens.iter().find(|(_, stored)| stored.digest.0.as_bytes().ct_eq(sent.0.as_bytes()).into())
}

fn digest(token: &str) -> Secret {
    Secret(BASE64_STANDARD.encode(Sha256::digest(token)))
}
