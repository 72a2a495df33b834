//! The client's side of SCRAM (RFC 5802). PostgreSQL's library has neither SHA-512 nor a user's name.

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::{digest, hmac, pbkdf2};

/// Kafka's own limit.
const MAX_ITERATIONS: u32 = 16_384;

pub(super) struct Scram {
    algorithms: (hmac::Algorithm, pbkdf2::Algorithm),
    nonce: String,
    greeting: String,
}

impl Scram {
    pub(super) fn new(mechanism: &str, user: &str, nonce: String) -> Self {
        let algorithms = match mechanism {
            "SCRAM-SHA-256" => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            _ => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        };
        Self { algorithms, greeting: format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C")), nonce }
    }

    pub(super) fn first_message(&self) -> String {
        format!("n,,{}", self.greeting)
    }

    /// Returns the final message, and the answer that a server gives which knows the password.
    pub(super) fn prove(&self, password: &str, challenge: &str) -> Option<(String, String)> {
        let field = |name| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let iterations = field("i=")?.parse::<u32>().ok().filter(|count| *count <= MAX_ITERATIONS)?.try_into().ok()?;
        let ((mac, derivation), salt) = (self.algorithms, BASE64_STANDARD.decode(field("s=")?).ok()?);
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, &salt, password.as_bytes(), &mut salted);

        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes()).as_ref().to_vec();
        let reply = format!("c=biws,r={nonce}");
        let (transcript, key) = (format!("{},{challenge},{reply}", self.greeting), sign(&salted, "Client Key"));
        let signature = sign(digest::digest(mac.digest_algorithm(), &key).as_ref(), &transcript);
        let proof = Vec::from_iter(key.iter().zip(signature).map(|(key, signature)| key ^ signature));
        let answer = sign(&sign(&salted, "Server Key"), &transcript);
        Some((format!("{reply},p={}", BASE64_STANDARD.encode(proof)), format!("v={}", BASE64_STANDARD.encode(answer))))
    }
}
