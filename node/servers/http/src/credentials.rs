//! Finds the token in a request's headers.

use std::net::SocketAddr;

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as STANDARD;
use raftduck_control::Attempt;
use raftduck_control::caller::Peer;

/// Who says that they send the request, and from where.
pub(crate) fn attempt(request: &Request) -> Attempt {
    let (headers, address) = (request.headers(), request.extensions().get::<Option<SocketAddr>>());
    let forwarded_for = headers.get_all("x-forwarded-for").iter().next_back().map(|value| value.as_bytes());
    let user = authorization(headers).and_then(basic).and_then(|(name, _)| String::from_utf8(name?).ok());
    let agent = headers.get(header::USER_AGENT).map(|value| value.as_bytes());
    Attempt { protocol: "http", peer: Peer::new(address.copied().flatten(), forwarded_for).with_agent(agent), user }
}

pub fn token(headers: &HeaderMap) -> Option<Vec<u8>> {
    authorization(headers).and_then(|value| bearer(value).map(<[u8]>::to_vec).or_else(|| Some(basic(value)?.1)))
}

/// Whether a browser may have sent the credentials by itself, at the request of any web page: browsers remember
/// passwords, but not bearer tokens.
pub(crate) fn has_ambient_credentials(headers: &HeaderMap) -> bool {
    authorization(headers).is_some_and(|value| of_scheme(value, b"basic ").is_some())
}

fn authorization(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(header::AUTHORIZATION).map(|value| value.as_bytes())
}

/// The clients of InfluxDB call this scheme `Token`.
fn bearer(value: &[u8]) -> Option<&[u8]> {
    of_scheme(value, b"bearer ").or_else(|| of_scheme(value, b"token ")).filter(|token| !token.is_empty())
}

/// The name and the password (RFC 7617). Without a password, the name is taken for a token.
fn basic(value: &[u8]) -> Option<(Option<Vec<u8>>, Vec<u8>)> {
    let sent = STANDARD.decode(of_scheme(value, b"basic ")?).ok()?;
    let colon = sent.iter().position(|byte| *byte == b':')?;
    let (name, password) = (sent.get(..colon)?, sent.get(colon + 1..)?);
    let (name, token) = if password.is_empty() { (None, name) } else { (Some(name.to_vec()), password) };
    (!token.is_empty()).then(|| (name, token.to_vec()))
}

/// The value after the scheme's name, which is case-insensitive (RFC 9110, 11.1).
fn of_scheme<'a>(value: &'a [u8], scheme: &[u8]) -> Option<&'a [u8]> {
    let (found, rest) = value.split_at_checked(scheme.len())?;
    found.eq_ignore_ascii_case(scheme).then(|| rest.trim_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_sent_as_a_bearer_token_or_as_a_password() {
        for (sent, expected) in [
            ("bearer beta", Some("beta")),
            ("BEARER  gamma ", Some("gamma")),
            ("Token delta", Some("delta")),
            ("Bearer", None),
            ("Bearer ", None),
            ("Basic alpha", None),
            // `user:beta`, `alpha:` and `:`.
            ("Basic dXNlcjpiZXRh", Some("beta")),
            ("basic YWxwaGE6", Some("alpha")),
            ("Basic Og==", None),
        ] {
            let headers = HeaderMap::from_iter([(header::AUTHORIZATION, sent.parse().unwrap())]);
            assert_eq!(token(&headers).as_deref(), expected.map(str::as_bytes), "{sent}");
        }
    }
}
