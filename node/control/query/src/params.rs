//! The values of a statement's parameters.

use raftduck_request::problem::Problem;
use raftduck_sql::Param;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::StatementError;

#[derive(Clone, Debug, Default)]
pub struct Params {
    pub values: raftduck_sql::Params,
    /// The values as they were sent, for the digest of a statement.
    pub text: String,
}

impl Params {
    /// The values of `$1`, `$2`, …
    pub fn typed(values: Vec<Param>) -> Self {
        let text = values.iter().map(|value| json!([value.text, value.kind]).to_string()).collect();
        Self { values: raftduck_sql::Params::typed(values), text }
    }

    /// Drops the values that the statement does not use.
    pub fn only(self, used: &[String]) -> Self {
        Self { values: self.values.only(used), ..self }
    }

    /// A list or an object. Numbers keep their digits.
    pub fn from_json(json: &RawValue) -> Result<Self, Problem> {
        Ok(Self {
            values: raftduck_sql::Params::parse(json).map_err(StatementError::from)?,
            text: json.get().to_owned(),
        })
    }

    /// A list, an object or null.
    pub fn from_value(value: &Value) -> Result<Self, Problem> {
        if value.is_null() {
            return Ok(Self::default());
        }
        Self::from_json(&to_raw_value(value).map_err(|error| Problem::internal(&error))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a job that one release began would be refused by the next.
    #[test]
    fn the_parameters_of_a_job_are_digested_as_compact_json() {
        for (value, text) in [(json!(null), ""), (json!([1.5, "a"]), r#"[1.5,"a"]"#), (json!({"a": 1}), r#"{"a":1}"#)] {
            assert_eq!(Params::from_value(&value).unwrap().text, text);
        }
    }
}
