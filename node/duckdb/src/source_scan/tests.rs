use arrow::array::{
    ArrayRef, AsArray, Date32Array, DictionaryArray, Int32Array, StringArray, TimestampMicrosecondArray,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Int32Type, TimestampMicrosecondType};
use duckdb::Connection;
use raftduck_model::bounds::Value;
use raftduck_rows::arrow_schema;

use super::*;
use crate::instance::{self, InstanceLimits};

const ROWS: i32 = 240;

/// Skips each row that the condition excludes, so that any mistake in it shows.
struct Exact(RecordBatch);
struct Once(Mutex<Option<Batches>>);

impl Source for Exact {
    fn rows(&self) -> u64 {
        self.0.num_rows() as u64
    }

    fn scan(&self, columns: &[usize], condition: &Condition) -> Result<Arc<dyn Scan>, String> {
        let value = |row: usize, column: usize| match (column, self.0.column(column)) {
            (_, array) if array.is_null(row) => None,
            (0, array) => Some(Value::Int(array.as_primitive::<Int32Type>().value(row).into())),
            (1, array) => Some(Value::Text(array.as_string::<i32>().value(row).to_owned())),
            (2, array) => Some(Value::Int(array.as_primitive::<Date32Type>().value(row).into())),
            (_, array) => Some(Value::Int(array.as_primitive::<TimestampMicrosecondType>().value(row).into())),
        };
        let kept = (0..self.0.num_rows()).filter(|row| condition.may_hold(|it| Some(Bounds::of(value(*row, it)))));
        let rows = Vec::from_iter(kept.map(|row| Ok(self.0.project(columns).unwrap().slice(row, 1))));
        Ok(Arc::new(Once(Mutex::new(Some(Box::new(rows.into_iter()))))))
    }
}

impl Scan for Once {
    fn threads(&self) -> usize {
        2
    }

    fn next(&self) -> Result<Option<Batches>, String> {
        Ok(self.0.lock().take())
    }
}

/// The view `s`, and the table `t` with the same rows: one for each hour.
fn open() -> (Connection, SourceScan) {
    use ColumnType::{Date, Integer, Timestamp, TimestampTz, Varchar};
    let columns = [("n", Integer), ("name", Varchar), ("day", Date), ("ts", Timestamp), ("tz", TimestampTz)];
    let table = Table { columns: columns.map(|(name, kind)| Column::new(name, kind)).into(), ..Table::default() };
    let times = TimestampMicrosecondArray::from_iter_values((0..ROWS).map(|row| i64::from(row) * 3_600_000_000));
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int32Array::from_iter((0..ROWS).map(|row| (row % 60 != 7).then_some(row)))),
        Arc::new(StringArray::from_iter_values((0..ROWS).map(|row| format!("n{row}")))),
        Arc::new(Date32Array::from_iter_values((0..ROWS).map(|row| row / 24))),
        Arc::new(times.clone()),
        Arc::new(times.with_timezone("+00:00")),
    ];
    let rows = RecordBatch::try_new(arrow_schema::of_table(&table), columns).unwrap();
    let limits = InstanceLimits { memory_bytes: 1 << 28, threads: 2, io_threads: 0, spill: None };
    let (connection, scan) = (instance::open(&limits).unwrap(), SourceScan::new(rows.schema(), Arc::new(Exact(rows))));
    let scan = scan.unwrap();
    connection.execute_batch(&format!("CREATE VIEW s AS {}; CREATE TABLE t AS FROM s", scan.select(&table))).unwrap();
    assert_eq!(scan.take_read().rows, ROWS as u64);
    (connection, scan)
}

fn answer(connection: &Connection, sql: &str) -> String {
    connection
        .query_row(&format!("SELECT list(q ORDER BY q)::TEXT || '' FROM ({sql}) q"), [], |row| row.get(0))
        .unwrap()
}

#[test]
fn a_source_may_skip_what_a_filter_excludes() {
    let (connection, scan) = open();
    for (filter, most) in [
        ("n = 3", 1),
        ("10 > n AND name <> 'n2'", 9),
        ("n BETWEEN 20 AND 29 OR n IS NULL", 14),
        ("n IN (1, 5, 200)", 3),
        ("name = 'n17' OR name >= 'n98'", 3),
        ("NOT (n > 4 AND name < 'n5')", 60),
        ("day = '1970-01-03'", 24),
        ("day < TIMESTAMP '1970-01-02 03:00:00'", 48),
        ("tz < TIMESTAMP '1970-01-02 03:00:00'", 27),
        ("date_trunc('day', tz) >= '1970-01-10'", 24),
        ("ts::DATE = '1970-01-05'", 25),
        ("ts::DATE < 'infinity' AND n % 2 = 0 OR name LIKE 'n11%'", 240),
    ] {
        let [read, expected] = ["s", "t"].map(|it| answer(&connection, &format!("FROM {it} WHERE {filter}")));
        assert_eq!(read, expected, "{filter}");
        let rows = scan.take_read().rows;
        assert!(rows <= most, "{filter} has read {rows} rows");
    }
}

#[test]
fn each_mention_of_a_source_has_its_own_condition() {
    let (connection, _scan) = open();
    for sql in [
        "SELECT count(*) FROM @",
        "SELECT (SELECT sum(n) FROM @ WHERE n < 5) a, (SELECT sum(n) FROM @ WHERE n > 200) b, (SELECT sum(n) FROM @) c",
        "SELECT a.n, b.n FROM @ a JOIN @ b ON a.day = b.day WHERE a.n < 3 AND b.n > 20",
        "WITH w AS (FROM @) SELECT n FROM w WHERE n = 1 UNION ALL SELECT n FROM w WHERE n = 100",
        "FROM (SELECT n, count(*) OVER (PARTITION BY day) FROM @) WHERE n = 30",
        "FROM (FROM @ QUALIFY row_number() OVER (PARTITION BY day ORDER BY ts DESC) = 1) WHERE n < 40",
    ] {
        assert_eq!(answer(&connection, &sql.replace('@', "s")), answer(&connection, &sql.replace('@', "t")), "{sql}");
    }
}

/// Gives its batches as they are. Its only column is asked for.
struct Given(Vec<RecordBatch>);

impl Source for Given {
    fn rows(&self) -> u64 {
        self.0.iter().map(|batch| batch.num_rows() as u64).sum()
    }

    fn scan(&self, _: &[usize], _: &Condition) -> Result<Arc<dyn Scan>, String> {
        Ok(Arc::new(Once(Mutex::new(Some(Box::new(self.0.clone().into_iter().map(Ok)))))))
    }
}

#[test]
fn dictionaries_give_the_results_of_plain_texts() {
    let encoded = |distinct: usize, rows: usize| {
        let text = |place: usize| format!("{}{place}", "é".repeat(place % 9));
        let keys = (0..rows).map(|row| (distinct > 0 && row % 11 != 3).then(|| (row * 7 % distinct) as i32));
        let texts = Arc::new(StringArray::from_iter_values((0..distinct).map(text)));
        Arc::new(DictionaryArray::new(Int32Array::from_iter(keys), texts)) as ArrayRef
    };
    let plain = |array: &ArrayRef| cast(array, &DataType::Utf8).unwrap();
    let large = encoded(3_000, 9_000);
    let arrays =
        [encoded(5, 5_000), large.slice(1, 10), plain(&large), large.slice(4_001, 4_000), encoded(0, 3), encoded(4, 1)];
    let table = Table { columns: vec![Column::new("s", ColumnType::Varchar)], ..Table::default() };
    let (connection, _) = open();
    let _scans = [("encoded", arrays.to_vec()), ("plain", arrays.iter().map(plain).collect())].map(|(name, arrays)| {
        let batches = arrays.into_iter().map(|array| RecordBatch::try_from_iter([("s", array)]).unwrap());
        let scan = SourceScan::new(arrow_schema::of_table(&table), Arc::new(Given(batches.collect()))).unwrap();
        connection.execute_batch(&format!("CREATE VIEW {name} AS {}", scan.select(&table))).unwrap();
        scan
    });
    for sql in [
        "SELECT s, row_number() OVER () FROM @",
        "SELECT s, count(*) FROM @ GROUP BY s",
        "SELECT upper(s), length(s) FROM @ WHERE s LIKE '%é1%' OR s IS NULL",
        "WITH w AS MATERIALIZED (FROM @) SELECT count(*), max(a.s) FROM w a JOIN w b ON a.s = b.s || '1'",
    ] {
        let [encoded, plain] = ["encoded", "plain"].map(|view| answer(&connection, &sql.replace('@', view)));
        assert_eq!(encoded, plain, "{sql}");
    }
}
