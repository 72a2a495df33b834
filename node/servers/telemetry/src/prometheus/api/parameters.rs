//! The parameters of a request, from its form and its URL.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use axum::extract::Request;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use raftduck_control::caller::Reservation;
use raftduck_control::promql::{Matcher, Times, parse_duration, parse_selector};
use raftduck_control::{Code, Problem};
use raftduck_http::uri::form_pairs;
use raftduck_http::{App, bad, body};
use raftduck_model::limits;

use crate::tables::TIMES;

const FORM: &str = "application/x-www-form-urlencoded";
const MAX_PARAMETERS: usize = 256;
/// Prometheus' limit, which clients know when they choose a step.
const MAX_STEPS: i64 = 11_000;
const MILLIS: RangeInclusive<i64> = *TIMES.start() / 1_000..=*TIMES.end() / 1_000;
/// How Prometheus' own clients write the ends of an unbounded period.
const EARLIEST: &str = "-292273086-05-16T16:47:06Z";
const LATEST: &str = "292277025-08-18T07:12:54.999999999Z";

/// A start and an end in milliseconds, both included and both optional.
pub(super) type Period = (Option<i64>, Option<i64>);

/// Those of the form come first, and so take precedence. Unknown ones are ignored, as in Prometheus.
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(super) async fn read(app: &App, request: &mut Request) -> Result<(Self, Reservation), Problem> {
        let read = body::read(app, request, limits::STATEMENT_BYTES).await;
        let (form, reservation) = read.map_err(|problem| match problem.code() {
            Code::TooLarge => bad(format!("the form has more than {} bytes", limits::STATEMENT_BYTES)),
            _ => problem,
        })?;
        // vmalert declares its empty body as JSON.
        if !form.is_empty() && body::media_type(request.headers()).as_deref() != Some(FORM) {
            return Err(bad(format!("send the parameters in the URL, or in a body of the type {FORM}")));
        }
        Ok((Self::parse(&form, request.uri().query().unwrap_or_default())?, reservation))
    }

    fn parse(form: &[u8], url: &str) -> Result<Self, Problem> {
        let pairs = form_pairs(form).chain(form_pairs(url.as_bytes()));
        let pairs: Vec<_> = pairs.take(MAX_PARAMETERS + 1).collect::<Result<_, _>>()?;
        if pairs.len() > MAX_PARAMETERS {
            return Err(bad(format!("a request has at most {MAX_PARAMETERS} parameters")));
        }
        Ok(Self(pairs))
    }

    /// An empty value is the same as none.
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str()).filter(|text| !text.is_empty())
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, Problem> {
        self.get(name).ok_or_else(|| invalid(name, "it is missing"))
    }

    pub(super) fn matches(&self) -> Vec<String> {
        self.0.iter().filter(|(name, _)| name == "match[]").map(|(_, value)| value.clone()).collect()
    }

    pub(super) fn instant(&self) -> Result<Times, Problem> {
        let time = self.get("time").map(|text| evaluation_time("time", text)).transpose()?;
        Ok(Times::Instant(time.unwrap_or_else(|| Timestamp::now().as_millisecond())))
    }

    pub(super) fn range(&self) -> Result<Times, Problem> {
        let start = evaluation_time("start", self.required("start")?)?;
        let end = evaluation_time("end", self.required("end")?)?;
        if end < start {
            return Err(invalid("end", "end timestamp must not be before start time"));
        }
        let step = self.duration("step")?.ok_or_else(|| invalid("step", "it must be at least a millisecond"))?;
        if (end - start) / step > MAX_STEPS {
            return Err(bad(format!("a series has at most {MAX_STEPS} steps: choose a longer step")));
        }
        Ok(Times::Range { start, end, step })
    }

    pub(super) fn period(&self) -> Result<Period, Problem> {
        let bound = |name: &str| -> Result<Option<i64>, Problem> {
            let time = self.get(name).map(|text| time(name, text)).transpose()?;
            Ok(time.map(|time| time.clamp(*MILLIS.start(), *MILLIS.end())))
        };
        Ok((bound("start")?, bound("end")?))
    }

    pub(super) fn limit(&self) -> Result<Option<usize>, Problem> {
        let limit = self.get("limit").map(str::parse::<usize>).transpose();
        Ok(limit.map_err(|_| invalid("limit", "it must be a whole number, or 0 for none"))?.filter(|limit| *limit > 0))
    }

    pub(super) fn timeout(&self) -> Result<Option<Duration>, Problem> {
        Ok(self.duration("timeout")?.map(|millis| Duration::from_millis(millis.unsigned_abs())))
    }

    pub(super) fn lookback(&self) -> Result<Option<i64>, Problem> {
        self.duration("lookback_delta")
    }

    /// In milliseconds. Zero asks for the default, and so is the same as none.
    fn duration(&self, name: &str) -> Result<Option<i64>, Problem> {
        match self.get(name).map(parse_duration).transpose().map_err(|error| invalid(name, error))? {
            Some(..0) => Err(invalid(name, "it must not be negative")),
            millis => Ok(millis.filter(|millis| *millis > 0)),
        }
    }
}

fn invalid(name: &str, reason: impl Display) -> Problem {
    bad(format!("invalid parameter {name:?}: {reason}"))
}

/// Parses seconds since 1970 or RFC 3339, to milliseconds.
fn time(name: &str, text: &str) -> Result<i64, Problem> {
    match (text, text.parse::<f64>()) {
        (EARLIEST, _) => Ok(i64::MIN),
        (LATEST, _) => Ok(i64::MAX),
        // The cast saturates.
        (_, Ok(seconds)) if seconds.is_finite() => Ok((seconds * 1e3).round() as i64),
        _ => rfc_3339(text).ok_or_else(|| {
            invalid(name, format!("\"{text:.100}\" is neither seconds since 1970 nor like 2026-01-31T12:00:00Z"))
        }),
    }
}

/// A [`Timestamp`] cannot hold the last day of 9999, by which clients say that a period has no end.
fn rfc_3339(text: &str) -> Option<i64> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let pieces = Pieces::parse(text).ok()?;
    let local = DateTime::from_parts(pieces.date(), pieces.time()?).duration_since(EPOCH);
    let millis = i64::try_from(local.as_nanos().div_euclid(1_000_000)).ok()?;
    Some(millis - i64::from(pieces.to_numeric_offset()?.seconds()) * 1_000)
}

fn evaluation_time(name: &str, text: &str) -> Result<i64, Problem> {
    let reason = "it is not in the years 1 to 9999; a number counts seconds";
    Some(time(name, text)?).filter(|time| MILLIS.contains(time)).ok_or_else(|| invalid(name, reason))
}

/// Parses the values of `match[]`.
pub(super) fn selectors(texts: &[String]) -> Result<Vec<Vec<Matcher>>, Problem> {
    let parse = |text: &String| -> Result<Vec<Matcher>, Problem> {
        let matchers = parse_selector(text).map_err(|error| invalid("match[]", error))?;
        if matchers.iter().all(|matcher| matcher.matches("")) {
            return Err(invalid("match[]", "match[] must contain at least one non-empty matcher"));
        }
        Ok(matchers)
    };
    texts.iter().map(parse).collect()
}

/// Decodes a label's name such as `U__k8s_2e_pod__name`, for `k8s.pod_name`. `None` if it is not of that form, and so
/// means itself.
pub(super) fn unescape(escaped: &str) -> Option<String> {
    let (mut name, mut rest) = (String::new(), escaped.strip_prefix("U__")?);
    while let Some((plain, escape)) = rest.split_once('_') {
        let (hex, after) = escape.split_once('_')?;
        name.push_str(plain);
        name.push(if hex.is_empty() { '_' } else { char::from_u32(u32::from_str_radix(hex, 16).ok()?)? });
        rest = after;
    }
    Some(name + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(url: &str) -> Parameters {
        Parameters::parse(b"", url).unwrap()
    }

    #[test]
    fn the_form_takes_precedence_over_the_url() {
        let parameters = Parameters::parse(b"query=1+%2B+2&match%5B%5D=a&&limit=", "query=3&match[]=b").unwrap();
        assert_eq!(parameters.required("query").unwrap(), "1 + 2");
        assert_eq!(parameters.matches(), ["a", "b"]);
        assert_eq!(parameters.limit().unwrap(), None);
        assert!(Parameters::parse(b"query=%FC", "").is_err());
        assert!(Parameters::parse(b"", &"a&".repeat(MAX_PARAMETERS + 1)).is_err());
    }

    #[test]
    fn times_are_seconds_or_rfc_3339() {
        for text in ["1435781451.781", "1.435781451781e9", "2015-07-01T22:10:51.7819%2B02:00"] {
            assert!(matches!(of(&format!("time={text}")).instant(), Ok(Times::Instant(1_435_781_451_781))), "{text}");
        }
        for text in ["NaN", "inf", "1435781451781", "2015-07-01", "2015-07-01T20:10:51", "now", LATEST] {
            assert!(of(&format!("time={text}")).instant().is_err(), "{text}");
        }
        let all = (Some(*MILLIS.start()), Some(*MILLIS.end()));
        assert_eq!(of(&format!("start={EARLIEST}&end=1e300")).period().unwrap(), all);
        assert_eq!(of("start=0001-01-01T00:00:00Z&end=9999-12-31T23:59:59.9999999Z").period().unwrap(), all);
    }

    #[test]
    fn a_range_has_a_positive_step_and_few_of_them() {
        let range = of("start=0&end=660000&step=1m").range();
        assert!(matches!(range, Ok(Times::Range { start: 0, end: 660_000_000, step: 60_000 })));
        for rest in ["end=660060&step=1m", "end=-1&step=1", "end=1&step=0", "end=1&step=-1", "end=1", "step=1"] {
            assert!(of(&format!("start=0&{rest}")).range().is_err(), "{rest}");
        }
    }

    #[test]
    fn escaped_names_are_decoded() {
        assert_eq!(unescape("U__k8s_2e_pod__name_1f600_").as_deref(), Some("k8s.pod_name😀"));
        for name in ["job", "U__a_", "U__a_2e", "U__a_zz_", "U___d800_"] {
            assert_eq!(unescape(name), None, "{name}");
        }
    }
}
