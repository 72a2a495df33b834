//! Removes the fields that a column's STRUCTs lack, for the option `ignore_unknown`.

use std::collections::BTreeMap;

use raftduck_model::ColumnType;
use serde_json::value::{RawValue, to_raw_value};

/// Leaves a value of another shape than its type as it is, for the reader to judge.
pub(super) fn prune(value: &mut Box<RawValue>, kind: &ColumnType) {
    if let Some(pruned) = pruned(value, kind) {
        *value = pruned;
    }
}

fn pruned(value: &RawValue, kind: &ColumnType) -> Option<Box<RawValue>> {
    match kind {
        ColumnType::Struct(fields) => {
            let mut object: BTreeMap<String, Box<RawValue>> = serde_json::from_str(value.get()).ok()?;
            object.retain(|name, value| {
                let field = fields.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
                field.inspect(|(_, kind)| prune(value, kind)).is_some()
            });
            to_raw_value(&object).ok()
        }
        ColumnType::List(item) | ColumnType::Array(item, _) if value.get().contains('{') => {
            let mut items: Vec<Box<RawValue>> = serde_json::from_str(value.get()).ok()?;
            items.iter_mut().for_each(|value| prune(value, item));
            to_raw_value(&items).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_that_a_struct_lacks_are_removed() {
        let fields = vec![("a".to_owned(), ColumnType::Double), ("j".to_owned(), ColumnType::Json)];
        let kind = ColumnType::List(Box::new(ColumnType::Struct(fields)));
        for (sent, kept) in [
            (r#"[{"A":1.10,"b":2},null,{"j":{"b":2}}]"#, r#"[{"A":1.10},null,{"j":{"b":2}}]"#),
            (r#"{"b":2}"#, r#"{"b":2}"#),
        ] {
            let mut value = RawValue::from_string(sent.to_owned()).unwrap();
            prune(&mut value, &kind);
            assert_eq!(value.get(), kept);
        }
    }
}
