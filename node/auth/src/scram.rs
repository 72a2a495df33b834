//! SCRAM-SHA-256 (RFC 5802 and 7677), on the server's side.

use std::num::NonZeroU32;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use raftduck_model::access::{Role, Secret};
use ring::pbkdf2;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// Begins a stored verifier, as in PostgreSQL.
const PREFIX: &str = "SCRAM-SHA-256$";
/// A client may choose the number, and each login by HTTP then takes that many.
const MAX_ITERATIONS: u32 = 100_000;
/// PostgreSQL's default.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

pub fn random_nonce() -> String {
    BASE64_STANDARD.encode(rand::random::<[u8; 18]>())
}

#[derive(Clone, PartialEq, Eq)]
pub struct Salt {
    bytes: Vec<u8>,
    iterations: NonZeroU32,
}

impl Salt {
    pub fn random() -> Self {
        Self { bytes: rand::random::<[u8; 16]>().into(), iterations: ITERATIONS }
    }

    /// A login names one salt, so a role's password and tokens share theirs.
    pub fn of(role: &Role) -> Option<Self> {
        let newest = || role.tokens.values().max_by_key(|token| token.created).map(|token| &token.verifier);
        Some(Verifier::parse(role.password.as_ref().or_else(newest)?)?.salt)
    }

    pub fn is_usual(&self) -> bool {
        self.iterations == ITERATIONS
    }
}

/// What the server needs to know of a password.
#[derive(Clone)]
pub struct Verifier {
    pub salt: Salt,
    stored_key: [u8; 32],
    server_key: [u8; 32],
}

impl Verifier {
    pub fn new(password: &str, salt: &Salt) -> Self {
        // Like PostgreSQL and its clients, take a password that cannot be normalised as it is.
        let password = stringprep::saslprep(password).unwrap_or(password.into());
        let mut salted = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, salt.iterations, &salt.bytes, password.as_bytes(), &mut salted);
        Self {
            salt: salt.clone(),
            stored_key: Sha256::digest(sign(&salted, "Client Key")).into(),
            server_key: sign(&salted, "Server Key"),
        }
    }

    /// Whether a client has sent this in place of a password, as psql's `\password` does.
    pub fn is_meant(text: &Secret) -> bool {
        text.0.starts_with(PREFIX)
    }

    pub fn parse(stored: &Secret) -> Option<Self> {
        let [iterations, salt, stored_key, server_key] =
            Vec::from_iter(stored.0.strip_prefix(PREFIX)?.split([':', '$']))[..]
        else {
            return None;
        };
        let decode = |text| BASE64_STANDARD.decode(text).ok().filter(|bytes| (1..=64).contains(&bytes.len()));
        let iterations = iterations.parse().ok().filter(|count: &NonZeroU32| count.get() <= MAX_ITERATIONS)?;
        Some(Self {
            salt: Salt { bytes: decode(salt)?, iterations },
            stored_key: decode(stored_key)?.try_into().ok()?,
            server_key: decode(server_key)?.try_into().ok()?,
        })
    }

    pub fn stored(&self) -> Secret {
        let [salt, stored, server] =
            [&self.salt.bytes[..], &self.stored_key, &self.server_key].map(|it| BASE64_STANDARD.encode(it));
        Secret(format!("{PREFIX}{}:{salt}${stored}:{server}", self.salt.iterations))
    }

    /// Takes milliseconds.
    pub fn accepts(&self, password: &str) -> bool {
        Self::new(password, &self.salt).stored_key.ct_eq(&self.stored_key).into()
    }

    /// The server's final message, if the proof is right.
    pub fn verify(&self, proof: &Proof) -> Option<String> {
        let signature = sign(&self.stored_key, &proof.transcript);
        let client_key: Vec<u8> = proof.bytes.iter().zip(signature).map(|(left, right)| left ^ right).collect();
        let is_right: bool = Sha256::digest(client_key).ct_eq(&self.stored_key).into();
        is_right.then(|| format!("v={}", BASE64_STANDARD.encode(sign(&self.server_key, &proof.transcript))))
    }
}

/// An exchange after the client's first message.
pub struct Challenge {
    /// The server's first message.
    pub message: String,
    salt: Salt,
    client_first_bare: String,
    /// The client's final message without its proof.
    expected: String,
}

pub struct Proof {
    pub salt: Salt,
    transcript: String,
    bytes: [u8; 32],
}

impl Challenge {
    /// Here and below, none if the message is malformed.
    pub fn new(client_first: &str, server_nonce: &str, salt: &Salt) -> Option<Self> {
        // Channel binding is not offered, so a client may say that it supports it, but not use it.
        let Some((header @ ("n,," | "y,,"), bare)) = client_first.split_at_checked(3) else { return None };
        let client_nonce = bare.strip_prefix("n=").and_then(|rest| rest.split(',').nth(1)?.strip_prefix("r="));
        let nonce = format!("{}{server_nonce}", client_nonce?);
        Some(Self {
            salt: salt.clone(),
            message: format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(&salt.bytes), salt.iterations),
            client_first_bare: bare.to_owned(),
            expected: format!("c={},r={nonce}", BASE64_STANDARD.encode(header)),
        })
    }

    pub fn proof(self, client_final: &str) -> Option<Proof> {
        let proof = client_final.strip_prefix(&self.expected).and_then(|rest| rest.strip_prefix(",p="));
        let bytes = proof.and_then(|proof| BASE64_STANDARD.decode(proof).ok()?.try_into().ok())?;
        Some(Proof {
            salt: self.salt,
            transcript: [self.client_first_bare, self.message, self.expected].join(","),
            bytes,
        })
    }
}

/// HMAC-SHA-256 (RFC 2104). All keys here are digests, and so shorter than a block.
fn sign(key: &[u8], text: &str) -> [u8; 32] {
    let padded = |pad: u8| -> [u8; 64] { std::array::from_fn(|index| key.get(index).unwrap_or(&0) ^ pad) };
    let inner = Sha256::new_with_prefix(padded(0x36)).chain_update(text).finalize();
    Sha256::new_with_prefix(padded(0x5c)).chain_update(inner).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exchange_of_rfc_7677_needs_its_password_and_its_nonce() {
        let (salt, nonce) =
            (BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap(), "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let salt = Salt { bytes: salt, iterations: ITERATIONS };
        let challenge = |nonce| Challenge::new("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", nonce, &salt).unwrap();
        let last = format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let proof = challenge(nonce).proof(&last).unwrap();
        assert_eq!(
            Verifier::new("pencil", &salt).verify(&proof).unwrap(),
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
        assert_eq!(Verifier::new("pen", &salt).verify(&proof), None);
        assert!(challenge("another").proof(&last).is_none());
        let stored = Verifier::parse(&Verifier::new("pencil", &salt).stored()).unwrap();
        assert!(stored.verify(&proof).is_some() && stored.accepts("pencil") && !stored.accepts("pen"));
    }
}
