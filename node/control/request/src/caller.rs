//! Who sends a request, what their token allows, and how much of the gateway they may use.

use raftduck_model::hash::body_digest;
use raftduck_wire::http::LOCAL_TOKEN;

pub mod answer_memory;
mod auth;
mod body_memory;
mod limits;
pub mod reserved_keys;

pub use answer_memory::AnswerMemory;
pub use auth::{Acting, Auth, Bearer, Credential, Login, Peer, Role, Target, TokenLimits};
pub use body_memory::{Bodies, Reservation, STEP_BYTES, ZSTD_WINDOW_LOG};
pub use limits::CallerLimits;

/// The sender of a request. Limits and fair queues apply to each caller.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Caller {
    /// No tokens are configured, so callers cannot be distinguished.
    Anonymous,
    /// The bearer of the token with this digest, or the user with this id.
    Token(u64),
    /// The gateway itself, which runs queued statements.
    Jobs,
    /// The gateway itself, which keeps up materialized views and the audit log.
    Views,
    /// The gateway itself, which runs sources.
    Sources,
}

/// The schema with the definitions and positions of sources.
pub const SOURCES_SCHEMA: &str = "raftduck_sources";

impl Caller {
    /// Whether any program or web page could send requests as this caller: it needs no token, or the well-known local
    /// one.
    pub fn is_public(self) -> bool {
        match self {
            Self::Anonymous => true,
            Self::Token(digest) => digest == body_digest(LOCAL_TOKEN.as_bytes()).0,
            Self::Jobs | Self::Views | Self::Sources => false,
        }
    }

    /// A number by which queues distinguish callers, here and in stores. None if they cannot be distinguished.
    pub fn number(self) -> Option<u64> {
        match self {
            Self::Anonymous => None,
            Self::Token(digest) => Some(digest),
            Self::Jobs => Some(1),
            Self::Views => Some(2),
            Self::Sources => Some(3),
        }
    }
}
