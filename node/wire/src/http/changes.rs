//! The stream of a table's changes, in NDJSON.

use serde::{Deserialize, Serialize};

use super::Problem;

/// The query string.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChangesRequest {
    /// A position, or [`Self::NOW`]. Without one, all rows come first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    #[serde(default)]
    pub follow: bool,
}

impl ChangesRequest {
    pub const NOW: &str = "now";
}

/// A line that is no change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "_change_type", rename_all = "snake_case")]
pub enum FeedMessage {
    /// The changes so far are whole transactions, and all that have committed up to the position.
    Checkpoint {
        #[serde(rename = "_position")]
        position: String,
    },
    /// The last line. The changes since the last checkpoint may be a part of a transaction.
    Error { error: Box<Problem> },
}

impl FeedMessage {
    /// How such a line begins. A change begins with a column of its table, which has another name.
    pub const START: &[u8] = br#"{"_change_type":"#;

    pub fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).unwrap_or_default();
        line.push(b'\n');
        line
    }
}
