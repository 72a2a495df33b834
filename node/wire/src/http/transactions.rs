//! Transactions that last for several requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BeginRequest {
    /// Statements that run first in the transaction, such as a DELETE or a CREATE TABLE.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
    /// If the commit is to have an `Idempotency-Key`, the text that this will have in braces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_tag: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OpenedTransaction {
    pub id: String,
    /// The commit did nothing, since another transaction has committed under its key. This one is still open.
    pub duplicate: bool,
}
