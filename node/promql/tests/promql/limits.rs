//! No query takes unbounded stack, memory or time.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use raftduck_promql::{Answer, Error, Evaluation, Histogram, Labels, METRIC_NAME, Options, Sample, Times, Value};

use crate::{evaluate, series, shown};

const NOW: Times = Times::Instant(0);

#[test]
fn the_deepest_queries_take_half_of_a_threads_stack() {
    let shapes = [
        ("(", ")"),
        ("-", ""),
        ("", "+x"),
        ("", " or x"),
        ("x^", ""),
        ("", "</1"),
        ("1+", ""),
        ("abs(", ")"),
        ("sum(", ")"),
        ("topk(1,", ")"),
        ("absent(", ")"),
        ("vector(scalar(", "))"),
        ("round(x,scalar(", "))"),
        ("histogram_quantile(1,", ")"),
        ("last_over_time(", "[1m:])"),
        ("label_join(", ",'a','')"),
    ];
    let check = move || {
        let pattern = format!("{}a{}", "(".repeat(60), ")".repeat(60));
        let core = format!("label_replace(x, 'a', '', '', '{pattern}')");
        for (before, after) in shapes {
            let nested = |depth: usize| format!("{}{core}{}", before.repeat(depth), after.repeat(depth));
            let deepest = Vec::from_iter(0..300)
                .partition_point(|&depth| evaluate(&nested(depth), NOW, &[series("x 1")]).is_ok());
            assert!((127..=256).contains(&deepest), "{before}{after}: {}", shown(&nested(deepest), NOW, &[]));
            assert!(shown(&nested(20_000), NOW, &[]).contains("more than 256 levels"), "{before}{after}");
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn what_is_past_a_limit_is_refused() {
    let doubled = (0..20).fold("x".to_owned(), |inner, _| format!("label_join({inner}, 'a', '-', 'a', 'a')"));
    for (query, cause) in [
        ("x".repeat(2 << 20), "may have 1048576"),
        (format!("x{{{}}}", "a='',".repeat(20_000)), "more than 10000"),
        (format!("x[{}1]", "(".repeat(50_000)), "more than 32 levels"),
        (format!("x{{a=~'{}a{}'}}", "(?:".repeat(5_000), ")".repeat(5_000)), "invalid regular expression"),
        (format!("x{{a=~`{}`}}", r"\pL".repeat(5_000)), "too large"),
        ("x[1y:1s]".into(), "a subquery has 31536000 steps"),
        (doubled, "longer than 65536 bytes"),
    ] {
        let answer = shown(&query, NOW, &[series("x 1")]);
        assert!(answer.contains(cause) && answer.len() < 300, "{cause}: {answer}");
    }
    let range = |start, end, step| evaluate("1", Times::Range { start, end, step }, &[]);
    assert!(range(0, 11_000, 1).is_ok());
    for (start, end, step) in [(0, 11_001, 1), (1, 0, 1), (0, 1, 0), (i64::MIN, i64::MAX, i64::MAX)] {
        assert!(matches!(range(start, end, step), Err(Error::Invalid(_))));
    }
}

/// 3,000 counters with 100 steps, whose points alone take 4.8 MB, in 400 kB.
fn with_little_memory(query: &str) -> Result<Answer, Error> {
    let times = Times::Range { start: 60_000, end: 6_000_000, step: 60_000 };
    let mut evaluation = Evaluation::new(query, times, Options { max_bytes: 400_000, ..Options::default() })?;
    for pod in 0..3_000 {
        let labels =
            Labels::from_iter([(METRIC_NAME, "x"), ("pod", &pod.to_string()), ("app", &(pod % 3).to_string())]);
        let mut samples = Vec::from_iter((0..=100).map(|minute| (minute * 60_000, Some((minute * pod) as f64))));
        // The error has to come again at the end.
        if evaluation.add(0, labels, &mut samples).is_err() {
            break;
        }
    }
    evaluation.finish()
}

#[test]
fn an_aggregation_keeps_only_its_groups() {
    for query in [
        "sum by (app) (rate(x[5m]))",
        "stddev by (app) (abs(time() - x) * 2 > 0)",
        "topk by (app) (2, x)",
        "max by (app) (max_over_time(rate(x[5m])[5m:]))",
    ] {
        let value = with_little_memory(query).expect(query).value;
        assert!(matches!(value, Value::Matrix(series) if series.len() >= 3), "{query}");
    }
}

#[test]
fn all_that_is_kept_counts() {
    for query in ["x", "sum by (pod) (x)", "topk(3000, x)", "count_values('v', x)", "quantile(1, x)", "sum(x + x)"] {
        assert!(matches!(with_little_memory(query), Err(Error::TooLarge(_))), "{query}");
    }
}

#[test]
fn work_within_one_series_can_be_cancelled() {
    let times = Times::Range { start: 0, end: 11_000_000, step: 1000 };
    let mut evaluation = Evaluation::new("stddev_over_time(x[1d])", times, Options::default()).unwrap();
    let checks = AtomicUsize::new(0);
    evaluation.cancel_when(move || checks.fetch_add(1, Relaxed) > 10);
    let mut samples = Vec::from_iter((0..11_000).map(|second| (second * 1000, Some(1.0))));
    assert_eq!(evaluation.add(0, series("x 1").0, &mut samples), Err(Error::Cancelled));
}

#[test]
fn buckets_count_and_the_gaps_between_them_do_not() {
    let with = |schema, positive: Vec<(i32, f64)>| {
        let histogram = Histogram { count: positive.len() as f64, schema, positive, ..Histogram::default() };
        histogram.validated().map(|histogram| [(series("x 0").0, vec![(0, Some(Sample::from(histogram)))])])
    };
    for schema in [-4, 8, i32::MAX] {
        let sparse = with(schema, vec![(i32::MIN, 1.0), (i32::MAX, 1.0)]).unwrap();
        assert_eq!(shown("histogram_count(sum(x + x))", NOW, &sparse), "{} 4");
    }
    assert!(with(0, vec![(1, 1.0), (0, 1.0)]).is_err() && with(Histogram::CUSTOM_SCHEMA, vec![(1, 1.0)]).is_err());
    // One sample of 1.6 MB is current at 10,000 steps.
    let dense = with(8, (0..100_000).map(|index| (index, 1.0)).collect()).unwrap();
    for query in ["x", "x * 2", "sum(x)", "sum_over_time(x[1m])"] {
        let answer = evaluate(query, Times::Range { start: 0, end: 10_000, step: 1 }, &dense);
        assert!(matches!(answer, Err(Error::TooLarge(_))), "{query}");
    }
}
