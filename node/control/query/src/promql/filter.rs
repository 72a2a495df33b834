//! The condition in SQL for a selector's rows.
//!
//! It may let more pass, since the gateway matches each series once more. So it has only what is cheap for each row:
//! comparisons by which row groups are skipped, and searches for text. Parsing each row's labels would take longer than
//! the rest of a query.

use jiff::Timestamp;
use jiff::tz::Offset;
use raftduck_model::ident::literal;
use raftduck_promql::{METRIC_NAME, MatchOp, Matcher, Selector};
use raftduck_sql::Param;
use serde::de::IgnoredAny;

/// The milliseconds before and after 1970 that every type of timestamp can hold.
const MAX_MILLIS: i64 = 9_000_000_000_000;
const MAX_MATCHERS: usize = 8;
const MAX_NAMES: usize = 128;
/// Further searches in each row cost more than they save.
const MAX_SEARCHES: usize = 16;
const MAX_TEXT_BYTES: usize = 256;

pub(super) struct Filter {
    pub sql: String,
    pub params: Vec<Param>,
}

impl Filter {
    /// With parameters, all runs of a panel share one parsed statement. But only constants skip row groups behind a policy.
    pub(super) fn of(selector: &Selector, has_constants: bool) -> Self {
        let (mut values, mut conditions) = (Values { has_constants, params: Vec::new() }, Vec::new());
        if let Some(start) = time_text(selector.start.min(MAX_MILLIS)) {
            conditions.push(format!("ts >= {}", values.add(&start)));
        }
        if let Some(end) = time_text(selector.end.saturating_add(1).max(-MAX_MILLIS)) {
            conditions.push(format!("ts < {}", values.add(&end)));
        }
        let (names, labels): (Vec<_>, Vec<_>) = selector.matchers.iter().partition(|it| it.name == METRIC_NAME);
        conditions.extend(names.into_iter().filter_map(|it| values.name_condition(it)).take(MAX_MATCHERS));
        conditions.extend(labels.into_iter().filter_map(|it| values.label_condition(it)).take(MAX_MATCHERS));
        let sql = if conditions.is_empty() { "true".to_owned() } else { conditions.join(" AND ") };
        Self { sql, params: values.params }
    }
}

struct Values {
    has_constants: bool,
    params: Vec<Param>,
}

impl Values {
    fn add(&mut self, text: &str) -> String {
        if self.has_constants {
            return literal(text);
        }
        self.params.push(Param { text: Some(text.to_owned()), kind: None });
        format!("${}", self.params.len())
    }

    fn name_condition(&mut self, matcher: &Matcher) -> Option<String> {
        let Some(names) = alternatives(matcher, MAX_NAMES) else {
            return Some(format!("starts_with(name, {})", self.add(prefix(matcher)?)));
        };
        Some(format!("name IN ({})", Vec::from_iter(names.iter().map(|name| self.add(name))).join(", ")))
    }

    /// However the JSON of matching labels is spelled, it has the value as it is, or an escape.
    fn label_condition(&mut self, matcher: &Matcher) -> Option<String> {
        // A number without quotes is an error, which the condition must not hide.
        let as_json = |value: String| {
            if serde_json::from_str::<IgnoredAny>(&value).is_ok() { value } else { format!("\"{value}\"") }
        };
        let texts = match alternatives(matcher, MAX_SEARCHES) {
            Some(values) => values.into_iter().map(as_json).collect(),
            None => vec![prefix(matcher)?.to_owned()],
        };
        let searches = Vec::from_iter(texts.iter().map(|text| format!("contains(labels, {})", self.add(text))));
        Some(format!("({} OR contains(labels, chr(92)))", searches.join(" OR ")))
    }
}

/// The only values that match, if they are few and plain. The empty one stands for a missing label.
fn alternatives(matcher: &Matcher, most: usize) -> Option<Vec<String>> {
    let is_plain = |value: &String| (1..=MAX_TEXT_BYTES).contains(&value.len()) && !value.contains(char::is_control);
    matcher.literals().filter(|values| (1..=most).contains(&values.len()) && values.iter().all(is_plain))
}

/// A text with which all values begin that a regular expression matches.
fn prefix(matcher: &Matcher) -> Option<&str> {
    let pattern = Some(matcher.value.as_str()).filter(|it| matcher.op == MatchOp::Regex && !it.contains('|'))?;
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-:/".contains(byte);
    let length = pattern.bytes().take(MAX_TEXT_BYTES).take_while(is_plain).count();
    // What follows may make the last character optional.
    let length = if pattern.get(length..)?.starts_with('.') { length } else { length.checked_sub(1)? };
    pattern.get(..length).filter(|prefix| !prefix.is_empty())
}

fn time_text(millis: i64) -> Option<String> {
    let time = Timestamp::from_millisecond(millis).ok().filter(|_| (-MAX_MILLIS..=MAX_MILLIS).contains(&millis))?;
    Some(Offset::UTC.to_datetime(time).to_string())
}

#[cfg(test)]
mod tests {
    use raftduck_promql::parse_selector;

    use super::*;

    fn filter(text: &str, start: i64, end: i64, has_constants: bool) -> Filter {
        Filter::of(&Selector { matchers: parse_selector(text).unwrap(), start, end }, has_constants)
    }

    #[test]
    fn only_what_every_matching_row_has_is_searched() {
        for (text, expected) in [
            (r#"{job="it's"}"#, r#"(contains(labels, '"it''s"') OR contains(labels, chr(92)))"#),
            (r#"{code="200"}"#, "(contains(labels, '200') OR contains(labels, chr(92)))"),
            (r#"{pod=~"api-.+"}"#, "(contains(labels, 'api-') OR contains(labels, chr(92)))"),
            (r#"{__name__=~"nodes?_.*"}"#, "starts_with(name, 'node')"),
            (r#"up{a="",b!="x",c=~"x|",d=~"x.*|y",e=~"(?i)x",f!~"x.*",g=~"x*"}"#, "name IN ('up')"),
        ] {
            assert_eq!(filter(text, i64::MIN, i64::MAX, true).sql, expected);
        }
    }

    #[test]
    fn the_text_does_not_depend_on_names_or_times() {
        let Filter { sql, params } = filter("up", -1, 999, false);
        assert_eq!(sql, "ts >= $1 AND ts < $2 AND name IN ($3)");
        let texts = Vec::from_iter(params.into_iter().filter_map(|param| param.text));
        assert_eq!(texts, ["1969-12-31T23:59:59.999", "1970-01-01T00:00:01", "up"]);
    }
}
