//! Runs Prometheus' own tests of PromQL. `cargo xtask promql` downloads them.

mod histograms;
pub(crate) mod script;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use raftduck_promql::{Error, Evaluation, Labels, Options, Series, Times, Value};
use regex::Regex;

use self::script::{Case, Command, Line, split};
use crate::{Samples, evaluate};

/// The cases that fail, by file and line. docs/reference/promql.md explains them.
const DIFFERENCES: [&str; 17] = [
    // The values are right, but the warning of "conflicting counter resets" is missing.
    "native_histograms.test:1994",
    "native_histograms.test:1999",
    "native_histograms.test:2004",
    "native_histograms.test:2009",
    "native_histograms.test:2017",
    "native_histograms.test:2022",
    "native_histograms.test:2084",
    "native_histograms.test:2088",
    "native_histograms.test:2092",
    // For the rest, promqltest turns on the feature flag `promql-delayed-name-removal`.
    // `label_replace` and `label_join` read the name that `rate` has dropped.
    "name_label_dropping.test:59",
    "name_label_dropping.test:64",
    "name_label_dropping.test:69",
    "name_label_dropping.test:74",
    "name_label_dropping.test:115",
    // `sum` adds two series that differed only in the names that `rate` has dropped.
    "name_label_dropping.test:89",
    // `sum by (__name__)` puts a series that has its name and one that has lost it into one group.
    "name_label_dropping.test:119",
    "name_label_dropping.test:123",
];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Stable,
    /// It has syntax that needs a feature flag in Prometheus, and must be refused.
    Experimental,
    /// It selects a series with start times, which need a feature flag too.
    StartTimes,
}

#[test]
#[ignore = "needs Prometheus' files: cargo xtask promql"]
fn prometheus_own_tests_pass() {
    let folder = std::env::var_os("PROMQLTEST").expect("PROMQLTEST names the folder with the scripts");
    let (mut counts, mut failed) = (BTreeMap::<Kind, usize>::new(), BTreeSet::new());
    for file in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let mut storage = Storage::default();
        for command in script::parse(&std::fs::read_to_string(file.path()).unwrap()) {
            match command {
                Command::Clear => storage = Storage::default(),
                Command::Load { step, has_native_copies, lines } => storage.load(step, has_native_copies, &lines),
                Command::Eval(case) => {
                    let kind = storage.classify(&case);
                    let result = match kind {
                        Kind::Stable => check(&case, &storage.series),
                        Kind::Experimental => check_refusal(&case),
                        Kind::StartTimes => Ok(()),
                    };
                    *counts.entry(kind).or_default() += 1;
                    if let Err(problem) = result {
                        let place = format!("{}:{}", file.file_name().display(), case.line);
                        println!("{place}: {}\n    {problem}", case.query);
                        failed.insert(place);
                    }
                }
            }
        }
    }
    println!("{counts:?}, of which {} differ", failed.len());
    assert_eq!(failed, BTreeSet::from(DIFFERENCES.map(String::from)));
    let expected = [(Kind::Stable, 2055), (Kind::Experimental, 341), (Kind::StartTimes, 38)];
    assert_eq!(counts, BTreeMap::from(expected));
}

#[derive(Default)]
struct Storage {
    series: Vec<(Labels, Samples)>,
    with_start_times: Vec<Labels>,
}

impl Storage {
    fn load(&mut self, step: i64, has_native_copies: bool, lines: &[Line]) {
        // Within one command, a later line for a series replaces the earlier one.
        let by_series = BTreeMap::from_iter(lines.iter().map(|line| ((&line.labels, line.is_start_times), line)));
        let mut loaded = Vec::from_iter(by_series.values().map(|line| (line.labels.clone(), line.samples(0, step))));
        if has_native_copies {
            loaded.extend(histograms::from_classic(&loaded));
        }
        for (labels, samples) in loaded {
            match self.series.iter_mut().find(|known| known.0 == labels) {
                Some(known) => known.1.extend(samples),
                None => self.series.push((labels, samples)),
            }
        }
        self.with_start_times.extend(lines.iter().filter(|line| line.is_start_times).map(|line| line.labels.clone()));
    }

    fn classify(&self, case: &Case) -> Kind {
        /// Strings, and the durations and times in which some experimental functions are stable.
        static LITERAL: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#""[^"]*"|'[^']*'|`[^`]*`|\[.*?\]|@ *(start|end)|offset [-+(]*(step|range|min_of|max_of).*"#)
                .unwrap()
        });
        /// Calls, and names with dots or letters beyond ASCII that have no quotes.
        static EXPERIMENTAL: LazyLock<Regex> = LazyLock::new(|| {
            let functions = "double_exponential_smoothing|end|fill|fill_left|fill_right|histogram_quantiles|info|\
                integral|limitk|limit_ratio|mad_over_time|max_of|min_of|range|sort_by_label|sort_by_label_desc|\
                start|start_timestamp|step|ts_of_[a-z]+_over_time";
            Regex::new(&format!(r"\b({functions}) *(\(|by|without)|[a-z]\.|[^[:ascii:]]")).unwrap()
        });
        if EXPERIMENTAL.is_match(&LITERAL.replace_all(&case.query, " ")) {
            return Kind::Experimental;
        }
        let Ok(evaluation) = Evaluation::new(&case.query, case.times, Options::default()) else { return Kind::Stable };
        let is_read = |labels: &Labels| {
            evaluation.selectors().iter().any(|selector| {
                selector.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default()))
            })
        };
        if self.with_start_times.iter().any(is_read) { Kind::StartTimes } else { Kind::Stable }
    }
}

fn check_refusal(case: &Case) -> Result<(), String> {
    match Evaluation::new(&case.query, case.times, Options::default()) {
        Err(Error::Invalid(_)) => Ok(()),
        other => Err(format!("expected a refusal, got {:?}", other.err())),
    }
}

/// What follows the word in each expectation that begins with it.
fn expected<'a>(case: &'a Case, word: &str) -> Vec<&'a str> {
    case.expectations.iter().map(|line| split(line)).filter(|line| line.0 == word).map(|line| line.1).collect()
}

fn check(case: &Case, storage: &[(Labels, Samples)]) -> Result<(), String> {
    let answer = match (evaluate(&case.query, case.times, storage), expected(case, "fail").first()) {
        (Ok(answer), None) => answer,
        // Errors of syntax have our own wording.
        (Err(Error::Invalid(_)), Some(_)) => return Ok(()),
        (Err(error), Some(pattern)) if fits(pattern, &error.to_string()) => return Ok(()),
        (result, failure) => return Err(format!("got {result:?}, expected the failure {failure:?}")),
    };
    check_value(case, answer.value, storage)?;
    check_annotations(case, "warn", &answer.warnings)?;
    check_annotations(case, "info", &answer.infos)
}

fn check_value(case: &Case, value: Value, storage: &[(Labels, Samples)]) -> Result<(), String> {
    let (start, step) = match expected(case, "range").first().map_or(case.times, |range| script::times(range).0) {
        Times::Instant(time) => (time, 0),
        Times::Range { start, step, .. } => (start, step),
    };
    let mut wanted = Vec::from_iter(case.results.iter().map(|line| {
        let mut series = Series::new(line.labels.clone(), Vec::new());
        line.samples(start, step).into_iter().for_each(|(time, sample)| series.push(time, sample.unwrap()));
        series
    }));
    let is_ordered = !expected(case, "ordered").is_empty();
    if !is_ordered {
        wanted.sort_by(|a, b| a.labels.cmp(&b.labels));
    }
    match value {
        Value::String(_, text) => {
            let is_equal = expected(case, "string").iter().any(|quoted| quoted[1..quoted.len() - 1] == text);
            return if is_equal { Ok(()) } else { Err(format!("got {text:?}")) };
        }
        Value::Matrix(series) => return compare(&series, &wanted),
        Value::Scalar(time, value) => compare(&[Series::new(Labels::default(), vec![(time, value)])], &wanted)?,
        Value::Vector(mut series) => {
            if !is_ordered {
                series.sort_by(|a, b| a.labels.cmp(&b.labels));
            }
            compare(&series, &wanted)?;
        }
    }
    // As in promqltest, the middle step of a range query has to give the same, unless the query looks at its range.
    if ["start()", "end()", "step()", "range()"].iter().any(|call| case.query.contains(call)) {
        return Ok(());
    }
    let around = Times::Range { start: start - 60_000, end: start + 60_000, step: 60_000 };
    let Value::Matrix(mut series) =
        evaluate(&case.query, around, storage).map_err(|error| format!("as a range: {error}"))?.value
    else {
        return Err("a range query gave no matrix".into());
    };
    series.iter_mut().for_each(|series| series.points.retain(|point| point.0 == start));
    series.iter_mut().for_each(|series| series.histograms.retain(|point| point.0 == start));
    series.retain(|series| !series.is_empty());
    wanted.sort_by(|a, b| a.labels.cmp(&b.labels));
    compare(&series, &wanted).map_err(|problem| format!("as a range: {problem}"))
}

fn check_annotations(case: &Case, kind: &str, texts: &[String]) -> Result<(), String> {
    let patterns = expected(case, kind);
    let is_right = (texts.is_empty() || expected(case, &format!("no_{kind}")).is_empty())
        && patterns.iter().all(|pattern| texts.iter().any(|text| fits(pattern, text)))
        && (patterns.is_empty() || texts.iter().all(|text| patterns.iter().any(|pattern| fits(pattern, text))));
    if is_right { Ok(()) } else { Err(format!("got the {kind}s {texts:?}, expected {:?}", case.expectations)) }
}

/// Our annotations do not end with a position in the query, so that of the pattern is left out.
fn fits(pattern: &str, text: &str) -> bool {
    static POSITION: LazyLock<Regex> = LazyLock::new(|| Regex::new(r" \\?\([\[\]0-9+-]+:[\[\]0-9+-]+\\?\)$").unwrap());
    match POSITION.replace(pattern, "").split_once(':') {
        None => pattern.is_empty(),
        Some(("msg", message)) => message.trim() == text,
        Some((_, regex)) => Regex::new(regex.trim()).unwrap().is_match(text),
    }
}

/// With promqltest's tolerance.
fn is_close(a: f64, b: f64) -> bool {
    a == b || (a.is_nan() && b.is_nan()) || (a - b).abs() / (a.abs() + b.abs()).min(f64::MAX) < 1e-6
}

fn compare(got: &[Series], wanted: &[Series]) -> Result<(), String> {
    let is_equal = |(a, b): (&Series, &Series)| {
        (&a.labels, a.points.len(), a.histograms.len()) == (&b.labels, b.points.len(), b.histograms.len())
            && a.histograms.iter().zip(&b.histograms).all(|(a, b)| a.0 == b.0 && histograms::is_like(&a.1, &b.1))
            && a.points.iter().zip(&b.points).all(|(a, b)| a.0 == b.0 && is_close(a.1, b.1))
    };
    let are_equal = got.len() == wanted.len() && got.iter().zip(wanted).all(is_equal);
    if are_equal { Ok(()) } else { Err(format!("got {got:?}, expected {wanted:?}")) }
}
