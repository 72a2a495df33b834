//! Runs statements whose memory DuckDB does not limit in processes whose memory the operating system limits. This
//! program is both the parent and the child.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[allow(dead_code, reason = "the suite uses the rest")]
#[path = "suite/support/mod.rs"]
mod support;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow::array::{ArrayRef, AsArray, Int32Array, RecordBatch, StringArray};
use arrow::datatypes::Int64Type;
use arrow::ipc::reader::StreamReader;
use parquet::arrow::ArrowWriter;
use raftduck_duckdb::system_memory::kernel_bytes;
use raftduck_duckdb::{
    IdleProcess, ParquetFile, ProcessAnswer, ProcessError, ProcessLimits, QueryError, QueryProcess, Scratch,
    SpillFolder, run_child,
};
use raftduck_model::{Column, SchemaVersion, Table, TableId};
use raftduck_rows::{arrow_schema, batch};
use support::types::all_types;
use support::*;

/// The same allocator as in `raftduck`, since the memory that it reserves counts.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

const LIMITS: ProcessLimits =
    ProcessLimits { memory_bytes: 512 << 20, threads: 2, time: Duration::from_secs(30), spill: None };

/// Runs a test, and prints that it has passed.
macro_rules! check {
    ($test:ident $($wait:tt)*) => {
        $test()$($wait)*;
        println!("test {} ... ok", stringify!($test));
    };
}

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("query-process") {
        return run_child(raftduck_engine::try_table);
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        check!(a_result_is_returned_unchanged.await);
        check!(nothing_of_one_statement_remains_for_the_next.await);
        check!(rows_that_are_too_long_for_one_frame_are_sent_in_several.await);
        check!(an_invalid_statement_is_reported_as_such.await);
        check!(exceeding_the_memory_limit_is_only_an_error.await);
        check!(unused_memory_does_not_grow_with_the_tables.await);
        check!(tables_and_sorts_beyond_the_memory_are_spilled.await);
        check!(rows_that_are_scanned_once_are_all_read_as_they_arrive.await);
        check!(memory_reserved_for_threads_does_not_count_against_the_statement.await);
        check!(a_late_statement_ends_at_its_time.await);
        check!(a_parquet_file_becomes_an_arrow_stream.await);
        check!(a_store_survives_queries_whose_texts_take_all_memory.await);
    });
    check!(a_child_has_no_environment_and_no_open_files);
    check!(a_scratch_in_a_child_process_answers_like_one_in_this_process);
    check!(a_statement_that_ends_its_scratch_is_refused_and_the_next_is_answered);
    check!(memory_kept_by_a_scratch_does_not_reduce_that_of_the_next_statement);
    check!(a_scratch_that_has_gone_bad_is_replaced);
    ExitCode::SUCCESS
}

async fn ask(sql: &str, limits: ProcessLimits) -> Result<Vec<RecordBatch>, ProcessError> {
    let exe = std::env::current_exe().unwrap();
    let mut process = QueryProcess::spawn(&exe, limits, sql, None).await?;
    let table = process.table(&events()).await?;
    process.rows(table, &batch::encode(&rows(0, 1_000)).unwrap()).await?;
    process.rows(table, &batch::encode(&rows(1_000, 1_000)).unwrap()).await?;
    rows_of(process.run().await?).await
}

async fn rows_of(mut answer: ProcessAnswer) -> Result<Vec<RecordBatch>, ProcessError> {
    let mut batches = Vec::new();
    while let Some(batch) = answer.next().await? {
        batches.push(batch);
    }
    Ok(batches)
}

async fn a_result_is_returned_unchanged() {
    let batches = ask("SELECT count(*), sum(k)::BIGINT FROM events WHERE v IS NOT NULL", LIMITS).await.unwrap();
    let kept = (0..2_000_i64).filter(|key| key % 7 > 0);
    let numbers = [0, 1].map(|column| batches[0].column(column).as_primitive::<Int64Type>().value(0));
    assert_eq!(numbers, [kept.clone().count() as i64, kept.sum()]);

    // Rows of every type, as a store returns them.
    let (table, written) = all_types();
    let (_folder, store) = fresh();
    apply(&store, 1, 1, set_schema(&table)).await;
    apply(&store, 1, 2, insert(&table, 1, &written)).await;
    let sql = "SELECT * FROM \"all types\" ORDER BY n";
    let (schema, answered) = run(&store, spec(sql, std::slice::from_ref(&table))).await.unwrap();
    let mut process = QueryProcess::spawn(&std::env::current_exe().unwrap(), LIMITS, sql, None).await.unwrap();
    let number = process.table(&table).await.unwrap();
    for rows in &answered {
        process.rows(number, &batch::encode(rows).unwrap()).await.unwrap();
    }
    let again = rows_of(process.run().await.unwrap()).await.unwrap();
    let [sent, got] = [&answered, &again].map(|batches| arrow::compute::concat_batches(&schema, batches).unwrap());
    for (column, field) in schema.fields().iter().enumerate() {
        assert_eq!(sent.column(column).to_data(), got.column(column).to_data(), "{}", field.name());
    }
}

/// Runs the same statement repeatedly, over tables of the same name with few or many rows, whose column has different
/// types.
async fn nothing_of_one_statement_remains_for_the_next() {
    const FEW: i32 = 3;
    const MANY: i32 = 200_000;
    let numbers = |count: i32| Arc::new(Int32Array::from_iter_values(0..count)) as ArrayRef;
    let texts = |count: i32| Arc::new(StringArray::from_iter_values((0..count).map(|i| format!("{i:06}")))) as ArrayRef;
    let mut idle = IdleProcess::start(&std::env::current_exe().unwrap(), LIMITS).await.unwrap();
    for (kind, values, is_planned_before) in [
        ("INTEGER", numbers(FEW), true),
        ("INTEGER", numbers(FEW + 1), false),
        ("VARCHAR", texts(FEW), true),
        ("VARCHAR", texts(MANY), true),
        ("VARCHAR", texts(MANY), false),
        ("INTEGER", numbers(MANY), false),
        ("INTEGER", numbers(0), true),
        ("INTEGER", numbers(FEW), true),
    ] {
        let column = Column::new("a", kind.parse().unwrap());
        let table = Table {
            id: TableId(1),
            name: "t".into(),
            version: SchemaVersion(1),
            columns: vec![column],
            ..Table::default()
        };
        let (count, last) = (values.len(), values.len().checked_sub(1));
        let rows = RecordBatch::try_new(arrow_schema::of_answer(&table), vec![values.clone()]).unwrap();

        let sql = "SELECT max(a) AS a, count(*) AS n FROM t";
        let mut process = idle.take(sql, None, LIMITS.time).await.unwrap();
        let number = process.table(&table).await.unwrap();
        if is_planned_before {
            process.plan().await.unwrap();
        }
        process.rows(number, &batch::encode(&rows).unwrap()).await.unwrap();
        let mut answer = process.run().await.unwrap();
        assert_eq!(answer.schema.field(0).metadata()[arrow_schema::TYPE_KEY], kind);
        let answered = answer.next().await.unwrap().unwrap();
        assert_eq!(answered.column(1).as_primitive::<Int64Type>().value(0), count as i64);
        let most =
            last.map_or_else(|| arrow::array::new_null_array(values.data_type(), 1), |last| values.slice(last, 1));
        assert_eq!(answered.column(0).to_data(), most.to_data(), "{count} of {kind}");
        assert!(answer.next().await.unwrap().is_none());
        idle = answer.into_idle().unwrap();
    }
}

async fn rows_that_are_too_long_for_one_frame_are_sent_in_several() {
    let exe = std::env::current_exe().unwrap();
    // Such rows are in memory several times while they are sent.
    let limits = ProcessLimits { memory_bytes: 2 << 30, ..LIMITS };
    let ask = async |sql| QueryProcess::spawn(&exe, limits.clone(), sql, None).await?.run().await;
    let answer = ask("SELECT repeat('x', 1000000 + range) AS x FROM range(80)").await.unwrap();
    let lengths: Vec<usize> = rows_of(answer).await.unwrap().iter().map(RecordBatch::num_rows).collect();
    assert_eq!(lengths, [4; 20]);
    let answer = ask("SELECT repeat('x', 68000000 + range) AS x FROM range(1)").await.unwrap();
    let error = rows_of(answer).await.err();
    assert!(matches!(&error, Some(ProcessError::Statement(why)) if why.contains("64 MiB")), "{error:?}");
}

async fn an_invalid_statement_is_reported_as_such() {
    for sql in ["SELEC 1", "SELECT nobody FROM events", "SELECT 1; SELECT 2", "COPY events TO '/tmp/x'"] {
        let error = ask(sql, LIMITS).await.err();
        assert!(matches!(error, Some(ProcessError::Statement(_))), "{sql}: {error:?}");
    }
    // The statement is checked before the request to run it.
    let exe = std::env::current_exe().unwrap();
    let mut process = QueryProcess::spawn(&exe, LIMITS, "SELECT 1; SELECT 2", None).await.unwrap();
    let error = process.distinct_values("events", "k").await.err();
    assert!(matches!(&error, Some(ProcessError::Statement(why)) if why.contains("several")), "{error:?}");
}

async fn exceeding_the_memory_limit_is_only_an_error() {
    for sql in [
        "SELECT repeat('a', 1500000000)",
        "SELECT repeat('a', 600000000)",
        "SELECT len(range(300000000))",
        "SELECT count(*) FROM events WHERE repeat('a', 1500000000) = v",
        "SELECT count(*) FROM events WHERE len(range(300000000)) = k",
        "SELECT count(*) FROM events WHERE len(range(300000000 + k)) = k",
        "SELECT list(repeat(v, 100000)) FROM events",
        "WITH RECURSIVE r(n, t) AS (SELECT 1, 'x' UNION ALL SELECT n + 1, t || t FROM r) SELECT max(len(t)) FROM r",
    ] {
        let begun = Instant::now();
        let error = ask(sql, LIMITS).await.err().unwrap_or_else(|| panic!("{sql} was answered"));
        println!("{sql}: {error} ({:?})", begun.elapsed());
        let is_limit = matches!(error, ProcessError::Killed(_) | ProcessError::Statement(_) | ProcessError::Timeout);
        assert!(is_limit, "{error:?}");
    }
}

/// Regression: the allocators took up to 110 MiB that they did not use, which sometimes ended the next test's process.
async fn unused_memory_does_not_grow_with_the_tables() {
    // A recursion gets tables from the start.
    assert_memory_is_taken_as_needed("WITH RECURSIVE r(n) AS (SELECT 1 UNION FROM r) FROM r", 0).await;
    // The first rows are in a view, which has a twentieth of the memory, and move into a table all at once.
    assert_memory_is_taken_as_needed("SELECT 1", LIMITS.memory_bytes / 20).await;
}

/// Sends rows in many pieces, and checks what each adds to the memory that counts against the limit.
async fn assert_memory_is_taken_as_needed(sql: &str, view_bytes: u64) {
    // The deadline is for all rounds together, also on a busy machine.
    let limits = ProcessLimits { time: Duration::from_secs(300), ..LIMITS };
    let mut process = QueryProcess::spawn(&std::env::current_exe().unwrap(), limits, sql, None).await.unwrap();
    let table = process.table(&events()).await.unwrap();
    let (rows, status) = (batch::encode(&rows(0, 100_000)).unwrap(), format!("/proc/{}/status", youngest_child()));
    let mut kib = Vec::new();
    for _ in 0..100 {
        process.rows(table, &rows).await.unwrap();
        // The answer comes after the rows are stored.
        process.distinct_values("events", "k").await.unwrap();
        let status = std::fs::read_to_string(&status).unwrap();
        kib.push(["VmData:", "RssAnon:"].map(|name| (kernel_bytes(&status, name).unwrap() >> 10) as i64));
    }
    let added = |pair: &[[i64; 2]]| [0, 1].map(|kind| pair[1][kind] - pair[0][kind]);
    // From the second round on, DuckDB finds the distinct values, for which it takes memory once.
    let added: Vec<[i64; 2]> = kib[1..].windows(2).map(added).collect();
    let most = (16 << 10) + (view_bytes >> 10) as i64;
    assert!(added.iter().all(|[counted, _]| *counted <= most), "{sql}: {added:?}");
    // Our allocator returns freed pages to the kernel after a delay, and they still count. That is no growth, but it
    // shows as unused memory in whichever round it happens. So the median is checked: 16 MiB in 60 rounds.
    let mut unused: Vec<i64> = added.iter().map(|[counted, used]| counted - used).collect();
    unused.sort_unstable();
    assert!(unused[unused.len() / 2] <= (16 << 10) / 60, "{sql}: {added:?}");
}

/// The id of the child process that this thread started last.
fn youngest_child() -> String {
    let children = std::fs::read_to_string("/proc/thread-self/children").unwrap();
    children.split_whitespace().last().unwrap().to_owned()
}

/// The table alone takes more than DuckDB's share of the memory, and its sorted copy as much again.
async fn tables_and_sorts_beyond_the_memory_are_spilled() {
    const TIMES: i64 = 200;
    let folder = tempfile::tempdir().unwrap();
    let (exe, path) = (std::env::current_exe().unwrap(), folder.path().join("spill"));
    let rows = batch::encode(&rows(0, 100_000)).unwrap();
    let ask = async |spill: Option<SpillFolder>| {
        let limits = ProcessLimits { memory_bytes: 320 << 20, time: Duration::from_secs(120), spill, ..LIMITS };
        let sql =
            "SELECT max(place), sum(k)::BIGINT FROM (SELECT k, row_number() OVER (ORDER BY v, k) AS place FROM events)";
        let mut process = QueryProcess::spawn(&exe, limits, sql, None).await?;
        let table = process.table(&events()).await?;
        for _ in 0..TIMES {
            process.rows(table, &rows).await?;
        }
        rows_of(process.run().await?).await
    };
    let unspilled = ask(None).await;
    assert!(matches!(unspilled, Err(ProcessError::Killed(_))), "{unspilled:?}");
    // A folder that is full counts as memory too.
    let full = ask(Some(SpillFolder::create(path.clone(), 1 << 20).unwrap())).await;
    assert!(matches!(full, Err(ProcessError::Killed(_))), "{full:?}");
    let spill = SpillFolder::create(path.clone(), 4 << 30).unwrap();
    let batches = ask(Some(spill)).await.unwrap();
    let numbers = [0, 1].map(|column| batches[0].column(column).as_primitive::<Int64Type>().value(0));
    assert_eq!(numbers, [TIMES * 100_000, TIMES * (0..100_000).sum::<i64>()]);
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
}

/// Each thread reserves a stack of several MiB, of which it touches little.
async fn rows_that_are_scanned_once_are_all_read_as_they_arrive() {
    let folder = tempfile::tempdir().unwrap();
    let exe = std::env::current_exe().unwrap();
    let batches: Vec<_> = (0..20).map(|place| batch::encode(&rows(place * 100_000, 100_000)).unwrap()).collect();
    let all = (0..2_000_000).sum::<i64>();
    for (sql, wanted) in [
        ("SELECT sum(k)::BIGINT FROM events", (1, all)),
        ("SELECT count(DISTINCT k % 7) + count(DISTINCT k % 5) FROM events", (1, 12)),
        ("SELECT count(*) FROM events GROUP BY ROLLUP (k % 2, k % 3)", (9, 6_000_000)),
        ("SELECT k FROM events LIMIT 3", (3, 3)),
        ("SELECT k FROM events ORDER BY k DESC LIMIT 1", (1, 1_999_999)),
        ("SELECT k FROM events", (2_000_000, all)),
    ] {
        let spill = SpillFolder::create(folder.path().join("spill"), 1 << 30).ok();
        let limits = ProcessLimits { memory_bytes: 128 << 20, time: Duration::from_secs(120), spill, ..LIMITS };
        let mut process = QueryProcess::spawn(&exe, limits, sql, None).await.unwrap();
        let table = process.table(&events()).await.unwrap();
        process.plan().await.unwrap();
        for rows in &batches {
            process.rows(table, rows).await.unwrap();
        }
        let found = rows_of(process.run().await.unwrap()).await.unwrap();
        let values =
            Vec::from_iter(found.iter().flat_map(|it| it.column(0).as_primitive::<Int64Type>().values().to_vec()));
        assert_eq!((values.len(), values.iter().sum::<i64>()), wanted, "{sql}");
    }
}

async fn memory_reserved_for_threads_does_not_count_against_the_statement() {
    for threads in [1, 24] {
        let limits = ProcessLimits { memory_bytes: 256 << 20, threads, ..LIMITS };
        let batches = ask("SELECT len(repeat('a', 120000000 + count(*))) FROM events", limits).await.unwrap();
        assert_eq!(batches[0].column(0).as_primitive::<Int64Type>().value(0), 120_002_000);
    }
}

async fn a_late_statement_ends_at_its_time() {
    let limits = ProcessLimits { time: Duration::from_millis(500), ..LIMITS };
    let heavy = "SELECT count(*) FROM events a, events b, events c WHERE hash(a.k, b.k, c.k) = 0";
    let error = ask(heavy, limits).await.err();
    assert!(matches!(error, Some(ProcessError::Timeout | ProcessError::Killed(_))), "{error:?}");
}

async fn a_parquet_file_becomes_an_arrow_stream() {
    let sent = rows(0, 20_000);
    let mut writer = ArrowWriter::try_new(Vec::new(), sent.schema(), None).unwrap();
    writer.write(&sent).unwrap();
    let file = writer.into_inner().unwrap();
    let read = async |file: &[u8]| {
        let mut process = ParquetFile::open(&std::env::current_exe().unwrap(), LIMITS, file).await?;
        let mut stream = Vec::new();
        while let Some(bytes) = process.next().await? {
            stream.extend_from_slice(&bytes);
        }
        Ok::<_, ProcessError>(stream)
    };
    let stream = read(&file).await.unwrap();
    let batches: Vec<_> = StreamReader::try_new(&*stream, None).unwrap().map(Result::unwrap).collect();
    let got = arrow::compute::concat_batches(&batches[0].schema(), &batches).unwrap();
    assert_eq!(got.columns(), sent.columns());
    for bad in [&file[..100], &file[100..], b"PAR1", b""] {
        let error = read(bad).await.unwrap_err();
        assert!(matches!(error, ProcessError::Statement(_) | ProcessError::Killed(_)), "{error:?}");
    }
}

/// DuckDB does not count the memory of such texts, and makes those of 2,048 rows within one call: over 20 GB here.
async fn a_store_survives_queries_whose_texts_take_all_memory() {
    /// The memory that this process can take, as if a container had a limit.
    fn available() -> Option<u64> {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        Some((1_u64 << 30).saturating_sub(kernel_bytes(&status, "RssAnon:")?))
    }
    let (_folder, store) = fresh_with(|options| options.available_memory = available);
    apply(&store, 1, 1, set_schema(&events())).await;
    apply(&store, 1, 2, insert(&events(), 1, &rows(0, 100_000))).await;
    let eightfold = |from: &str| format!("SELECT v||v||v||v||v||v||v||v AS v FROM ({from})");
    let longest = (0..7).fold("SELECT v FROM events".to_owned(), |from, _| eightfold(&from));
    for _ in 0..2 {
        for sql in [
            "SELECT sum(len(e.v || a.v)) FROM events e, (SELECT string_agg(v, ',') AS v FROM events) a",
            &format!("SELECT sum(len(v)) FROM ({longest})"),
        ] {
            let error = run(&store, spec(sql, &[events()])).await.unwrap_err();
            assert!(matches!(error, QueryError::Memory(_)), "{sql}: {error:?}");
            assert_eq!(number(&store, "SELECT count(*) FROM events", &[events()]).await, 100_000);
        }
    }
    close(store);
}

fn a_child_has_no_environment_and_no_open_files() {
    assert!(std::env::var_os("PATH").is_some());
    let apart = Scratch::in_child_process(std::env::current_exe().unwrap(), 512 << 20);
    // Once it has answered, it has opened everything that it needs.
    apart.parse("SELECT 1").unwrap();
    let child = youngest_child();
    let environment = std::fs::read_to_string(format!("/proc/{child}/environ")).unwrap();
    assert!(!environment.is_empty());
    for variable in environment.split_terminator('\0') {
        let known = ["LD_LIBRARY_PATH=", "MIMALLOC_ARENA_EAGER_COMMIT=", "DUCKDB_JE_MALLOC_CONF="];
        assert!(known.iter().any(|name| variable.starts_with(name)), "{variable}");
    }
    // The system ends it before others.
    assert_eq!(std::fs::read_to_string(format!("/proc/{child}/oom_score_adj")).unwrap().trim(), "1000");
    for open in std::fs::read_dir(format!("/proc/{child}/fd")).unwrap() {
        // The watchdog may have closed it meanwhile.
        let Ok(file) = std::fs::read_link(open.unwrap().path()) else { continue };
        let file = file.to_string_lossy();
        let own = [format!("/proc/{child}/cgroup"), format!("/proc/{child}/status")];
        let limits = ["/proc/meminfo", "/sys/devices/system/cpu", &own[0], &own[1]];
        let is_limit = limits.contains(&&*file) || file.starts_with("/sys/fs/cgroup");
        assert!(file.starts_with("pipe:") || file == "/dev/null" || is_limit, "{file}");
    }
}

fn a_scratch_in_a_child_process_answers_like_one_in_this_process() {
    let here = Scratch::open().unwrap();
    let apart = Scratch::in_child_process(std::env::current_exe().unwrap(), 512 << 20);
    let shown = |answer: &dyn std::fmt::Debug| format!("{answer:?}");
    for sql in [
        "SELECT a + 1 AS b FROM t WHERE c = 'x'",
        "SELEC 1",
        "",
        "VALUES (1, 'a;b', NULL), (2, 'c', DATE '2020-01-02')",
    ] {
        let tree = here.parse(sql).unwrap();
        assert_eq!(apart.parse(sql).unwrap(), tree);
        assert_eq!(shown(&apart.unparse(&tree)), shown(&here.unparse(&tree)), "{sql}");
        assert_eq!(shown(&apart.evaluate_values(sql)), shown(&here.evaluate_values(sql)), "{sql}");
    }
    for sql in ["CREATE TABLE t (a INT NOT NULL, b TEXT DEFAULT 'x')", "CREATE TABLE t (a INT PRIMARY KEY)", "CREATE"] {
        assert_eq!(shown(&apart.read_definition(sql)), shown(&here.read_definition(sql)), "{sql}");
    }
    let refused = apart.try_plan("SELECT nobody FROM events", &[events()]).unwrap_err();
    assert!(refused.to_string().contains("nobody"), "{refused}");
}

fn a_statement_that_ends_its_scratch_is_refused_and_the_next_is_answered() {
    let apart = Scratch::in_child_process(std::env::current_exe().unwrap(), 256 << 20);
    // The parser needs 3.5 GB here, and DuckDB notices that it gets no memory.
    let calls = format!("SELECT {}1{}", "f(".repeat(300_000), ")".repeat(300_000));
    let tree = apart.parse(&calls).unwrap_or_else(|error| error.to_string());
    assert!(tree.contains("out of memory") || tree.contains("256 MiB"), "{tree}");
    assert!(apart.parse("SELECT 1").is_ok());
    // The binder would take for ever here, and ignores interrupts.
    let doubled: String = (1..40).map(|n| format!(", a{0} + a{0} AS a{n}", n - 1)).collect();
    let error = apart.try_plan(&format!("SELECT 1 + 1 AS a0{doubled}"), &[]).unwrap_err().to_string();
    assert!(error.contains("256 MiB"), "{error}");
    assert!(apart.parse("SELECT 1").is_ok());
}

/// Regression: each statement takes more than half of the memory, and that of the first one was not free again.
fn memory_kept_by_a_scratch_does_not_reduce_that_of_the_next_statement() {
    let apart = Scratch::in_child_process(std::env::current_exe().unwrap(), 512 << 20);
    apart.evaluate_values("SELECT strlen(repeat(repeat('x', 1000000), 140))").unwrap();
    let columns: Vec<String> = (0..50_000).map(|place| format!("c{place}")).collect();
    let tree = apart.parse(&format!("SELECT {}", columns.join(","))).unwrap();
    assert!(tree.starts_with("{\"error\":false"), "{}", tree.get(..200).unwrap_or(&tree));
    let rows: Vec<String> = (0..25_000).map(|row| format!("({row},'v{row}')")).collect();
    assert_eq!(apart.evaluate_values(&format!("VALUES {}", rows.join(","))).unwrap().num_rows(), 25_000);
}

fn a_scratch_that_has_gone_bad_is_replaced() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let apart = Scratch::in_child_process(std::env::current_exe().unwrap(), 512 << 20);
    apart.parse("SELECT 1").unwrap();
    // It still parses, but cannot open the second DuckDB in which tables are tried.
    let child = Pid::from_raw(youngest_child().to_string().parse().unwrap());
    prlimit(child, Resource::Nofile, Rlimit { current: Some(0), maximum: Some(0) }).unwrap();
    apart.try_table(&events()).unwrap_err();
    apart.try_table(&events()).unwrap();
}
