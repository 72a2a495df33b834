//! Builds one SQL query for the aggregates of a metric by window and tag.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};
use raftduck_control::Problem;
use raftduck_http::RequestOrigin;
use raftduck_http::internal_query::{Rows, run_query};
use raftduck_http::{App, bad};
use raftduck_model::{StoreId, ident};
use raftduck_wire::http::plain::{Compute, Groups, TimeWindow};
use serde::Deserialize;
use serde_json::Value;

use super::store::METRICS;

/// The most groups in an answer.
const MAX_GROUPS: u64 = 100_000;
const WINDOW: &str = "window";

/// The query string of `GET /aggregate`; lists are separated by commas.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AggregateParameters {
    metric: String,
    from: Option<String>,
    to: Option<String>,
    /// Such as `90s`, `5m` or `1d`.
    window: Option<String>,
    agg: String,
    group_by: String,
    /// `name:value`, all of which have to match.
    tags: String,
    /// A column of the answer, followed by `:desc` for descending order.
    order_by: Option<String>,
    limit: Option<u64>,
}

/// A query for aggregates of a metric.
#[derive(Debug, Default)]
pub(super) struct Query {
    metric: String,
    /// The SQL and the name of each column.
    columns: Vec<(String, String)>,
    conditions: Vec<String>,
    /// The values of `$1` and the following parameters.
    params: Vec<Value>,
    order: Option<String>,
    /// Up to one more than an answer may have, to detect that there are too many groups.
    limit: u64,
}

impl Query {
    /// The query of `POST /compute`.
    pub(super) fn of(wanted: Compute) -> Result<Self, Problem> {
        let mut query = Self::about(wanted.metric, wanted.time_window.unwrap_or_default())?;
        for tag in &wanted.group_by {
            query.columns.push((of_tag(tag)?, tag.clone()));
        }
        query.aggregate(wanted.aggregations.iter().map(String::as_str))?;
        Ok(query)
    }

    /// The query of `GET /aggregate`.
    pub(super) fn from_parameters(asked: AggregateParameters) -> Result<Self, Problem> {
        let mut query = Self::about(asked.metric, TimeWindow { from: asked.from, to: asked.to })?;
        if let Some(window) = &asked.window {
            let length = window.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
            let length = length.map_err(|_| bad("window is a time such as 90s, 5m or 1d"))?;
            let seconds = length.as_secs();
            if seconds < 1 || length.subsec_nanos() != 0 {
                return Err(bad("window has to be a number of whole seconds, one at least"));
            }
            let bucket = format!("time_bucket(INTERVAL '{seconds} seconds', timestamp)");
            query.columns.push((format!("strftime({bucket}, '%Y-%m-%dT%H:%M:%SZ')"), WINDOW.to_owned()));
        }
        for tag in listed(&asked.group_by) {
            query.columns.push((of_tag(tag)?, tag.to_owned()));
        }
        for wanted in listed(&asked.tags) {
            let (tag, value) = wanted.split_once(':').ok_or_else(|| bad("tags are name:value, separated by commas"))?;
            query.params.push(value.into());
            query.conditions.push(format!("{} = ${}", of_tag(tag)?, query.params.len()));
        }
        query.aggregate(listed(&asked.agg))?;
        if let Some(order) = &asked.order_by {
            query.order = Some(query.order_of(order)?);
        }
        query.limit = query.limit.min(asked.limit.unwrap_or(u64::MAX));
        Ok(query)
    }

    fn about(metric: String, window: TimeWindow) -> Result<Self, Problem> {
        if metric.is_empty() {
            return Err(bad("no metric is named"));
        }
        let mut query = Self { metric, limit: MAX_GROUPS + 1, ..Self::default() };
        query.params.push(query.metric.clone().into());
        query.conditions.push("metric_name = $1".to_owned());
        for (bound, sign, name) in [(window.from, ">=", "from"), (window.to, "<", "to")] {
            let Some(text) = bound else { continue };
            let at = instant(&text).ok_or_else(|| bad(format!("{name} is a time such as 2026-01-31T12:00:00Z")))?;
            let at = at.strftime("%Y-%m-%d %H:%M:%S%.6f");
            query.conditions.push(format!("timestamp {sign} TIMESTAMP '{at}'"));
        }
        Ok(query)
    }

    fn aggregate<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> Result<(), Problem> {
        let before = self.columns.len();
        for name in names {
            self.columns.push((aggregate(name)?, name.to_owned()));
        }
        if self.columns.len() == before {
            self.columns.extend(["avg", "count"].map(|name| (format!("{name}(value)"), name.to_owned())));
        }
        // In a JSON object, the last of two columns with the same name would win.
        let (tags, aggregates) = self.columns.split_at(before);
        match aggregates.iter().find(|(_, name)| tags.iter().any(|(_, tag)| tag == name)) {
            Some((_, name)) => Err(bad(format!("the tag {name:?} is called like an aggregate of the result"))
                .hint("ask for other aggregates, or by SQL")),
            None => Ok(()),
        }
    }

    fn order_of(&self, text: &str) -> Result<String, Problem> {
        let (name, direction) = match text.rsplit_once(':') {
            Some((name, "desc")) => (name, " DESC NULLS LAST"),
            Some((name, "asc")) => (name, ""),
            _ => (text, ""),
        };
        if self.columns.iter().any(|(_, known)| known == name) {
            Ok(format!("{}{direction}", ident::quote(name)))
        } else {
            Err(bad(format!("order_by names {name:?}, which is not a column of the result")))
        }
    }

    fn sql(&self) -> String {
        let columns = self.columns.iter().map(|(column, name)| format!("{column} AS {}", ident::quote(name)));
        let (columns, conditions) = (columns.collect::<Vec<_>>().join(", "), self.conditions.join(" AND "));
        let (table, order, limit) = (METRICS.table, self.order.as_deref().unwrap_or("ALL"), self.limit);
        format!("SELECT {columns} FROM {table} WHERE {conditions} GROUP BY ALL ORDER BY {order} LIMIT {limit}")
    }

    /// Queries all partitions, or those that one store leads.
    pub(super) async fn run(
        self,
        app: &App,
        sender: RequestOrigin,
        led_by: Option<StoreId>,
    ) -> Result<Groups, Problem> {
        let is_there = METRICS.is_there(app).await?;
        let nothing = !is_there || led_by.is_some_and(|store| !app.control.view().leads_any(store));
        let rows = if nothing { Rows::default() } else { run_query(sender, self.sql(), self.params, led_by).await? };
        let rows = rows.up_to(MAX_GROUPS)?;
        let object = |row: Vec<Value>| rows.names.iter().cloned().zip(row).collect();
        let is_partial = rows.coverage.is_partial();
        Ok(Groups { metric: self.metric, groups: rows.rows.into_iter().map(object).collect(), is_partial })
    }
}

/// Parses RFC 3339, or a date with or without a time, in UTC. In a query string, an unescaped `+` arrives as a space.
fn instant(text: &str) -> Option<Timestamp> {
    let utc = || text.parse::<DateTime>().ok()?.to_zoned(TimeZone::UTC).ok().map(|time| time.timestamp());
    let with_plus = || {
        let (time, offset) = text.rsplit_once(' ')?;
        format!("{time}+{offset}").parse().ok()
    };
    text.parse().ok().or_else(utc).or_else(with_plus)
}

fn listed(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// The SQL for a tag's value.
fn of_tag(tag: &str) -> Result<String, Problem> {
    if tag.is_empty() || tag.contains(['"', '\\', '\'']) || tag.eq_ignore_ascii_case(WINDOW) {
        return Err(bad(format!("{tag:?} is not a tag that can be queried")));
    }
    Ok(format!("json_extract_string(tags, '$.\"{tag}\"')"))
}

fn aggregate(name: &str) -> Result<String, Problem> {
    let percentile = || {
        let percent: f64 = name.strip_prefix('p')?.parse().ok()?;
        (0.0..=100.0).contains(&percent).then(|| format!("quantile_cont(value, {})", percent / 100.0))
    };
    match name {
        "avg" | "sum" | "min" | "max" | "count" | "median" | "stddev" => Ok(format!("{name}(value)")),
        "mean" => Ok("avg(value)".to_owned()),
        _ => percentile().ok_or_else(|| {
            bad(format!("{name:?} is not an aggregate"))
                .hint("there are avg, sum, min, max, count, median, stddev, and p with a percentage such as p95")
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked() -> AggregateParameters {
        AggregateParameters { metric: "cpu".into(), ..AggregateParameters::default() }
    }

    #[test]
    fn all_parameters_become_one_statement() {
        let query = Query::from_parameters(AggregateParameters {
            from: Some("2026-01-01T01:00:00+01:00".into()),
            to: Some("2026-01-02".into()),
            window: Some("1h".into()),
            agg: "avg,p95".into(),
            group_by: "host, zone".into(),
            tags: "role:web".into(),
            order_by: Some("p95:desc".into()),
            limit: Some(10),
            ..asked()
        })
        .unwrap();
        assert_eq!(
            query.sql(),
            "SELECT strftime(time_bucket(INTERVAL '3600 seconds', timestamp), '%Y-%m-%dT%H:%M:%SZ') AS \"window\", \
             json_extract_string(tags, '$.\"host\"') AS host, json_extract_string(tags, '$.\"zone\"') AS \"zone\", \
             avg(value) AS avg, quantile_cont(value, 0.95) AS p95 FROM metrics WHERE metric_name = $1 \
             AND timestamp >= TIMESTAMP '2026-01-01 00:00:00.000000' AND timestamp < TIMESTAMP '2026-01-02 00:00:00.000000' \
             AND json_extract_string(tags, '$.\"role\"') = $2 GROUP BY ALL ORDER BY p95 DESC NULLS LAST LIMIT 10"
        );
        assert_eq!(query.params, ["cpu", "web"]);
    }

    #[test]
    fn one_group_more_than_are_answered_is_asked_for() {
        for (limit, expected) in
            [(None, MAX_GROUPS + 1), (Some(MAX_GROUPS), MAX_GROUPS), (Some(2 * MAX_GROUPS), MAX_GROUPS + 1)]
        {
            let query = Query::from_parameters(AggregateParameters { limit, ..asked() }).unwrap();
            assert!(query.sql().ends_with(&format!(" LIMIT {expected}")), "{limit:?}");
        }
    }

    #[test]
    fn windows_may_be_days() {
        for (window, seconds) in [("90s", 90), ("5m", 300), ("1d", 86_400), ("2w", 1_209_600)] {
            let query = Query::from_parameters(AggregateParameters { window: Some(window.into()), ..asked() }).unwrap();
            assert!(query.sql().contains(&format!("INTERVAL '{seconds} seconds'")), "{window}");
        }
    }

    #[test]
    fn a_plus_that_came_as_a_space_is_one() {
        let noon = instant("2026-01-31T12:00:00Z");
        assert!(noon.is_some());
        for text in ["2026-01-31T13:00:00+01:00", "2026-01-31T13:00:00 01:00", "2026-01-31 13:00:00 01:00"] {
            assert_eq!(instant(text), noon, "{text}");
        }
    }

    #[test]
    fn invalid_parameters_are_refused_with_the_reason() {
        let refused = |asked: AggregateParameters| Query::from_parameters(asked).unwrap_err().body().detail.clone();
        assert!(refused(AggregateParameters::default()).contains("no metric"));
        assert!(refused(AggregateParameters { agg: "avg(value); --".into(), ..asked() }).contains("not an aggregate"));
        assert!(refused(AggregateParameters { agg: "p101".into(), ..asked() }).contains("not an aggregate"));
        assert!(refused(AggregateParameters { group_by: "a'b".into(), ..asked() }).contains("not a tag"));
        assert!(refused(AggregateParameters { group_by: "count".into(), ..asked() }).contains("called like"));
        assert!(refused(AggregateParameters { window: Some("soon".into()), ..asked() }).contains("1d"));
        for window in ["0s", "1500ms"] {
            assert!(refused(AggregateParameters { window: Some(window.into()), ..asked() }).contains("whole seconds"));
        }
        assert!(refused(AggregateParameters { order_by: Some("x".into()), ..asked() }).contains("not a column"));
        assert!(refused(AggregateParameters { from: Some("7".into()), ..asked() }).contains("from"));
    }
}
