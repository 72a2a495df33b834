use raftduck_model::{SchemaVersion, TableId};

use raftduck_model::Column;

use super::*;

#[test]
fn columns_are_read_as_duckdb_reads_them() {
    let scratch = Scratch::open().unwrap();
    let columns = scratch
        .read_definition(
            "CREATE TABLE t (a INT NOT NULL, \"b b\" TEXT DEFAULT 'x;''y', c DECIMAL(9, 2) DEFAULT -1.5, d INT[], \
             e STRUCT(x UUID, \"Y y\" DATE), f TIMESTAMP DEFAULT TIMESTAMP '2020-01-01 00:00:00', g BOOLEAN DEFAULT true, \
             h INT NOT NULL DEFAULT NULL::INTEGER)",
        )
        .unwrap().columns;
    let show = |it: &Column| format!("{} {} {} {}", it.name, it.kind, it.nullable, it.default.is_some());
    let shown: Vec<_> = columns.iter().map(show).collect();
    assert_eq!(
        shown,
        [
            "a INTEGER false false",
            "b b VARCHAR true true",
            "c DECIMAL(9,2) true true",
            "d INTEGER[] true false",
            "e STRUCT(x UUID, \"Y y\" DATE) true false",
            "f TIMESTAMP true true",
            "g BOOLEAN true true",
            "h INTEGER false false"
        ]
    );
}

#[test]
fn a_statement_is_planned_over_the_tables_that_it_names() {
    let scratch = Scratch::open().unwrap();
    let columns = scratch.read_definition("CREATE TABLE t (a INT, b TEXT)").unwrap().columns;
    let wide = Table { id: TableId(1), name: "t".into(), version: SchemaVersion(2), columns, ..Table::default() };
    let narrow = Table { columns: wide.columns[..1].to_vec(), version: SchemaVersion(1), ..wide.clone() };
    let answer = |table: &Table, sql: &str| {
        let columns = scratch.result_columns(sql, std::slice::from_ref(table)).unwrap();
        columns
            .map(|columns| columns.iter().map(|(name, kind)| format!("{name} {kind}")).collect::<Vec<_>>().join(", "))
    };
    for _ in 0..2 {
        assert_eq!(answer(&wide, "SELECT * FROM t").as_deref(), Some("a INTEGER, b VARCHAR"));
        assert_eq!(answer(&wide, "SELECT b AS c FROM t").as_deref(), Some("c VARCHAR"));
        assert_eq!(answer(&narrow, "SELECT * FROM t").as_deref(), Some("a INTEGER"));
        assert_eq!(answer(&narrow, "SELECT b FROM t"), None);
    }
}

#[test]
fn features_that_a_replicated_table_cannot_have_are_refused_by_name() {
    let scratch = Scratch::open().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("copy");
    for (sql, word) in [
        ("CREATE TABLE t (a INT UNIQUE)", "UNIQUE"),
        ("CREATE TABLE t (a INT, b INT REFERENCES t (a))", ""),
        ("CREATE TABLE t (a VARCHAR COLLATE NOCASE)", "COLLATE"),
        ("CREATE TABLE t (a VARCHAR DEFAULT (SELECT 'x'))", ""),
        ("CREATE TABLE t (a INT DEFAULT 'x')", "default"),
        ("CREATE TABLE t (a INTERVAL DEFAULT INTERVAL '3000000 hours')", "INTERVAL"),
        ("CREATE TABLE t (a INTERVAL[] DEFAULT ['1 day', '3000000 hours'])", "INTERVAL"),
        ("CREATE TABLE t (a VARIANT)", "use JSON"),
        ("CREATE TABLE t (_part INT)", "_part"),
        ("CREATE TABLE t AS SELECT 1 AS a", "SELECT"),
        ("CREATE TABLE t (a INT); CREATE TABLE u (a INT)", "more than one"),
        ("CREATE VIEW t AS SELECT 1 AS a", ""),
        ("CREATE TABLE t (a INT", ""),
        ("ATTACH '/tmp/x.duckdb'", ""),
        (&*format!("COPY (SELECT 1) TO '{}'", copy.display()), ""),
    ] {
        let error = scratch.read_definition(sql).unwrap_err().to_string();
        assert!(error.contains(word), "{sql}: {error}");
    }
    assert!(!copy.exists());
}

#[test]
fn quoted_words_are_names_and_texts() {
    let scratch = Scratch::open().unwrap();
    let sql = r#"CREATE TABLE t ("a COLLATE ""b" TEXT DEFAULT ' GENERATED ALWAYS AS '' COLLATE ')"#;
    let columns = scratch.read_definition(sql).unwrap().columns;
    assert_eq!(columns[0].name, r#"a COLLATE "b"#);
}

#[test]
fn a_select_goes_to_its_tree_and_back() {
    let scratch = Scratch::open().unwrap();
    let tree = scratch.parse("SELECT a + 1 AS b FROM t WHERE c = 'x'").unwrap();
    assert!(tree.contains("\"error\":false"));
    assert_eq!(scratch.unparse(&tree).unwrap(), "SELECT (a + 1) AS b FROM t WHERE (c = 'x')");
    assert!(scratch.parsed.lock().is_some());
    assert!(scratch.parse("SELEC 1").unwrap().contains("\"position\":\"0\""));
    assert!(scratch.parsed.lock().is_none());
}

#[test]
fn deep_and_long_statements_end_in_an_answer_or_an_error() {
    let scratch = Scratch::open().unwrap();
    for depth in [10, 100, 1_000, 20_000] {
        let _ = scratch.parse(&format!("SELECT {}1{}", "(".repeat(depth), ")".repeat(depth)));
        let _ = scratch.parse(&format!("SELECT 1{}", "+1".repeat(depth)));
        let _ = scratch.parse(&format!("SELECT {}1{}", "[".repeat(depth), "]".repeat(depth)));
        let _ = scratch.parse(&format!("SELECT {}1", "NOT ".repeat(depth)));
        let _ = scratch.parse(&format!("{}1{}", "SELECT (".repeat(depth), ")".repeat(depth)));
    }
    assert!(scratch.parse("SELECT 1").is_ok());
}

#[test]
fn values_are_evaluated_once_to_arrow() {
    let scratch = Scratch::open().unwrap();
    let batch = scratch.evaluate_values("VALUES (1, 'a;b', NULL), (2, 'c', DATE '2020-01-02')").unwrap();
    assert_eq!((batch.num_rows(), batch.num_columns()), (2, 3));
    for bad in ["VALUES (1); VALUES (2)", "DELETE FROM t", "VALUES (1), (2, 3)", ""] {
        assert!(scratch.evaluate_values(bad).is_err(), "{bad}");
    }
}
