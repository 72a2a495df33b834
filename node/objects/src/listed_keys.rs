//! Carries the keys of a listing through `object_store` unchanged.
//!
//! A key may be any text, but `object_store` fails a whole listing because of one with an empty part, `.`, `..` or a
//! control character, and removes a `/` at either end. So keys are escaped in the response, before it is parsed.

use object_store::path::Path;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Begins an escaped key. It is a character for private use.
const MARK: char = '\u{E000}';
/// The elements with keys: S3 and GCS have the first two, and Azure the last.
const TAGS: [&str; 3] = ["Key>", "Prefix>", "Name>"];

/// Escapes all keys in the XML of a listing.
pub(crate) fn escape_all(xml: &str) -> String {
    let mut escaped = String::with_capacity(xml.len());
    for piece in xml.split_inclusive('<') {
        match TAGS.iter().find_map(|tag| Some((tag, piece.strip_prefix(tag)?.strip_suffix('<')?))) {
            Some((tag, text)) if !text.is_empty() => {
                escaped += &format!("{tag}{MARK}{}<", utf8_percent_encode(&resolve_references(text), NON_ALPHANUMERIC));
            }
            _ => escaped += piece,
        }
    }
    escaped
}

/// The key that the server has listed.
pub(crate) fn unescape(path: &Path) -> String {
    let text: &str = path.as_ref();
    text.strip_prefix(MARK).map_or(text.into(), |key| percent_decode_str(key).decode_utf8_lossy()).into_owned()
}

fn resolve_references(xml: &str) -> String {
    let mut pieces = xml.split('&');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let resolved = piece.split_once(';').and_then(|(name, rest)| Some((referenced(name)?, rest)));
        let (first, rest) = resolved.unwrap_or(('&', piece));
        text.push(first);
        text += rest;
    }
    text
}

fn referenced(name: &str) -> Option<char> {
    match name {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => char::from_u32(match name.strip_prefix("#x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok()?,
            None => name.strip_prefix('#')?.parse().ok()?,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::element;

    #[test]
    fn any_key_of_any_cloud_survives() {
        for (xml, key) in [
            ("/a//./../b/", "/a//./../b/"),
            (" &#0;&#x1F;\t&lt;&amp;amp;&#34; ", " \0\x1f\t<&amp;\" "),
            ("\u{E000}%2F&;é", "\u{E000}%2F&;é"),
        ] {
            for tag in ["Key", "Prefix", "Name"] {
                let listing = escape_all(&format!("<A><{tag}>{xml}</{tag}><NextMarker>{xml}</NextMarker></A>"));
                assert_eq!(unescape(&Path::parse(element(&listing, tag).unwrap()).unwrap()), key);
                assert_eq!(element(&listing, "NextMarker"), Some(xml));
            }
        }
    }
}
