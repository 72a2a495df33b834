//! The text of PostgreSQL's `jsonb`: each key once, shorter keys first, and a blank after each comma and colon.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::json::json_depth;

/// Each level parses its part of the text again.
const MAX_DEPTH: usize = 64;

/// None if the text is no JSON, or is nested too deeply. Numbers keep their digits.
pub fn canonical(text: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    write(serde_json::from_str(text).ok().filter(|_| json_depth(text) <= MAX_DEPTH)?, &mut out).ok().map(|()| out)
}

fn write(value: &RawValue, out: &mut String) -> serde_json::Result<()> {
    let (text, separator) = (value.get(), |place| if place == 0 { "" } else { ", " });
    match text.as_bytes().first() {
        Some(b'{') => {
            let mut members = Vec::from_iter(serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?);
            members.sort_by_key(|(key, _)| key.len());
            out.push('{');
            for (place, (key, value)) in members.into_iter().enumerate() {
                out.extend([separator(place), &serde_json::to_string(&key)?, ": "]);
                write(value, out)?;
            }
            out.push('}');
        }
        Some(b'[') => {
            out.push('[');
            for (place, item) in serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().enumerate() {
                out.push_str(separator(place));
                write(item, out)?;
            }
            out.push(']');
        }
        Some(b'"') if text.contains('\\') => {
            out.push_str(&serde_json::to_string(&serde_json::from_str::<String>(text)?)?)
        }
        _ => out.push_str(text),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_documents_get_one_text() {
        let text = canonical(r#" {"aa":[1.50,{}],"b":1,"b":"\u00e9\n"} "#);
        assert_eq!(text.as_deref(), Some(r#"{"b": "é\n", "aa": [1.50, {}]}"#));
        assert_eq!(canonical("{1}").or(canonical(&("[".repeat(999) + &"]".repeat(999)))), None);
    }
}
