//! `If-Match` and `If-None-Match` on a key (RFC 9110, 13.1). A value's entity tag is its revision.

use axum::http::{HeaderMap, HeaderName, header};
use raftduck_control::{Code, Problem};
use raftduck_model::LogIndex;
use raftduck_model::kv::Expected;
use serde::Serialize;

/// The values that one of the two headers names.
#[derive(Serialize)]
enum Tags {
    Any,
    Revisions(Vec<u64>),
}

impl Tags {
    fn read(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Self>, Problem> {
        if !headers.contains_key(name) {
            return Ok(None);
        }
        let invalid =
            || Problem::new(Code::BadRequest, format!("{name} is * or a list of ETags, such as \"7\", \"12\""));
        let lines: Result<Vec<&str>, _> = headers.get_all(name).iter().map(|line| line.to_str()).collect();
        let tags = lines.map_err(|_| invalid())?.into_iter().flat_map(|line| line.split(','));
        match tags.map(str::trim).filter(|tag| !tag.is_empty()).collect::<Vec<_>>().as_slice() {
            ["*"] => Ok(Some(Self::Any)),
            // A tag that is no revision is valid, and matches nothing.
            tags @ [_, ..] if tags.iter().all(|tag| unquoted(tag).is_some()) => {
                Ok(Some(Self::Revisions(tags.iter().copied().filter_map(revision_of).collect())))
            }
            _ => Err(invalid()),
        }
    }

    fn contain(&self, revision: Option<u64>) -> bool {
        revision.is_some_and(|revision| match self {
            Self::Any => true,
            Self::Revisions(revisions) => revisions.contains(&revision),
        })
    }
}

fn unquoted(etag: &str) -> Option<&str> {
    etag.strip_prefix("W/").unwrap_or(etag).strip_prefix('"')?.strip_suffix('"').filter(|tag| !tag.contains('"'))
}

/// The revision in an `ETag`. Proxies that compress responses change it to `W/"7"` or `"7-gzip"`.
fn revision_of(etag: &str) -> Option<u64> {
    unquoted(etag)?.split('-').next()?.parse().ok()
}

#[derive(Default, Serialize)]
pub(super) struct Preconditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Preconditions {
    pub(super) fn read(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self {
            if_match: Tags::read(headers, &header::IF_MATCH)?,
            if_none_match: Tags::read(headers, &header::IF_NONE_MATCH)?,
        })
    }

    pub(super) fn if_match_holds(&self, revision: Option<u64>) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.contain(revision))
    }

    pub(super) fn if_none_match_holds(&self, revision: Option<u64>) -> bool {
        self.if_none_match.as_ref().is_none_or(|tags| !tags.contain(revision))
    }

    /// The same as conditions of a transaction. None if that takes an "or" or a "not", which transactions lack.
    pub(super) fn expected(&self) -> Option<Vec<Expected>> {
        let matching = self.if_match.iter().map(|tags| match tags {
            Tags::Any => Some(Expected::Present),
            Tags::Revisions(revisions) => match revisions[..] {
                [revision] => Some(Expected::Revision(LogIndex(revision))),
                _ => None,
            },
        });
        let absent = self.if_none_match.iter().map(|tags| matches!(tags, Tags::Any).then_some(Expected::Absent));
        matching.chain(absent).collect()
    }

    /// Conditions with the same outcome for a key that was just read at this revision. A key never returns to a
    /// revision, so no other tag that the client has seen can match by the time of the write.
    pub(super) fn expected_after(&self, revision: Option<u64>) -> Vec<Expected> {
        if !self.if_match_holds(revision) || !self.if_none_match_holds(revision) {
            // The transaction is sent all the same, since it may be the retry of one that succeeded.
            return vec![Expected::Present, Expected::Absent];
        }
        match (&self.if_match, revision) {
            (Some(Tags::Revisions(_)), Some(revision)) => vec![Expected::Revision(LogIndex(revision))],
            (Some(_), _) => vec![Expected::Present],
            (None, _) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_known_that_a_proxy_has_marked() {
        for etag in ["\"7\"", "W/\"7\"", "\"7-gzip\"", "W/\"7-br\""] {
            assert_eq!(revision_of(etag), Some(7), "{etag}");
        }
        for other in ["7", "\"\"", "\"-7\"", "\"seven\"", "\"7\", \"8\""] {
            assert_eq!(revision_of(other), None, "{other}");
        }
    }
}
