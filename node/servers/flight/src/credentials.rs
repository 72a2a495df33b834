//! The headers by which a call names its token and its session.
//!
//! Clients send back different things: ADBC the newest `authorization` header of any response, JDBC its cookies, and
//! all of them the `authorization` header of a handshake with a password. So a session's id is offered in both.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use hyper::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderValue, SET_COOKIE};
use raftduck_wire::http::PASSWORD_TOKEN;
use uuid::Uuid;

/// The name that Flight SQL's specification suggests.
const COOKIE_NAME: &str = "arrow_flight_session_id";
/// Begins a bearer token of the form `raftduck-session-ID.TOKEN`.
const SESSION_PREFIX: &str = "raftduck-session-";

#[derive(Default)]
pub(crate) struct Credentials {
    /// A bearer token, or the password of basic authentication.
    pub token: Option<Vec<u8>>,
    pub user: Option<String>,
    pub session: Option<Uuid>,
}

impl Credentials {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let texts = |name| headers.get_all(name).into_iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
        // ADBC sends two headers if its user has set one for each call.
        let mut all = texts(AUTHORIZATION).filter_map(authorization);
        let Self { token, user, session } = all.next().unwrap_or_default();
        let session = session.or_else(|| all.find_map(|other| other.session)).or_else(|| {
            let mut cookies = texts(COOKIE).flat_map(|text| text.split(';')).filter_map(|pair| pair.split_once('='));
            cookies.find(|(name, _)| name.trim() == COOKIE_NAME)?.1.trim().trim_matches('"').parse().ok()
        });
        Self { token, user, session }
    }

    /// Adds to a response what the client has to send back to be in this session.
    pub(crate) fn offer(self, headers: &mut HeaderMap) {
        let session = self.session.map(|id| id.simple());
        let prefix = session.map(|id| format!("{SESSION_PREFIX}{id}.")).unwrap_or_default();
        let mut token = self.token.unwrap_or_default();
        if let Some(user) = self.user {
            token =
                format!("{PASSWORD_TOKEN}{}", BASE64_STANDARD.encode([user.as_bytes(), b":", &token].concat())).into();
        }
        let bearer = [format!("Bearer {prefix}").into_bytes(), token].concat();
        if let Ok(value) = HeaderValue::try_from(bearer) {
            headers.insert(AUTHORIZATION, value);
        }
        if let Some(Ok(value)) = session.map(|id| HeaderValue::try_from(format!("{COOKIE_NAME}={id}"))) {
            headers.insert(SET_COOKIE, value);
        }
    }
}

fn authorization(header: &str) -> Option<Credentials> {
    let (scheme, value) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") {
        // Go's client leaves the padding out.
        let pair = BASE64_STANDARD_NO_PAD.decode(value.trim_end_matches('=')).ok()?;
        let mut parts = pair.splitn(2, |&byte| byte == b':').map(<[u8]>::to_vec);
        let user = parts.next().and_then(|name| String::from_utf8(name).ok());
        return Some(Credentials { token: parts.next(), user, session: None });
    }
    let value = scheme.eq_ignore_ascii_case("bearer").then(|| value.trim())?;
    let parts = value.strip_prefix(SESSION_PREFIX).and_then(|rest| rest.split_once('.'));
    Some(match parts.and_then(|(id, token)| Some((id.parse::<Uuid>().ok()?, token))) {
        Some((id, token)) => Credentials { token: Some(token.into()), user: None, session: Some(id) },
        None => Credentials { token: Some(value.into()), user: None, session: None },
    })
}
