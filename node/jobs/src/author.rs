//! Who added a job or a schedule.

use serde::{Deserialize, Serialize};

/// The token that added a job or a schedule, as it was then. Gateways name it beside a call, where no client can.
/// Stores of earlier releases ignore it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// The only part that clients see.
    pub name: String,
    /// The token's digest. `None` in a cluster without tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    #[serde(default)]
    pub is_admin: bool,
    /// Set if it is a role of the catalog, whose rights of the moment count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<AuthorRole>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorRole {
    pub id: u64,
    /// Whether it could log in.
    pub is_user: bool,
}
