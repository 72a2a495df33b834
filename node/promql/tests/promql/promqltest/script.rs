//! Reads the scripts of promqltest, whose README describes them.

use std::sync::LazyLock;

use raftduck_promql::{Labels, METRIC_NAME, Sample, Times, parse_duration};
use regex::{Captures, Regex};

use super::histograms;
use crate::Samples;

pub(crate) enum Command {
    Clear,
    /// With `has_native_copies`, each classic histogram is also stored as a native one.
    Load {
        step: i64,
        has_native_copies: bool,
        lines: Vec<Line>,
    },
    Eval(Case),
}

pub(crate) struct Case {
    pub(crate) line: usize,
    pub(crate) query: String,
    pub(crate) times: Times,
    /// What follows `expect`, such as `no_warn` or `fail msg: …`.
    pub(crate) expectations: Vec<String>,
    pub(crate) results: Vec<Line>,
}

/// A series and a value for each step.
pub(crate) struct Line {
    pub(crate) labels: Labels,
    pub(crate) values: Vec<Step>,
    /// The line has the start times of a series, which are not read.
    pub(crate) is_start_times: bool,
}

#[derive(Clone)]
pub(crate) enum Step {
    Missing,
    Stale,
    Value(Sample),
}

pub(crate) fn parse(script: &str) -> Vec<Command> {
    let lines = script.lines().map(str::trim).map(|line| if line.starts_with('#') { "" } else { line });
    let (mut lines, mut commands) = (lines.enumerate(), Vec::new());
    while let Some((index, head)) = lines.find(|(_, line)| !line.is_empty()) {
        let (word, rest) = split(head);
        let body = lines.by_ref().map(|(_, line)| line).take_while(|line| !line.is_empty());
        commands.push(match word {
            "clear" => Command::Clear,
            "load" | "load_with_nhcb" => {
                let (step, lines) = (parse_duration(rest).unwrap(), body.map(Line::parse).collect());
                Command::Load { step, has_native_copies: word != "load", lines }
            }
            "eval" | "eval_fail" | "eval_warn" => {
                let (times, query) = times(rest);
                let (mut expectations, mut results) =
                    (Vec::from_iter(word.strip_prefix("eval_").map(String::from)), vec![]);
                for line in body {
                    match split(line) {
                        ("expect", expectation) => expectations.push(expectation.into()),
                        ("expected_fail_message", text) => expectations.push(format!("fail msg: {text}")),
                        ("expected_fail_regexp", text) => expectations.push(format!("fail regex: {text}")),
                        _ => results.push(Line::parse(line)),
                    }
                }
                Command::Eval(Case { line: index + 1, query: query.into(), times, expectations, results })
            }
            _ => panic!("unknown command: {head}"),
        });
    }
    commands
}

pub(crate) fn split(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Reads `instant at 1m` or `range from 0 to 5m step 1m`, and returns the rest too.
pub(crate) fn times(text: &str) -> (Times, &str) {
    let (kind, mut rest) = split(text);
    let mut time = || {
        let (time, later) = split(split(rest).1);
        rest = later;
        time.strip_prefix('-')
            .map_or_else(|| parse_duration(time), |time| parse_duration(time).map(|time| -time))
            .unwrap()
    };
    let times = match kind {
        "instant" => Times::Instant(time()),
        _ => Times::Range { start: time(), end: time(), step: time() },
    };
    (times, rest)
}

impl Line {
    pub(crate) fn parse(line: &str) -> Self {
        static LINE: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#"^([^\s{@]*)\s*(?:\{((?:"(?:[^"\\]|\\.)*"|[^{}"])*)\})?(@st)?(.*)$"#).unwrap()
        });
        static LABEL: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r#"(?:("[^"]*"|[^\s,="]+)\s*=\s*)?["']((?:[^"'\\]|\\.)*)["']"#).unwrap());
        static WORD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(\{\{.*?\}\}|\S)+").unwrap());
        if let Ok(scalar) = line.parse() {
            return Self {
                labels: Labels::default(),
                values: vec![Step::Value(Sample::Float(scalar))],
                is_start_times: false,
            };
        }
        let parts = LINE.captures(line).unwrap();
        let labels = LABEL.captures_iter(parts.get(2).map_or("", |labels| labels.as_str())).map(|label| {
            let name = label.get(1).map_or(METRIC_NAME, |name| name.as_str().trim_matches('"'));
            (name, unescape(&label[2]))
        });
        let labels = labels.chain([(METRIC_NAME, parts[1].to_owned())]).collect();
        let is_start_times = parts.get(3).is_some();
        let words = WORD.find_iter(if is_start_times { "" } else { &parts[4] }).map(|word| word.as_str());
        let values = words.take_while(|word| !word.starts_with('#')).flat_map(expand).collect();
        Self { labels, values, is_start_times }
    }

    pub(crate) fn samples(&self, start: i64, step: i64) -> Samples {
        let samples = (0..).zip(&self.values).filter_map(|(index, value)| match value {
            Step::Missing => None,
            Step::Stale => Some((start + index * step, None)),
            Step::Value(sample) => Some((start + index * step, Some(sample.clone()))),
        });
        samples.collect()
    }
}

fn unescape(text: &str) -> String {
    static ESCAPE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\\(?:u(....)|(.))").unwrap());
    let unescaped = ESCAPE.replace_all(text, |escape: &Captures| match escape.get(1) {
        Some(code) => char::from_u32(u32::from_str_radix(code.as_str(), 16).unwrap()).unwrap().to_string(),
        None => escape[2].replace('n', "\n"),
    });
    unescaped.into_owned()
}

/// The samples of a word such as `5`, `1+2x3` or `_x4`.
fn expand(word: &str) -> Vec<Step> {
    let repeated = word.rsplit_once('x').and_then(|(value, repeats)| Some((value, Some(repeats.parse().ok()?))));
    let (value, repeats) = repeated.unwrap_or((word, None));
    let count = 1 + repeats.unwrap_or(0);
    match value {
        "_" => vec![Step::Missing; repeats.unwrap_or(1)],
        "stale" => vec![Step::Stale; count],
        _ if value.starts_with("{{") => {
            histograms::sequence(value).take(count).map(|it| Step::Value(it.into())).collect()
        }
        _ => {
            let mut signs = value.match_indices(['+', '-']).map(|(at, _)| value.split_at(at));
            let sum = signs.find_map(|(first, step)| Some((first.parse().ok()?, step.parse::<f64>().ok()?)));
            let (first, step) = sum.unwrap_or_else(|| (value.parse::<f64>().expect(word), 0.0));
            std::iter::successors(Some(first), |value| Some(value + step))
                .take(count)
                .map(|it| Step::Value(it.into()))
                .collect()
        }
    }
}
