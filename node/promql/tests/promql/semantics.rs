//! What passing series one by one must not change.

use raftduck_promql::{Evaluation, Options, Times};

use crate::{series, shown};

const MINUTES: Times = Times::Range { start: 0, end: 180_000, step: 60_000 };

#[test]
fn the_order_of_series_and_samples_does_not_matter() {
    let line = |i: usize| format!(r#"x{{i="{i}", g="{}"}} {} {} {} stale"#, i % 2, ["_", "1"][i % 2], i % 3, i / 4);
    let sorted = Vec::from_iter((0..8).map(|i| series(&line(i))));
    let mut mixed = Vec::from_iter((0..8).map(|i| sorted[(i * 5 + 3) % 8].clone()));
    mixed.iter_mut().for_each(|(_, samples)| samples.reverse());
    let queries = ["x", "sort(x)", "topk(3, x)", "bottomk by (g) (1, x)", "sum by (g) (x)", "count_values('v', x)"];
    for query in queries.into_iter().chain(["quantile(0.5, x)", "x / on (g) group_left max by (g) (x)", "x > 1 or -x"])
    {
        for times in [Times::Instant(60_000), MINUTES] {
            assert!(shown(query, times, &sorted).starts_with('{'), "{query}");
            assert_eq!(shown(query, times, &mixed), shown(query, times, &sorted), "{query}");
        }
    }
    let best = r#"{g="0", i="2"} 4; {g="1", i="5"} 4; {g="0", i="4"} 2"#;
    assert_eq!(shown("topk(3, x) * 2", Times::Instant(60_000), &mixed), best);
}

#[test]
fn of_samples_at_one_time_the_first_counts() {
    let x = (series("x 0").0, vec![(1, Some(5.0.into())), (0, Some(1.0.into())), (1, Some(3.0.into()))]);
    assert_eq!(shown("sum_over_time(x[1m])", Times::Instant(1), &[x]), "{} 6");
}

#[test]
fn series_that_become_equal_are_joined_unless_they_overlap() {
    let all = [series("a 1 stale 3 stale"), series("b _ 2 stale 4"), series("c _ _ _ 5")];
    assert_eq!(shown("sum(-{__name__=~'a|b'})", MINUTES, &all), "{} -1 -2 -3 -4");
    assert_eq!(shown("sum(sum_over_time(abs({__name__=~'a|b'})[2m:1m]))", MINUTES, &all), "{} 1 3 5 7");
    for query in [
        "sum(-{__name__=~'b|c'})",
        "-{__name__=~'b|c'}",
        "sum(label_replace({__name__=~'b|c'}, '__name__', '', '', ''))",
    ] {
        assert_eq!(shown(query, MINUTES, &all), "vector cannot contain metrics with the same labelset");
    }
}

#[test]
fn a_parameter_may_depend_on_series_that_come_later() {
    let all = [series("x{i='1'} 1 2 3 4"), series("x{i='2'} 5 6 7 8"), series("k 0 1 0 1")];
    assert_eq!(shown("sum(x * scalar(k))", MINUTES, &all), "{} 0 8 0 12");
    assert_eq!(shown("sum(topk(scalar(k) + 1, x))", MINUTES, &all), "{} 5 8 7 12");
    assert_eq!(shown("sum(quantile_over_time(scalar(k), x[2m]))", MINUTES, &all), "{} 6 8 8 12");
}

#[test]
fn only_the_samples_that_matter_are_read_and_only_once() {
    let ranges = |query| {
        let evaluation = Evaluation::new(query, Times::Instant(3_600_000), Options::default()).unwrap();
        Vec::from_iter(evaluation.selectors().iter().map(|selector| (selector.start, selector.end)))
    };
    assert_eq!(ranges("x{a='1', b='2'} / rate(x{b='2', a='1'}[10m])"), [(3_000_001, 3_600_000)]);
    assert_eq!(ranges("x - x offset 30m"), [(1_500_001, 1_800_000), (3_300_001, 3_600_000)]);
    assert_eq!(ranges("rate(x[1m])[10m:5m] @ 1000"), [(540_001, 900_000)]);
}
