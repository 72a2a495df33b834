use std::sync::Arc;

use arrow::array::{AsArray, Int64Array, RecordBatch, StringArray};
use raftduck_model::{Column, SchemaVersion, TableId};

use super::*;
use crate::instance::{self, InstanceLimits};
use crate::process::checked::CheckedStatements;

type Frame = (u8, Vec<u8>);

const PLAN: Frame = (request_tag::PLAN, Vec::new());
const RUN: Frame = (request_tag::RUN, Vec::new());
const VIEW_BYTES: usize = 4 << 20;

fn open() -> Connection {
    instance::open(&InstanceLimits { memory_bytes: 256 << 20, threads: 4, io_threads: 0, spill: None }).unwrap()
}

/// A table with the column `a`.
fn table(name: &str, kind: &str) -> Table {
    let column = Column::new("a", kind.parse().unwrap());
    Table { id: TableId(1), name: name.into(), version: SchemaVersion(1), columns: vec![column], ..Table::default() }
}

fn declare(name: &str, kind: &str) -> Frame {
    (request_tag::TABLE, serde_json::to_vec(&table(name, kind)).unwrap())
}

fn send(number: u32, rows: &RecordBatch) -> Frame {
    (request_tag::ROWS, [&number.to_le_bytes()[..], &batch::encode(rows).unwrap()].concat())
}

fn numbers(values: impl IntoIterator<Item = Option<i64>>) -> RecordBatch {
    RecordBatch::try_from_iter([("a", Arc::new(Int64Array::from_iter(values)) as _)]).unwrap()
}

/// The numbers from 1 to `count`.
fn up_to(count: i64) -> RecordBatch {
    numbers((1..=count).map(Some))
}

/// Returns the statement if it was prepared, and the bytes of the responses.
fn load<'a>(tables: &mut StatementTables<'a>, sql: &str, frames: &[Frame]) -> (Option<Prepared<'a>>, Vec<u8>) {
    let (mut input, mut output) = (Vec::new(), Vec::new());
    frames.iter().for_each(|(tag, bytes)| write_frame(&mut input, *tag, bytes).unwrap());
    let max_view_rows = CheckedStatements::default().check(tables.connection, sql).unwrap().max_view_rows;
    (tables.load(sql, max_view_rows, &mut input.as_slice(), &mut output).unwrap(), output)
}

/// Runs a statement that returns one number. Returns that, and the names of the tables that were views.
fn run(tables: &mut StatementTables<'_>, sql: &str, frames: &[Frame]) -> (i64, String) {
    let mut planned = load(tables, sql, &[frames, &[RUN]].concat()).0.unwrap();
    let number = planned.statement.query_row([], |row| row.get(0)).unwrap();
    let views = tables.incoming.iter().filter(|incoming| incoming.view.is_some());
    let views = views.map(|incoming| incoming.table.name.as_str()).collect();
    drop(planned);
    tables.clear().unwrap();
    (number, views)
}

#[test]
fn a_statement_is_not_prepared_for_the_tables_of_an_earlier_one() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    let (sql, declared) = ("SELECT sum(a)::BIGINT FROM t", declare("t", "BIGINT"));
    assert_eq!(run(&mut tables, sql, &[declared.clone(), PLAN, send(0, &up_to(3))]), (6, "t".into()));
    assert!(load(&mut tables, sql, &[PLAN, declared, RUN]).0.is_none());
}

#[test]
fn views_become_tables_when_the_memory_for_them_is_full() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    let sql = "SELECT (sum(a) + (SELECT count(*) FROM u))::BIGINT FROM t";
    // Each statement finds what the one before has left.
    for (batches, views) in [(1, "tu"), (9, ""), (0, "tu"), (2, "tu"), (9, ""), (9, "")] {
        let mut frames = vec![declare("t", "BIGINT"), declare("u", "BIGINT"), PLAN, send(1, &up_to(7))];
        frames.extend(vec![send(0, &up_to(100_000)); batches]);
        frames.push(send(0, &up_to(1)));
        assert_eq!(run(&mut tables, sql, &frames), (batches as i64 * 5_000_050_000 + 8, views.into()));
    }
}

#[test]
fn floating_point_numbers_that_are_read_twice_get_a_table() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    let twice = "SELECT count(*) FROM sums WHERE a = (SELECT max(a) FROM sums)";
    for (sql, kind, views) in
        [(twice, "DOUBLE", ""), (twice, "BIGINT", "sums"), ("SELECT count(a) FROM sums", "DOUBLE", "sums")]
    {
        assert_eq!(run(&mut tables, sql, &[declare("sums", kind), PLAN]), (0, views.into()), "{sql} {kind}");
    }
}

/// Regression: on views, such joins ran out of time or memory, and recursions took fifty times as long.
#[test]
fn several_joins_and_recursions_get_tables() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    let recursion = "(WITH RECURSIVE r(n) AS (FROM u UNION SELECT a FROM r JOIN t ON a = n) FROM r)";
    for (from, rows, views) in [
        ("t JOIN u USING (a)", 20_000, "tu"),
        ("(FROM t) WHERE a IN (FROM u)", 20_000, "tu"),
        (r#"t JOIN u USING (a) WHERE a::TEXT <> '"type":"JOIN"'"#, 20_000, "tu"),
        ("t JOIN u USING (a) WHERE a < (SELECT max(a) FROM t)", 20_000, "tu"),
        ("t, u, t AS v WHERE t.a = u.a AND u.a = v.a", 20_000, ""),
        ("t JOIN u USING (a) WHERE a IN (FROM t)", 20_000, ""),
        ("t JOIN u USING (a) WHERE a IN (FROM t)", 100, "tu"),
        (recursion, 100, ""),
    ] {
        let sql = format!("SELECT count(*) FROM {from}");
        let frames = [declare("t", "BIGINT"), declare("u", "BIGINT"), PLAN, send(0, &up_to(rows)), send(1, &up_to(50))];
        assert_eq!(run(&mut tables, &sql, &frames), (50, views.into()), "{sql}");
    }
}

/// Regression: it was refused, since DuckDB did not know the smallest and the largest value.
#[test]
fn a_function_that_needs_statistics_gets_them() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    let (sql, rows) = ("SELECT bit_length(BITSTRING_AGG(a)) FROM t", numbers([Some(3), Some(9)]));
    load(&mut tables, sql, &[declare("t", "BIGINT"), PLAN, send(0, &rows), RUN]);
    assert_eq!(connection.query_row(sql, [], |row| row.get(0)), Ok(7));
}

#[test]
fn values_of_every_type_compare_like_their_constants() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    let uuid = "'ffffffff-0000-4000-8000-00000000000A'";
    for (kind, value) in [
        ("HUGEINT", "-99999999999999999999999999999999999999"),
        ("UBIGINT", "18446744073709551615"),
        ("DECIMAL(4,2)", "-1.5"),
        ("DOUBLE", "'nan'"),
        ("BOOLEAN", "true"),
        ("VARCHAR", "'ä' || chr(0) || repeat('x', 20)"),
        ("BLOB", r"'\xff'"),
        ("DATE", "'infinity'"),
        ("TIME", "'24:00'"),
        ("TIMESTAMP", "'-infinity'"),
        ("INTERVAL", "'1 month -1 hour'"),
        ("INTERVAL[]", "['1 month']"),
        ("UUID", uuid),
        ("STRUCT(b INTERVAL)", "{b: '2 days'}"),
    ] {
        let value = format!("CAST({value} AS {kind})");
        let rows = arrow_result::answer(&connection, &format!("VALUES ({value}), (NULL)")).unwrap();
        let is_equal = format!("a = {value} AND typeof(a) = typeof({value})");
        let sql = format!("SELECT 10 * (SELECT count(*) FROM t WHERE {is_equal}) + count(*) FROM t WHERE a IS NULL");
        assert_eq!(run(&mut tables, &sql, &[declare("t", kind), PLAN, send(0, &rows)]).0, 11, "{kind}");
    }
}

#[test]
fn distinct_values_are_returned_as_rows_unless_there_are_too_many() {
    let connection = open();
    let mut tables = StatementTables::new(&connection, 4 * VIEW_BYTES).unwrap();
    let mut keys_of = |sql: &str, values: &[Option<i64>]| {
        let texts = StringArray::from_iter(values.iter().map(|value| value.map(|number| format!("{number:0100}"))));
        let rows = RecordBatch::try_from_iter([("a", Arc::new(texts) as _)]).unwrap();
        let keys = (request_tag::KEYS, br#"["t", "a"]"#.to_vec());
        let (_, output) = load(&mut tables, sql, &[declare("t", "VARCHAR"), send(0, &rows), keys, RUN]);
        tables.clear().unwrap();
        let keys = Some(read_frame(&mut output.as_slice()).unwrap().1).filter(|keys| !keys.is_empty())?;
        let keys = batch::decode(keys, &arrow_schema::of_answer(&table("keys", "VARCHAR"))).unwrap();
        let keys = keys.column(0).as_string::<i32>().iter();
        let mut keys: Vec<i64> = keys.map(|key| key.unwrap().parse().unwrap()).collect();
        keys.sort_unstable();
        Some(keys)
    };
    let different = Vec::from_iter((0..60_000).map(Some));
    // The first statement reads a view, and the second one a table.
    for sql in ["FROM t", "SELECT stats(a) FROM t"] {
        assert_eq!(keys_of(sql, &[Some(5), None, Some(2), Some(5)]), Some(vec![2, 5]));
        assert_eq!(keys_of(sql, &[None]), Some(Vec::new()));
        assert_eq!(keys_of(sql, &[]), Some(Vec::new()));
        assert_eq!(keys_of(sql, &different[..30_000]).map(|keys| keys.len()), Some(30_000));
        assert_eq!(keys_of(sql, &different), None);
        // These are too many rows to be kept for their keys.
        assert_eq!(keys_of(sql, &[None, Some(1), Some(2)].repeat(30_000)), Some(vec![1, 2]));
    }
}

#[test]
fn a_statement_whose_views_became_tables_begins_with_tables() {
    let (connection, mut checked, sql) = (open(), CheckedStatements::default(), "FROM t");
    let mut tables = StatementTables::new(&connection, VIEW_BYTES).unwrap();
    for (batches, expected) in [(9, true), (1, false)] {
        let frames = [vec![declare("t", "BIGINT")], vec![send(0, &up_to(100_000)); batches], vec![RUN]].concat();
        load(&mut tables, sql, &frames);
        assert_eq!(tables.have_replaced_views, expected);
        tables.clear().unwrap();
    }
    assert_ne!(checked.check(&connection, sql).unwrap().max_view_rows, 0);
    checked.needs_tables(sql);
    assert_eq!(checked.check(&connection, sql).unwrap().max_view_rows, 0);
}
