//! Selects the response's format by the `Accept` header.

use raftduck_formats::render::ResultFormat;

/// The client accepts none of our formats.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no response in {0}: there are {known}", known = ResultFormat::ALL.map(ResultFormat::media_type).join(", "))]
pub(crate) struct NotAcceptable(pub String);

/// The format that an `Accept` header prefers. JSON if the header is empty.
pub(crate) fn negotiate(accept: &str) -> Result<ResultFormat, NotAcceptable> {
    if accept.trim().is_empty() {
        return Ok(ResultFormat::Json);
    }
    let ranges: Vec<(&str, f32)> = accept.split(',').map(range).collect();
    let quality = |format: ResultFormat| {
        // RFC 9110 section 12.5.1: the most specific range that matches a type decides.
        let fitting = ranges.iter().filter_map(|(range, quality)| Some((fits(range, format)?, *quality)));
        fitting.max_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))).map_or(0.0, |(_, quality)| quality)
    };
    let wanted =
        ResultFormat::ALL.into_iter().map(|format| (format, quality(format))).filter(|(_, quality)| *quality > 0.0);
    // The first of equal preferences wins.
    let best = wanted.reduce(|best, next| if next.1 > best.1 { next } else { best });
    best.map(|(format, _)| format).ok_or_else(|| NotAcceptable(accept.chars().take(200).collect()))
}

/// A media range and its quality.
fn range(text: &str) -> (&str, f32) {
    let mut parts = text.split(';').map(str::trim);
    let range = parts.next().unwrap_or_default();
    let quality = parts.find_map(|part| part.strip_prefix("q=").or(part.strip_prefix("Q=")));
    (range, quality.map_or(1.0, |quality| quality.parse().unwrap_or(0.0)))
}

/// How specifically a range matches a format. `None` if it does not match.
fn fits(range: &str, format: ResultFormat) -> Option<u8> {
    let known = format.media_type();
    let (kind, _) = known.split_once('/')?;
    match range.split_once('/')? {
        ("*", "*") => Some(0),
        (wanted, "*") if wanted.eq_ignore_ascii_case(kind) => Some(1),
        _ if ResultFormat::of_media_type(&range.to_ascii_lowercase()) == Some(format) => Some(2),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use raftduck_wire::http::media;

    use super::*;

    #[test]
    fn the_header_decides_and_json_is_for_those_who_do_not_care() {
        for (accept, format) in [
            ("", ResultFormat::Json),
            ("*/*", ResultFormat::Json),
            ("text/html, application/xml;q=0.9, */*;q=0.8", ResultFormat::Json),
            ("text/*", ResultFormat::Csv),
            ("TEXT/CSV; charset=utf-8", ResultFormat::Csv),
            ("application/json;q=0.5, application/x-ndjson", ResultFormat::Ndjson),
            ("application/vnd.apache.arrow.stream", ResultFormat::Arrow),
            ("application/vnd.apache.parquet", ResultFormat::Parquet),
            ("application/X-Parquet", ResultFormat::Parquet),
            ("application/jsonl", ResultFormat::Ndjson),
            ("application/ndjson", ResultFormat::Ndjson),
            ("application/json;q=0, */*;q=0.1", ResultFormat::Ndjson),
            ("text/csv;q=0.4, application/json;q=0.4", ResultFormat::Json),
        ] {
            assert_eq!(negotiate(accept).unwrap(), format, "{accept:?}");
        }
    }

    #[test]
    fn what_we_do_not_write_is_refused_with_what_we_do() {
        for accept in ["text/html", "application/json;q=0", "nonsense", "image/*", "application/json;q=x"] {
            let error = negotiate(accept).unwrap_err().to_string();
            assert!(error.contains(media::CSV) && error.contains(accept), "{error}");
        }
    }
}
