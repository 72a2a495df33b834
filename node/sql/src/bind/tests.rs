use serde_json::value::RawValue;

use super::*;
use crate::check::check;
use crate::testkit::{catalog, tree};

const CLOCK: Clock = Clock::utc(1_795_264_496_123_456); // 2026-11-21 12:34:56.123456

fn bound(sql: &str, params: &str) -> Result<Tree, BindError> {
    let mut tree = tree(sql);
    let facts = check(&tree, &catalog()).unwrap();
    let params = Params::parse(&RawValue::from_string(params.to_owned()).unwrap())?;
    bind(&mut tree, &facts, CLOCK, &params)?;
    Ok(tree)
}

/// Checks how many texts with an offset become times in each statement. They replace each `?`.
fn assert_times(cases: &[(&str, usize)]) {
    for (sql, times) in cases {
        let json = bound(&sql.replace('?', "'2026-04-29T14:38:00+02:00'"), "null").unwrap().to_json();
        assert_eq!(json.matches(r#""type_name":"TIMESTAMPTZ""#).count(), *times, "{sql}");
    }
}

/// `name=text:type` for each constant in the outermost select list.
fn constants(tree: &Tree) -> Vec<String> {
    let shown = tree.query().items().iter().map(|item| {
        let (value, kind) = match &item.kind {
            ExprKind::Cast(cast) => (&cast.child, cast.plain_type()),
            _ => (item, item.as_literal().map(|literal| literal.kind.word())),
        };
        format!("{}={}:{}", item.alias, value.text().unwrap_or_default(), kind.unwrap_or_default())
    });
    shown.collect()
}

#[test]
fn the_clock_is_read_once_as_utc() {
    let tree =
        bound("SELECT now(), current_date AS d, now() - INTERVAL 1 DAY, today(), localtimestamp", "null").unwrap();
    let constants = constants(&tree);
    assert_eq!(constants[0], "now()=2026-11-21 12:34:56.123456:TIMESTAMP");
    assert_eq!(constants[1], "d=2026-11-21:DATE");
    assert_eq!(constants[3], "today()=2026-11-21:DATE");
    assert_eq!(constants[4], "localtimestamp=2026-11-21 12:34:56.123456:TIMESTAMP");
    assert!(!tree.to_json().contains(r#""function_name":"now""#));
}

#[test]
fn the_current_time_has_a_zone_if_the_statement_converts_zones() {
    for (sql, zoned, plain) in [
        ("SELECT now() AT TIME ZONE 'Europe/Berlin', localtimestamp AT TIME ZONE 'Europe/Berlin'", 1, 1),
        ("SELECT m AT TIME ZONE 'Europe/Berlin' FROM (SELECT ago(INTERVAL 1 HOUR) AS m)", 1, 0),
        // Rows are compared with a value of their own type.
        ("SELECT k AT TIME ZONE 'Europe/Berlin' FROM t WHERE k > date_trunc('day', now() - INTERVAL 1 DAY)", 0, 1),
    ] {
        let json = bound(sql, "null").unwrap().to_json();
        let times = |kind: &str| json.matches(&format!(r#""type_name":"{kind}""#)).count();
        assert_eq!((times("TIMESTAMPTZ"), times("TIMESTAMP")), (zoned, plain), "{sql}");
    }
}

#[test]
fn age_and_ago_count_from_the_bound_clock() {
    let json = bound("SELECT age(k), ago(INTERVAL 1 HOUR) FROM t", "null").unwrap().to_json();
    assert!(json.contains("2026-11-21 00:00:00") && json.contains("2026-11-21 12:34:56.123456"), "{json}");
    assert!(!json.contains(r#""function_name":"ago""#));
}

#[test]
fn a_column_hides_the_clock() {
    let json = bound("SELECT current_date FROM v", "null").unwrap().to_json();
    assert!(json.contains(r#""column_names":["current_date"]"#), "{json}");
}

#[test]
fn numbers_keep_their_text() {
    let tree = bound("SELECT ?, ?", "[123456789012345678901234567890, 0.10000000000000000000001]").unwrap();
    assert_eq!(constants(&tree), ["$1=123456789012345678901234567890:INTEGER", "$2=0.10000000000000000000001:NUMERIC"]);
    let tree = bound("SELECT ?, ?", r#"["it's \u00e9", null]"#).unwrap();
    assert_eq!(constants(&tree), ["$1=it's é:STRING", "$2=:NULL_LITERAL"]);
}

#[test]
fn missing_extra_and_nested_parameters_are_named() {
    assert_eq!(bound("SELECT ?, ?", "[1]").unwrap_err(), BindError::Missing("2".to_owned()));
    assert_eq!(bound("SELECT ?, ?", "[1, 2, 3]").unwrap_err(), BindError::Unused("3".to_owned()));
    assert_eq!(bound("SELECT ?, ?", "[1, [2]]").unwrap_err(), BindError::NotScalar("2".to_owned()));
    assert_eq!(bound("SELECT ?, ?", "7").unwrap_err(), BindError::NotParams);
    let many = format!("[0{}]", ",0".repeat(60_000));
    assert_eq!(bound("SELECT ?, ?", &many).unwrap_err(), BindError::TooMany(60_001));
    let sql = "SELECT $name, b FROM t WHERE a = $name";
    assert!(bound(sql, r#"{"name": true}"#).is_ok());
    assert_eq!(bound(sql, r#"{"Name": true}"#), bound(sql, r#"{"name": true}"#));
    assert_eq!(bound(sql, r#"{"Name": 1, "name": 2}"#).unwrap_err(), BindError::Twice("name".to_owned()));
    assert_eq!(bound(sql, "{}").unwrap_err(), BindError::Missing("name".to_owned()));
}

#[test]
fn text_with_an_offset_is_converted_to_utc_for_timestamps() {
    const TEXT: &str = "2026-04-29T14:38:00+02:00";
    let in_utc = |json: &str| json.matches(r#""type_name":"TIMESTAMPTZ""#).count();
    let sql = "SELECT k > ?, max(k) < ? FROM t WHERE k BETWEEN ? AND ? AND ? = k AND k IN (?, ?) AND b = ?";
    let same = format!("[{}]", vec![format!("{TEXT:?}"); 8].join(","));
    // All except the last one, which is compared with text.
    assert_eq!(in_utc(&bound(sql, &same).unwrap().to_json()), 7);
    assert_eq!(in_utc(&bound(sql, &same.replace("+02:00", "Z")).unwrap().to_json()), 0);
    let sql = "SELECT TIMESTAMP '2026-04-29T14:38:00+02:00', '2026-04-29T14:38:00+02:00'";
    assert_eq!(in_utc(&bound(sql, "null").unwrap().to_json()), 1);
    let sql = "SELECT k < CAST(? AS TIMESTAMP(3)), datetrunc('minute', k) = ?, if(a > 1, k, ?) FROM t";
    assert_eq!(in_utc(&bound(sql, &format!("[{TEXT:?}, {TEXT:?}, {TEXT:?}]")).unwrap().to_json()), 3);
}

#[test]
fn a_renamed_timestamp_is_still_recognised() {
    assert_times(&[
        ("WITH c AS (SELECT k AS moment FROM t) SELECT 1 FROM c WHERE moment = ?", 1),
        ("WITH c AS (SELECT k AS m FROM t), d AS (SELECT m AS n FROM c) SELECT 1 FROM d WHERE n > ?", 1),
        ("WITH c(m) AS (SELECT k FROM t UNION ALL SELECT k FROM t) SELECT 1 FROM c WHERE m = ?", 1),
        ("SELECT 1 FROM (SELECT k, b FROM t) x(m, o) WHERE m = ? AND o = ?", 1),
        ("SELECT 1 FROM t x(m, n, o) WHERE m = ? AND o = ?", 1),
        ("SELECT coalesce(k, ?), greatest(k, ?), CASE WHEN true THEN k ELSE ? END, nullif(k, ?) FROM t", 4),
        ("SELECT 1 FROM t WHERE (b, k) = (?, ?) OR (k, b) IN ((?, 'x'), (?, 'y'))", 3),
        ("SELECT 1 FROM t WHERE coalesce(k, k) = ? AND (SELECT max(k) FROM t) < ?", 2),
        ("SELECT b AS m, (SELECT k AS m FROM t) FROM t WHERE m = ?", 0),
    ]);
}

/// `t.k` is a TIMESTAMP, and `w.k` is text. Each number is how many of the texts DuckDB itself reads as TIMESTAMPs.
#[test]
fn text_is_converted_if_its_column_is_a_timestamp() {
    assert_times(&[
        ("SELECT a FROM t WHERE t.k = ? AND a IN (SELECT a FROM w)", 1),
        ("SELECT t.a FROM t JOIN w USING (a) WHERE t.k = ? AND w.k = ?", 1),
        ("SELECT DISTINCT ON (t.a) t.a FROM w, t AS t WHERE t.a = w.a AND t.k < ?", 1),
        ("SELECT x.a, CASE WHEN x.k > ? THEN w.k ELSE ? END FROM w, t AS x WHERE x.a = w.a AND w.k = ?", 1),
        ("SELECT 1 FROM t AS w JOIN w AS t ON w.k = ? AND t.k = ? LEFT JOIN u ON u.k < ?", 2),
        ("SELECT 1 FROM t JOIN w USING (k) WHERE k = ?", 1),
        ("SELECT 1 FROM t RIGHT JOIN w USING (k) WHERE k = ?", 0),
        ("SELECT 1 FROM w NATURAL JOIN t WHERE k = ? AND t.k = ?", 1),
        ("SELECT 1 FROM t SEMI JOIN w ON t.a = w.a AND w.k = ? WHERE k = ?", 1),
        ("SELECT 1 FROM t WHERE EXISTS (SELECT 1 FROM w WHERE k = ? AND t.k = ? AND b = ?)", 1),
        ("SELECT 1 FROM t, (SELECT 1 AS one FROM w WHERE t.k = ? AND k = ?) x WHERE k = ?", 2),
        ("SELECT 1 FROM w WHERE ? IN (SELECT k FROM t) AND ? IN (SELECT k FROM w)", 1),
        ("WITH t AS (SELECT k FROM w) SELECT 1 FROM t WHERE k = ? AND ? IN (SELECT k FROM main.t)", 1),
        ("WITH w AS (SELECT k FROM t), t AS (SELECT k FROM main.w) SELECT 1 FROM w JOIN t ON w.k = ? AND t.k = ?", 1),
        ("WITH RECURSIVE w AS (SELECT k FROM t UNION SELECT k FROM w WHERE k < ?) FROM w WHERE k > ?", 2),
        ("SELECT k FROM t UNION ALL SELECT k FROM t ORDER BY k > ?", 1),
        ("SELECT 1 FROM (SELECT k FROM t UNION ALL SELECT k FROM w) x WHERE k = ?", 0),
        ("FROM (SELECT * REPLACE (b AS k) FROM t) x JOIN (SELECT * EXCLUDE (a) FROM t) y ON x.k = ? AND y.k = ?", 1),
        ("SELECT 1 FROM (SELECT * FROM t RIGHT JOIN w USING (a)) x(i, j, l, m) WHERE i = ? AND l = ? AND m = ?", 1),
        ("SELECT 1 FROM w, t WHERE s.k = ? AND w.s.m = ? AND (s).m = ? AND l[1] = ? AND main.t.k = ?", 4),
    ]);
}

#[test]
fn text_with_an_offset_is_refused_if_the_other_type_is_unknown() {
    const TEXT: &str = "2026-04-29T14:38:00+02:00";
    for (sql, offset) in
        [("SELECT 1 FROM t, range(3) r(i) WHERE i = ?", 41), ("SELECT list_filter(l, lambda k: k > ?) FROM w", 36)]
    {
        let refused = bound(&sql.replace('?', &format!("'{TEXT}'")), "null").unwrap_err();
        assert_eq!(refused, BindError::Offset(TEXT.to_owned(), Some(offset)), "{sql}");
    }
    // An offset of zero makes no difference. A name that does not exist is refused by DuckDB.
    for (sql, from, to) in [
        ("SELECT 1 FROM t, range(3) r(i) WHERE i = ?", "+02:00", "+00:00"),
        ("SELECT a FROM t WHERE t.k = ? AND a IN (SELECT a FROM w)", "\"k\"", "\"no\""),
    ] {
        let json = tree(&sql.replace('?', &format!("'{TEXT}'"))).to_json().replace(from, to);
        let mut other = Tree::parse(&json).unwrap();
        let facts = check(&other, &catalog()).unwrap();
        assert_eq!(bind(&mut other, &facts, CLOCK, &Params::default()), Ok(()), "{sql}");
    }
}

#[test]
fn a_nul_in_a_parameter_does_not_end_it() {
    let json = bound("SELECT ?, ?", r#"["a\u0000\\é", 1]"#).unwrap().to_json();
    assert!(json.contains(r#""function_name":"decode""#) && json.contains(r"a\\x00\\x5C\\xC3\\xA9"), "{json}");
}

#[test]
fn expressions_keep_their_names_when_constants_are_inserted() {
    let mut tree = tree("SELECT now() - INTERVAL 1 DAY, ?, ? + 1 AS n, a + ? FROM t");
    let facts = check(&tree, &catalog()).unwrap();
    let select = unnamed_expressions(&tree, &facts).unwrap();
    assert_eq!(select.query().items().len(), 4);
    name(&mut tree, &facts, "SELECT (now() - 1), 'end of the expression', (a + $3), 'end of the expression'");
    let names: Vec<&str> = tree.query().items().iter().map(|item| item.alias.as_str()).collect();
    assert_eq!(names, ["(now() - 1)", "", "n", "(a + $3)"]);
    assert!(unnamed_expressions(&tree, &facts).is_none());
}

#[test]
fn columns_of_a_star_keep_their_names() {
    let tree = tree("SELECT * REPLACE (a + ? AS a), COLUMNS('a|k') < now() FROM t");
    assert_eq!(unnamed_expressions(&tree, &check(&tree, &catalog()).unwrap()), None);
}
