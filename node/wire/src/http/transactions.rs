//! Transactions that last for several requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BeginRequest {
    /// Statements that run first in the transaction, such as a DELETE or a CREATE TABLE.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OpenedTransaction {
    pub id: String,
    /// Another transaction has committed under the `Idempotency-Key`. This one is open, and can only commit without it.
    pub duplicate: bool,
}
