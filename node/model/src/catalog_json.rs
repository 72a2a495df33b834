//! The JSON of the catalog's types, as processes send and store it.
//!
//! serde's code is generic, and would be compiled again in each crate that calls it. These functions are compiled here.

use crate::meta::{Meta, MetaCommand, MetaError, MetaReply};
use crate::table::Table;

macro_rules! json {
    ($($kind:ty),*) => {$(
        impl $kind {
            pub fn to_json(&self) -> serde_json::Result<String> {
                serde_json::to_string(self)
            }

            pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
                serde_json::from_slice(json)
            }
        }
    )*};
}

json!(Meta, MetaCommand, MetaError, MetaReply, Table);
