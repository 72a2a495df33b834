//! Syntax that promqltest does not try, above all where `promql-parser` or `regex` differ from Prometheus.

use raftduck_promql::{Times, format_float, parse_duration, parse_selector};

use crate::{series, shown};

fn instant(query: &str) -> String {
    shown(query, Times::Instant(120_000), &[series(r#"x{or="1", "a.b"="7", v="a1"} 1 2 3"#)])
}

#[test]
fn literals_and_precedence_are_those_of_prometheus() {
    for (query, value) in [
        ("1_000 + 0x1_0 + 010 + 09 + 0e0 + .5e+1", "1038"),
        ("1h30m + 1ms", "5400.001"),
        ("-2 ^ 2", "-4"),
        ("2 ^ -1 * 4", "2"),
        ("2 ^ 3 ^ 2", "512"),
        ("1 - -1 # a comment with ' and (", "2"),
        ("1 / -0", "-Inf"),
        (r"`\d'`", r"\d'"),
        (r#"'\'"\x41\101\u00e9\xc3\xa9'"#, "'\"AAéé"),
        (r"scalar(x{v=~`\w\d`} offset 0s)", "3"),
        (r#"scalar({"x", or = "1",} offset -1m @ 0)"#, "2"),
        (r#"sum by ("a.b") (x)"#, r#"{"a.b"="7"} 3"#),
        ("sum by (offset) (offset) or vector(1)", "{} 1"),
        ("scalar(count_over_time(x[1m + 1ms]))", "2"),
        ("year(vector(1700000000000))", "{} 55840"),
    ] {
        assert_eq!(instant(query), value, "{query}");
    }
}

#[test]
fn errors_name_their_cause() {
    for (query, cause) in [
        ("", "no expression"),
        ("x +", "1:4: parse error: unexpected end of input"),
        ("x\n y", r#"2:2: parse error: unexpected "y""#),
        ("sum(x", "unclosed left parenthesis"),
        ("rate(x[$__interval])", "unexpected character '$', expected a duration"),
        (r#"{a="1" or b="2"}"#, r#"unexpected "or", expected "," or "}""#),
        (r#"x{a=~"\d"}"#, "unknown escape sequence"),
        (r#"{a=~".*"}"#, "at least one non-empty matcher"),
        (r#"x{__name__="y"}"#, "must not be set twice"),
        ("http.requests", "a name with dots needs quotes"),
        ("1__0", "bad number"),
        ("x[1s1m]", "bad number or duration"),
        ("x[0s]", "greater than 0"),
        ("x[1e30]", "out of range"),
        ("x offset Inf", "out of range"),
        ("x offset 99999999999s", "out of range"),
        ("x @ 1e30", "out of bounds"),
        ("x offset 1m offset 1m", "multiple times"),
        ("sum(x) offset 1m", "must follow a selector"),
        ("rate(x)", "expected type matrix"),
        ("ln(-1)", "expected type vector"),
        ("mad_over_time(x[5m])", "mad_over_time() is experimental"),
        ("limitk(1, x)", "limitk() is experimental"),
        ("x + fill(0) x", "fill() is experimental"),
        ("step()", "step() is experimental"),
    ] {
        assert!(instant(query).contains(cause), "{query}: {}", instant(query));
    }
}

#[test]
fn regular_expressions_mean_what_they_do_in_go() {
    let matcher = |pattern: &str| parse_selector(&format!("x{{a=~`{pattern}`}}")).map(|mut all| all.remove(1));
    for (pattern, matching, other) in [
        ("a|b.", "b\n", "ab"),
        (r"\d\w\s", "1_ ", "١é\u{a0}"),
        (r"[^\D]\W", "1é", "1a"),
        (r"a\b.", "aé", "ab"),
        (r"\Qa.*\E+", "a.**", "ab"),
        ("/{id}/a{,2}b{2}", "/{id}/a{,2}bb", "/{id}/abb"),
        ("[a&&b~~[]+", "&[~", "c"),
        (r"[]a-c-][[:digit:]][\w-.]", "]1-", "d1-"),
        (r"\<\101\x41\x{e9}\ .", "<AAé .", "AAé ."),
        (r"(?i)a(?-i:b)\p{Greek}\p{^L}\PL", "Abα11", "ABα11"),
        (r"\A(?P<1>a)(?<1>b)\z", "ab", "a"),
    ] {
        let matcher = matcher(pattern).unwrap();
        assert!(matcher.matches(matching) && !matcher.matches(other), "{pattern}");
    }
    for pattern in ["a)|(b", "(a", "[a", "a**", "*", "a{1001}", "a{2,1}", r"\1", r"\u0041", "(?x)a", "(?=a)", "[b-a]"] {
        assert!(matcher(pattern).unwrap_err().to_string().contains("invalid regular expression"), "{pattern}");
    }
    assert_eq!(matcher(r"(b\.c|a|)").unwrap().literals().unwrap(), ["", "a", "b.c"]);
    assert_eq!(matcher("(a)|(b)").unwrap().literals(), None);
    assert_eq!(parse_selector("x{a!~'b|c'}").unwrap()[1].literals(), None);
}

#[test]
fn a_variable_may_have_thousands_of_values() {
    for (count, dot) in [(30_000, r"\."), (5_000, ".")] {
        let hosts = Vec::from_iter((0..count).map(|host| format!("host-{host}{dot}example:9100")));
        let matchers = parse_selector(&format!("{{instance=~`({})`}}", hosts.join("|"))).unwrap();
        assert!(matchers[0].matches("host-4321.example:9100") && !matchers[0].matches("host-.example:9100"));
    }
}

#[test]
fn templates_follow_the_rules_of_go() {
    for (template, value) in
        [("$2$1", "1a"), ("$1x|${1}x", "|ax"), ("$$1 $ ${1 $-", "$1 $ ${1 $-"), ("$n$01$9$0", "1a1")]
    {
        let query = format!(r#"sum by (t) (label_replace(x, "t", "{template}", "v", "(a)(?P<n>.)"))"#);
        assert_eq!(instant(&query), format!("{{t={value:?}}} 3"));
    }
}

#[test]
fn parameters_and_values_have_the_formats_of_the_api() {
    let durations = ["1h30m", "15", "0.5", "1.001", "", "NaN", "5x", "1e30"].map(|text| parse_duration(text).ok());
    assert_eq!(durations, [Some(5_400_000), Some(15_000), Some(500), Some(1001), None, None, None, None]);
    let values = [1.0, -0.0, 1e-6, 1.5e-7, 1e20, -1e21, f64::INFINITY, f64::NAN].map(format_float);
    assert_eq!(values, ["1", "-0", "0.000001", "1.5e-07", "100000000000000000000", "-1e+21", "+Inf", "NaN"]);
    assert!(["x[5m]", "x offset 1m", "sum(x)", "{}"].iter().all(|text| parse_selector(text).is_err()));
}
