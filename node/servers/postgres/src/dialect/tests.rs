//! The text of translations. tests/drivers compares their results with PostgreSQL's.

use std::collections::BTreeMap;

use raftduck_model::catalog::{Catalog, SearchPath};
use raftduck_postgres_codec::value::Style;

use super::{Context, Effect, Literals, Translation, macros};
use crate::catalog::snapshot::Snapshot;
use crate::catalog::views::{INTERNAL, VIEWS};
use crate::error::Error;

fn translate(text: &str, literals: Literals<'_>) -> Result<Translation, Error> {
    let context = Context {
        catalog: &Catalog::default(),
        path: &SearchPath::default(),
        has_semantics: false,
        zone: &jiff::tz::TimeZone::UTC,
        has_left_zone: false,
    };
    super::translate(text, literals, context)
}

fn sql(text: &str) -> String {
    translate(text, Literals::Probe).unwrap().sql
}

fn sqlstate(text: &str) -> Option<&'static str> {
    translate(text, Literals::Typed(&BTreeMap::new())).err().map(|error| error.sqlstate)
}

#[test]
fn duckdbs_own_syntax_and_names_like_functions_stay() {
    for text in [
        "FROM t SELECT * EXCLUDE (a), l[::2], {'a': 1}.a, x.lower(), n: 1::DECIMAL(5, 2) -- 1::float",
        "SELECT '1::float pg_catalog.x', format('{}%', 1), '\\x6162'::BLOB, user, pg_class FROM tables",
        "CREATE TABLE IF NOT EXISTS initcap (float REAL)",
        "INSERT INTO btrim (a) VALUES ('{\"a\": 1}')",
        "WITH initcap(a) AS (VALUES (1)) SELECT 1 AS case, a FROM initcap, range(2) btrim(b) WHERE a LIKE 'a%'",
        "SELECT to_char(a, 'YYYY'",
    ] {
        assert_eq!(sql(text), text);
    }
}

#[test]
fn an_explained_write_is_translated_like_the_write() {
    for write in ["INSERT INTO t VALUES (a::float)", "CREATE UNLOGGED TABLE t AS SELECT a::float", "TRUNCATE t CASCADE"]
    {
        assert_eq!(sql(&format!("EXPLAIN (ANALYZE) {write}")), format!("EXPLAIN (ANALYZE) {}", sql(write)));
    }
}

#[test]
fn types_and_constants_mean_what_they_do_in_postgres() {
    for (text, expected) in [
        ("VALUES (a::float, CAST(b AS pg_catalog.jsonb[]))", "VALUES (a::DOUBLE, CAST(b AS JSON[]))"),
        ("VALUES (1.23456::numeric, 0x1F)", "VALUES (CAST('1.23456' AS DECIMAL(38, 5)), 31)"),
        ("VALUES ('{it''s,NULL}'::text[])", "VALUES (CAST(['it''s', NULL] AS text[]))"),
        ("FROM t WHERE a = ANY('{1,2}') OR b ~~ $1", "FROM t WHERE a IN ('1', '2') OR b LIKE $1 ESCAPE '\\'"),
        (
            "CREATE TABLE t (a float NOT NULL, b numeric[])",
            "CREATE TABLE t (a DOUBLE NOT NULL, b pg_catalog.numeric[])",
        ),
        ("ALTER TABLE t ALTER type TYPE float", "ALTER TABLE t ALTER type TYPE DOUBLE"),
    ] {
        assert_eq!(sql(text), expected);
    }
}

#[test]
fn a_star_after_a_value_makes_columns_of_its_fields() {
    for (text, expected) in [
        ("SELECT a, (f(x)).*, t.* FROM t", "SELECT a, unnest(f(x)), t.* FROM t"),
        ("SELECT (s).inner_row.* FROM t", "SELECT unnest((s).inner_row) FROM t"),
        ("SELECT (unnest(l)).* FROM t", "SELECT unnest(l, max_depth := 2) FROM t"),
    ] {
        assert_eq!(sql(text), expected);
    }
    assert_eq!(sqlstate("SELECT (a::int[]).* FROM t"), Some("42809"));
}

#[test]
fn sessions_are_signalled_only_for_the_rows_of_a_result() {
    let text = "SELECT pid, pg_terminate_backend(pid), pg_catalog.pg_cancel_backend($1) AS c, * FROM pg_stat_activity \
                WHERE pid IS DISTINCT FROM pg_backend_pid()";
    let effects = translate(text, Literals::Probe).unwrap().effects;
    assert_eq!(effects, [None, Some(Effect::Terminate), Some(Effect::Cancel)]);
    for text in [
        "SELECT 1 WHERE pg_terminate_backend(1)",
        "SELECT count(pg_terminate_backend(pid)) FROM t",
        "SELECT CASE WHEN a THEN pg_cancel_backend(1) END FROM t",
        "SELECT * FROM (SELECT pg_terminate_backend(1)) t LIMIT 0",
        "SELECT DISTINCT pg_terminate_backend(pid) FROM t",
        "SELECT pg_terminate_backend(1) INTO t",
        "EXPLAIN SELECT pg_terminate_backend(1)",
        "CREATE VIEW v AS SELECT pg_terminate_backend(1)",
    ] {
        assert_eq!(sqlstate(text), Some("0A000"), "{text}");
    }
    assert_eq!(sqlstate("SELECT pg_terminate_backend(1, 1000)"), Some("42883"));
}

#[test]
fn only_the_views_of_activity_read_system_tables() {
    let public = VIEWS.iter().filter(|view| view.schema != INTERNAL);
    let readers = public.filter(|view| sql(&format!("FROM {}.{}", view.schema, view.name)).contains("FROM raftduck."));
    let names = Vec::from_iter(readers.map(|view| view.name.as_str()));
    assert_eq!(names, ["pg_stat_activity", "pg_locks", "pg_stat_statements", "pg_stat_user_tables"]);
}

#[test]
fn errors_point_into_the_original() {
    let text = "SELECT 'é'::bytea, oops FROM pg_class";
    let translation = translate(text, Literals::Probe).unwrap();
    let error = Error::unsupported("").at(translation.sql.find("oops").unwrap());
    assert_eq!(translation.locate(error).offset, text.find("oops"));
}

#[test]
fn growth_and_nesting_are_bounded() {
    // Half of what the program's threads have.
    let stack_bytes = if cfg!(debug_assertions) { 8 << 20 } else { 1 << 20 };
    std::thread::Builder::new().stack_size(stack_bytes).spawn(translate_deep_statements).unwrap().join().unwrap();
}

fn translate_deep_statements() {
    for tail in [
        "::numeric".repeat(30),
        "::int".repeat(10_000),
        "+(".repeat(10_000),
        format!("::jsonb{}", " -> 1".repeat(1_000)),
        format!("::bytea{}", "[]".repeat(10_000)),
    ] {
        assert_eq!(sqlstate(&format!("SELECT a{tail}")), Some("54000"));
    }
    assert_eq!(sqlstate(&format!("SELECT {}a{}", "btrim(".repeat(98), ")".repeat(98))), None);
}

#[test]
fn any_part_of_a_statement_is_translated_or_refused_at_a_place_within_it() {
    let text = "SELECT DISTINCT ON (é) CAST(E'\\u00e9' AS char varying(2)[]), to_char(a, 'FM\"é\"DD'), x #>> '{a}', \
                format('%1$I%%', 0x1), f() OVER w FROM pg_catalog.pg_index WHERE indkey[0] OPERATOR(pg_catalog.~~) $1";
    for (start, end) in (0..text.len()).filter_map(|at| text.split_at_checked(at)) {
        for part in [start, end, &format!("{start})"), &format!("{start}{}", end.get(1..).unwrap_or_default())] {
            let offset = translate(part, Literals::Probe).err().and_then(|error| error.offset);
            assert!(offset.is_none_or(|offset| part.is_char_boundary(offset)), "{part}");
        }
    }
}

#[test]
fn every_definition_expands_and_has_its_inputs() {
    // Transcripts cover those that need typed arguments or a syntax of their own.
    let untyped = macros::definitions().flat_map(Result::unwrap).filter(|it| {
        it.level == macros::Level::Everywhere
            && !it.body.is_empty()
            && it.name.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
            && it.parameters.iter().all(|(_, kind)| kind.is_none())
    });
    let calls = untyped.map(|function| {
        let clause = if function.is_table { "FROM" } else { "SELECT" };
        let arguments =
            function.parameters.iter().map(|(name, _)| if ["$pattern", "$flags"].contains(name) { "'i'" } else { "a" });
        format!("{clause} {}({})", function.name, Vec::from_iter(arguments).join(", "))
    });
    let views = VIEWS.iter().filter(|view| view.schema != INTERNAL);
    let snapshot = Snapshot {
        catalog: &Catalog::default(),
        path: &SearchPath::default(),
        rights: &Default::default(),
        role_oids: Default::default(),
        has_path: true,
        prefers_public: false,
        style: Style { zone: jiff::tz::TimeZone::UTC, has_iso_intervals: false },
    };
    for text in calls.chain(views.map(|view| format!("FROM {}.{}", view.schema, view.name))) {
        let translation = translate(&text, Literals::Probe).expect(&text);
        assert_ne!(translation.sql, text);
        for input in &translation.inputs {
            let of_session = ["backend_pid", "settings", "user", "version"].contains(&input.as_str());
            assert!(of_session || snapshot.input(input).is_some(), "{text} needs {input}");
        }
    }
}
