//! A request's name, and the partition that the name chooses.

use std::borrow::Cow;

use raftduck_wire::moment::moment;
use uuid::Uuid;

use super::fingerprint::{Fingerprint, GENERATED_PREFIX};

/// The first digits of the UUID are a timestamp, so they are the same for requests of one moment.
const MOMENT_DIGITS: usize = 8;

/// The request's name. It is the same for each repetition, and known before the rows are split: the client's key, or
/// the beginning of the key that will be generated.
pub(super) fn name(key: Option<&str>) -> Cow<'_, str> {
    let Some(key) = key else {
        let id = Uuid::new_v4();
        let (_, b, c, rest) = id.as_fields();
        return format!("{GENERATED_PREFIX}{}", Uuid::from_fields(moment(), b, c, rest).simple()).into();
    };
    match key.rsplit_once('-') {
        Some((name, _)) if Fingerprint::of_key(key).is_some() => name.into(),
        _ => key.into(),
    }
}

/// The part of a name whose hash chooses the home partition. If it is equal, small requests of the same moment share
/// log entries. In a client's key, it is the text in the first braces, as in Redis Cluster, or else the whole key.
pub(super) fn home(name: &str) -> &str {
    let made = name.strip_prefix(GENERATED_PREFIX).filter(|id| Uuid::try_parse(id).is_ok());
    let moment = made.and_then(|id| id.get(..MOMENT_DIGITS));
    let braces = || name.split_once('{')?.1.split_once('}').map(|(tag, _)| tag).filter(|tag| !tag.is_empty());
    moment.or_else(braces).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use raftduck_model::BodyDigest;
    use raftduck_model::SchemaVersion;

    use super::*;

    #[test]
    fn a_key_that_was_made_has_the_home_that_its_request_had() {
        let called = name(None);
        assert_ne!(called, name(None));
        let key = Fingerprint::new(SchemaVersion(1), BodyDigest(1), &[]).generate_key(&called);
        assert_eq!(name(Some(&key)), called);
        assert_eq!(home(&called).len(), MOMENT_DIGITS);
    }

    #[test]
    fn a_clients_key_chooses_by_its_first_braces_or_as_a_whole() {
        for (key, expected) in [
            ("{a}1", "a"),
            ("x{a}{b}", "a"),
            ("a-1", "a-1"),
            ("{}a", "{}a"),
            ("{a", "{a"),
            ("}a{", "}a{"),
            ("", ""),
            ("raftduck-12", "raftduck-12"),
        ] {
            assert_eq!((name(Some(key)).as_ref(), home(key)), (key, expected));
        }
    }
}
