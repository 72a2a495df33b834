use proptest::prelude::*;

use super::*;

/// A statement's parts as one line of text.
fn shown(sql: &str) -> String {
    match classify(sql) {
        Ok(ParsedStatement::Select { text, explain: None }) => format!("select [{text}]"),
        Ok(ParsedStatement::Select { text, explain: Some(Explain::Plan) }) => format!("explain [{text}]"),
        Ok(ParsedStatement::Select { text, explain: Some(Explain::Analyze) }) => format!("analyze [{text}]"),
        Ok(ParsedStatement::ExplainWrite(head)) => format!("{:?} of [{}]", head.explain, head.sql.trim_start()),
        Ok(ParsedStatement::ShowTables { .. }) => "show tables".to_owned(),
        Ok(ParsedStatement::Access(statement)) => statement.tag.to_owned(),
        Ok(ParsedStatement::Describe { table, .. }) => format!("describe [{table}]"),
        Ok(ParsedStatement::CreateTable(create)) => {
            let CreateTable { sql, name, existing, placement, .. } = create;
            let if_not_exists = existing == Existing::Keep;
            format!("create [{name}] {if_not_exists} {placement:?} [{sql}]")
        }
        Ok(ParsedStatement::Copy(copy)) => format!("{copy:?}"),
        Ok(ParsedStatement::Catalog(CatalogStatement::Drop { names, if_exists, .. })) => {
            format!("drop [{}] {if_exists}", names[0])
        }
        Ok(ParsedStatement::CreateSequence { name, .. } | ParsedStatement::CreateType { name, .. }) => {
            format!("create {name}")
        }
        Ok(ParsedStatement::Catalog(statement)) => statement.tag().to_owned(),
        Ok(ParsedStatement::AlterTable(AlterTable { table, alterations, .. })) => match alterations.as_slice() {
            [Alteration::Column(_, AlterAction::Add { definition, if_not_exists })] => {
                format!("add [{table}] {if_not_exists} [{definition}]")
            }
            [Alteration::Column(column, action)] => format!("alter [{column}] {action:?}"),
            all => format!("{} alterations", all.len()),
        },
        Ok(ParsedStatement::Truncate { tables, .. }) => format!("truncate {} tables", tables.len()),
        Ok(ParsedStatement::WithWrites(with)) => format!("with {} steps", with.shapes.len()),
        Ok(ParsedStatement::CreateTableAs(create)) => {
            let CreateTable { sql, name, existing, placement, .. } = create;
            let if_not_exists = existing == Existing::Keep;
            format!("create [{name}] {if_not_exists} {placement:?} as [{sql}]")
        }
        Ok(ParsedStatement::InsertSelect(insert) | ParsedStatement::InsertValues(insert)) => {
            let Insert { table, columns, by_name, rows, .. } = insert;
            format!("insert [{table}] {}{columns:?} [{rows}]", if by_name { "by name " } else { "" })
        }
        Ok(ParsedStatement::Change(change)) => {
            let of = |range: &Range<usize>| sql[range.clone()].to_owned();
            let Change { table, alias, with, target, others, set, filter, .. } = change;
            let with = with.as_ref().map(|with| format!("[{}] ", of(with))).unwrap_or_default();
            let set = set
                .map(|set| set.iter().map(|(column, value)| format!("{column} = {}", of(value))).collect::<Vec<_>>());
            let (others, filter) = (others.as_ref().map(of), filter.as_ref().map(of));
            format!("{with}change [{table}] {alias} [{}] {others:?} {set:?} {filter:?}", of(&target))
        }
        Ok(ParsedStatement::AlterOptions { changes, .. }) => format!("options {changes:?}"),
        Ok(ParsedStatement::CreateMaterializedView(view)) => {
            format!("{:?} {} {} [{}]", view.refresh, view.keeps_history, view.with_data, view.sql)
        }
        Ok(ParsedStatement::Refresh { name }) => format!("refresh [{name}]"),
        Err(HeadError::Refused { what, .. }) => format!("refused {what}"),
        Err(error) => format!("error {error}"),
    }
}

#[test]
fn statements_are_recognised_by_their_first_words() {
    for (sql, expected) in [
        ("SELECT 1", "select [SELECT 1]"),
        (" /* x */ select ';' ; ", "select [select ';']"),
        ("WITH a AS (SELECT 1) FROM a", "select [WITH a AS (SELECT 1) FROM a]"),
        ("((SELECT 1))", "select [((SELECT 1))]"),
        ("from t", "select [from t]"),
        ("PIVOT t ON a IN (1, 2)", "select [PIVOT t ON a IN (1, 2)]"),
        ("EXPLAIN UNPIVOT t ON a, b", "explain [UNPIVOT t ON a, b]"),
        ("EXPLAIN SELECT 1;", "explain [SELECT 1]"),
        ("explain analyze SELECT 1", "analyze [SELECT 1]"),
        ("SHOW TABLES", "show tables"),
        ("DESCRIBE main.\"T x\"", "describe [T x]"),
        ("DESCRIBE SELECT 1", "select [DESCRIBE SELECT 1]"),
        ("DESCRIBE raftduck.kv", "describe [raftduck.kv]"),
        ("DESCRIBE raftduck", "describe [raftduck]"),
        (
            "CREATE TABLE IF NOT EXISTS main.t (a INT, b DECIMAL(3, 1) DEFAULT (1)) PARTITIONED BY (\"b\")",
            "create [t] true By(\"b\") [CREATE TABLE t (a INT, b DECIMAL(3, 1) DEFAULT (1))]",
        ),
        ("create table \"select\" (a int)", "create [select] false Unsaid [CREATE TABLE \"select\" (a int)]"),
        ("DROP TABLE IF EXISTS t", "drop [t] true"),
        ("ALTER TABLE t ADD COLUMN IF NOT EXISTS c INT DEFAULT 0", "add [t] true [c INT DEFAULT 0]"),
        (
            "ALTER TABLE t ALTER c TYPE USING f(c, 1) -- why",
            r#"alter [c] SetType { kind: None, using: Some("f(c, 1)") }"#,
        ),
        ("ALTER TABLE t ADD c DECIMAL(3,1)", "add [t] false [c DECIMAL(3,1)]"),
        ("INSERT INTO t VALUES (1, ';'), (2, 'x')", "insert [t] None [VALUES (1, ';'), (2, 'x')]"),
        ("INSERT INTO t (a, \"b c\") VALUES (1, 2)", "insert [t] Some([\"a\", \"b c\"]) [VALUES (1, 2)]"),
        ("INSERT INTO t (SELECT 1)", "insert [t] None [(SELECT 1)]"),
        ("INSERT INTO t FROM a JOIN b ON conflict = 1", "insert [t] None [FROM a JOIN b ON conflict = 1]"),
        ("INSERT INTO t (values) VALUES (1)", "insert [t] Some([\"values\"]) [VALUES (1)]"),
        ("INSERT INTO t (Values, b) SELECT 1, 2", "insert [t] Some([\"Values\", \"b\"]) [SELECT 1, 2]"),
        ("INSERT INTO t (VALUES (1))", "insert [t] None [(VALUES (1))]"),
        ("INSERT INTO t (a) WITH b AS (SELECT 1) FROM b", "insert [t] Some([\"a\"]) [WITH b AS (SELECT 1) FROM b]"),
        ("INSERT INTO t BY NAME SELECT 1 AS a", "insert [t] by name None [SELECT 1 AS a]"),
        ("INSERT INTO t BY NAME (SELECT 1 AS a)", "insert [t] by name None [(SELECT 1 AS a)]"),
        ("INSERT INTO t BY POSITION SELECT 1", "insert [t] None [SELECT 1]"),
        ("CREATE TABLE t AS FROM u", "create [t] false Unsaid as [FROM u]"),
        ("CREATE TABLE t (a INT) WITH (Replicated)", "create [t] false Everywhere [CREATE TABLE t (a INT)]"),
        ("CREATE TABLE t WITH (replicated) AS FROM u", "create [t] false Everywhere as [FROM u]"),
        (
            "CREATE TABLE IF NOT EXISTS t PARTITIONED BY (a) AS (SELECT 1 AS a);",
            "create [t] true By(\"a\") as [(SELECT 1 AS a)]",
        ),
    ] {
        assert_eq!(shown(sql), expected, "{sql}");
    }
}

#[test]
fn updates_and_deletes_are_split_into_parts() {
    for (sql, expected) in [
        ("DELETE FROM t", "change [t] t [t] None None None"),
        ("TRUNCATE TABLE main.t;", "change [t] t [main.t] None None None"),
        ("delete from \"T x\" y where y.a = 1 -- all", "change [T x] y [\"T x\" y] None None Some(\"y.a = 1\")"),
        ("DELETE FROM `T x` y WHERE `it's` = 1", "change [T x] y [`T x` y] None None Some(\"`it's` = 1\")"),
        (
            "DELETE FROM t AS x USING u JOIN v USING (k), w WHERE x.k = u.k",
            "change [t] x [t AS x] Some(\"u JOIN v USING (k), w\") None Some(\"x.k = u.k\")",
        ),
        (
            "UPDATE t SET a = a + 1, \"b\" = (SELECT max(a) FROM u WHERE u.k = t.k) WHERE a IS DISTINCT FROM b",
            "change [t] t [t] None Some([\"a = a + 1\", \"b = (SELECT max(a) FROM u WHERE u.k = t.k)\"]) \
             Some(\"a IS DISTINCT FROM b\")",
        ),
        (
            "UPDATE t x SET x.a = x.a IS NOT DISTINCT FROM 1 FROM u WHERE u.k = x.k",
            "change [t] x [t x] Some(\"u\") Some([\"a = x.a IS NOT DISTINCT FROM 1\"]) Some(\"u.k = x.k\")",
        ),
        ("DELETE FROM t WHERE a = 1 LIMIT 1", "error at byte 26: the end of the statement expected"),
        ("DELETE FROM t WHERE a = 1LIMIT 1", "error at byte 25: the end of the statement expected"),
        ("UPDATE t SET a = 1WHERE b = 2", "change [t] t [t] None Some([\"a = 1\"]) Some(\"b = 2\")"),
        ("DELETE FROM t WHERE a UNION SELECT 1, 2, 3", "error at byte 22: the end of the statement expected"),
        ("DELETE FROM t WHERE a) OR (b", "error at byte 21: an opening bracket before expected"),
        ("DELETE FROM t WHERE", "error at byte 19: an expression expected"),
        ("DELETE FROM t LIMIT", "error at byte 14: the end of the statement expected"),
        ("TRUNCATE t WHERE", "error at byte 11: the end of the statement expected"),
        (
            "UPDATE t SET (a, t.b) = (f(1, 2), DEFAULT), c = 3 WHERE d = 4",
            "change [t] t [t] None Some([\"a = f(1, 2)\", \"b = DEFAULT\", \"c = 3\"]) Some(\"d = 4\")",
        ),
        ("UPDATE t SET (a, b) = ROW (1, 2)", "change [t] t [t] None Some([\"a = 1\", \"b = 2\"]) None"),
        ("UPDATE t SET (a, b) = (1)", "error at byte 24: ',' and a value for each column expected"),
        ("UPDATE t SET (a, b) = (1, 2, 3)", "error at byte 27: ')' after one value for each column expected"),
        ("UPDATE t SET (a, b) = (SELECT 1, 2)", "refused SET of several columns by one query"),
        ("UPDATE t SET (a, A) = (1, 2)", "error at byte 18: a column that SET has not named before expected"),
        ("UPDATE t SET a = 1, A = 2", "error at byte 22: a column that SET has not named before expected"),
        ("UPDATE t SET a = , b = 2", "error at byte 17: an expression expected"),
        ("UPDATE t SET s.x = 1", "refused SET of a part of a column"),
        ("DELETE FROM t WHERE t.order = 1", "change [t] t [t] None None Some(\"t.order = 1\")"),
        ("UPDATE EXTENSIONS", "error at byte 17: SET expected"),
    ] {
        assert_eq!(shown(sql), expected, "{sql}");
    }
}

#[test]
fn a_with_clause_may_come_before_a_change() {
    for (sql, expected) in [
        ("WITH w AS (SELECT 1) DELETE FROM t", "[WITH w AS (SELECT 1)] change [t] t [t] None None None"),
        (
            "/* w */ with RECURSIVE w(a) USING KEY (a) AS (SELECT 1), \"x)\" AS MATERIALIZED (SELECT ')') -- DELETE\n\
             UPDATE t SET a = 1 FROM w;",
            "[with RECURSIVE w(a) USING KEY (a) AS (SELECT 1), \"x)\" AS MATERIALIZED (SELECT ')')] \
             change [t] t [t] Some(\"w\") Some([\"a = 1\"]) None",
        ),
        // These words are names here.
        ("WITH w AS (SELECT 1) SELECT (1) delete", "select [WITH w AS (SELECT 1) SELECT (1) delete]"),
        ("WITH w AS (SELECT (1) update) FROM w", "select [WITH w AS (SELECT (1) update) FROM w]"),
        ("EXPLAIN WITH w AS (SELECT 1) DELETE FROM t", "Plan of [WITH w AS (SELECT 1) DELETE FROM t]"),
        ("EXPLAIN WITH w AS (DELETE FROM t RETURNING a) FROM w", "refused EXPLAIN of a write within WITH"),
        ("WITH w AS (SELECT 1) DELETE FROM t; FROM w", "error at byte 36: one statement at a time"),
        ("INSERT INTO t BY NAME VALUES (1)", "refused VALUES after BY NAME"),
        ("WITH q AS (FROM t), w AS (DELETE FROM t USING q) INSERT INTO u FROM q", "with 2 steps"),
        (
            "WITH w AS (SELECT 1) INSERT INTO t SELECT 1) x, (FROM w",
            "error at byte 43: an opening bracket before expected",
        ),
    ] {
        assert_eq!(shown(sql), expected, "{sql}");
    }
}

/// The place of an error in the query is also its place in the statement.
#[test]
fn a_with_clause_before_an_insert_becomes_a_part_of_its_query() {
    for (query, is_subquery) in [
        ("SELECT a, 2 AS a FROM w -- all", false),
        ("(SELECT 1)", false),
        ("WITH x AS (FROM w) FROM x", true),
        ("(WITH x AS (FROM w) FROM x)", true),
    ] {
        let sql = format!(" /* é */ WITH w AS (SELECT 1 AS a) /* é */ INSERT INTO t (\"é\") {query}");
        let Ok(ParsedStatement::InsertSelect(insert)) = classify(&sql) else { panic!("{sql}") };
        assert_eq!(insert.columns, Some(vec!["é".to_owned()]));
        assert_eq!(insert.rows.find(query), sql.find(query));
        let words: Vec<&str> = insert.rows.split_whitespace().collect();
        let expected = if is_subquery { format!("FROM ({query} )") } else { query.to_owned() };
        assert_eq!(words.join(" "), format!("/* é */ WITH w AS (SELECT 1 AS a) {expected}"));
    }
}

#[test]
fn no_more_columns_are_set_than_a_table_has() {
    let set = |columns: usize| {
        let columns: Vec<String> = (0..columns).map(|column| format!("c{column} = 1")).collect();
        classify(&format!("UPDATE t SET {}", columns.join(", ")))
    };
    assert!(set(1_600).is_ok());
    assert!(matches!(set(1_601), Err(HeadError::Refused { .. })));
}

#[test]
fn brackets_count_outside_of_texts_and_only_while_they_are_open() {
    let flat = format!("SELECT '{}'{}", "(".repeat(500), ", (1)".repeat(500));
    assert!(classify(&flat).is_ok());
    let deep = format!("SELECT {}", "([{".repeat(22));
    assert_eq!(classify(&deep), Err(HeadError::TooDeep(7 + 64)));
}

#[test]
fn unsupported_statements_are_refused_by_name() {
    for (sql, expected) in [
        ("COPY t TO STDOUT", "refused COPY with STDIN or STDOUT"),
        ("ATTACH ':memory:'", "refused ATTACH"),
        ("PRAGMA version", "refused PRAGMA"),
        ("SET threads = 1", "refused SET"),
        ("CHECKPOINT", "refused CHECKPOINT"),
        ("BEGIN", "refused BEGIN"),
        ("CALL pragma_version()", "refused CALL"),
        ("INSTALL httpfs", "refused INSTALL"),
        ("CREATE MACRO m(a INT) AS 1, (a TEXT) AS 2", "refused overloading by type"),
        ("CREATE OR REPLACE TABLE IF NOT EXISTS t (a INT)", "refused OR REPLACE with IF NOT EXISTS"),
        ("CREATE TABLE t (a INT) AS SELECT 1", "refused CREATE TABLE (…) AS"),
        ("CREATE TABLE t AS 1", "error at byte 18: a query expected"),
        ("CREATE TABLE x.y.t (a INT)", "refused another database"),
        ("CREATE TABLE t (a INT, b INT) PARTITIONED BY (a, b)", "refused a partition key of several columns"),
        (
            "CREATE TABLE t (a INT) PARTITIONED BY (a) WITH (replicated)",
            "refused PARTITIONED BY or WITH behind another",
        ),
        ("CREATE TABLE t WITH (fillfactor = 70) AS SELECT 1", "refused this option of a table"),
        ("ALTER TABLE t SET SORTED BY (a)", "refused this change of a table"),
        ("DROP TRIGGER v", "refused this DROP"),
        ("EXPLAIN (FORMAT json) SELECT 1", "refused this option of EXPLAIN"),
        ("EXPLAIN ANALYZE DROP TABLE t", "refused EXPLAIN of this statement"),
        ("EXPLAIN CREATE TABLE t (a INT)", "refused EXPLAIN of this statement"),
        ("EXPLAIN EXPLAIN DELETE FROM t", "refused EXPLAIN of this statement"),
        ("", "error the statement is empty"),
        (" -- nothing", "error the statement is empty"),
        ("SELECT 1; SELECT 2", "error at byte 10: one statement at a time"),
        ("INSERT INTO t VALUES (1); DROP TABLE t", "error at byte 26: one statement at a time"),
        ("ALTER TABLE t ADD c INT, d INT", "refused this change of a table"),
        ("ALTER TABLE t ADD c INT); DROP TABLE t", "error at byte 26: one statement at a time"),
        ("ALTER TABLE t ADD c INT) (", "error at byte 23: a column's definition expected"),
        ("SELECT 'x", "error at byte 7: the end of a quote or comment that begins here expected"),
        ("SELECT \"\"\"x", "error at byte 7: the end of a quote or comment that begins here expected"),
        ("SELECT 1 AS \"\"", "error at byte 12: a name between these quotes expected"),
    ] {
        assert_eq!(shown(sql), expected, "{sql}");
    }
}

#[test]
fn a_materialized_view_has_options_before_its_query_and_after_it() {
    for (rest, expected) in [
        ("AS WITH data AS (FROM t) FROM data WITH NO DATA", "None false false [WITH data AS (FROM t) FROM data]"),
        ("WITH (refresh = '1 Hour') AS FROM t WITH DATA", r#"Some(Every("1 hour")) false true [FROM t]"#),
        ("(a) WITH (keep_history, refresh = 'incremental') AS FROM t", "Some(Incremental) true true [FROM t]"),
        ("WITH (keep_history = 'false') AS FROM t", "None false true [FROM t]"),
        ("WITH (keep_history = 2) AS FROM t", "error at byte 48: true or false expected"),
        (
            "WITH (timescaledb.continuous, tsdb.materialized_only = 'true') AS FROM t",
            "Some(Incremental) false true [FROM t]",
        ),
        ("WITH (timescaledb.continuous = false) AS FROM t", "None false true [FROM t]"),
        ("WITH (timescaledb.other) AS FROM t", "refused this option of TimescaleDB"),
        ("WITH (fillfactor = 2) AS FROM t", "refused this option of a materialized view"),
    ] {
        assert_eq!(shown(&format!("CREATE MATERIALIZED VIEW v {rest}")), expected, "{rest}");
    }
    assert_eq!(shown("CALL refresh_continuous_aggregate('s.v', NULL, now())"), "refresh [s.v]");
    assert_eq!(shown("REFRESH MATERIALIZED VIEW CONCURRENTLY s.v WITH DATA"), "refresh [s.v]");
}

proptest! {
    #[test]
    fn no_input_makes_it_panic(sql in ".{0,100}") {
        let _ = classify(&sql);
    }

    #[test]
    fn no_words_make_it_panic(words in prop::collection::vec(
        prop::sample::select(vec![
            "CREATE", "TABLE", "IF", "NOT", "EXISTS", "t", "(", ")", ",", ";", "PARTITIONED", "BY", "INSERT", "INTO", "VALUES",
            "WITH", "REPLICATED", "MATERIALIZED", "VIEW", "REFRESH", "DATA",
            "UPDATE", "SET", "DELETE", "FROM", "WHERE", "USING", "=", "ALTER", "ADD", "COLUMN", "DROP", "SELECT", "AS", ".", "\"q\"", "'s'", "EXPLAIN", "DESCRIBE", "SHOW", "[", "}",
        ]), 0..14)) {
        let sql = words.join(" ");
        let _ = classify(&sql);
    }
}
