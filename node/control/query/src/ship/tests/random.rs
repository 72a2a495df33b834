//! Compares the results of random statements on simulated stores with those of a single DuckDB.
//!
//! Every statement has its own seed, so it can be repeated alone. `cargo xtask random` runs many.

mod expressions;
mod generator;
mod queries;
pub(super) mod rows;
mod shrink;
mod sources;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use arrow::array::RecordBatch;
use raftduck_duckdb::{Fault, Scratch};
use raftduck_model::{Distribution, Table, TableId};
use raftduck_sql::{Division, Tree};

use super::cluster::Cluster;
use super::{catalog_of, has_answers};
use generator::{Filter, Generator, Statement, TABLES};
use rows::Rows;
use shrink::shrink;

/// How many statements a normal test runs, which takes some ten seconds.
const STATEMENTS: u64 = 300;
/// The test ends after this many failures.
const MAX_FAILURES: usize = 10;
/// A long run reports its progress after so many statements.
const PER_REPORT: u64 = 2_500;
/// Of so many statements, one is a condition that is checked on its own.
const PER_FILTER: u64 = 8;

/// NULLs, duplicates, empty texts, negative numbers, keys without a match, 0.0 and -0.0. All DOUBLE values have few
/// digits, so that sums of them are exact.
const ROWS: &str = r#"
    INSERT INTO orders SELECT nullif(i % 40 - 2, 11), nullif(i % 17, 3), DATE '2024-01-01' + (i * 7 % 40)::INTEGER,
        TIMESTAMP '2024-01-01' + INTERVAL (i * 11 % 70) HOUR, if(i % 2 = 0, '-0', '0'),
        if(i % 5 = 0, 'none', i::VARCHAR), i FROM range(70) r(i);
    INSERT INTO item SELECT nullif(i % 45 - 2, 11), nullif(i % 13, 4), (i * 37 % 900 - 100) / 100,
        ['new', 'old', '', NULL, 'odd'][i % 5 + 1],
        CASE i % 4 WHEN 0 THEN ['a', 'b'] WHEN 1 THEN [] WHEN 2 THEN ['b', NULL] END, i FROM range(140) r(i);
    INSERT INTO customer SELECT nullif(i % 16, 7), ['ann', 'bob', '', 'Cleo', 'ann'][i % 5 + 1], nullif(i % 6, 2),
        DATE '2023-12-20' + (i * 5 % 30)::INTEGER FROM range(24) r(i);
    INSERT INTO part SELECT nullif(i, 4), ['new', 'old', 'odd'][i % 3 + 1], i % 4 - 1 FROM range(15) r(i);
    INSERT INTO event SELECT ['new', 'old', '', NULL, 'odd', 'on'][i % 6 + 1], nullif(i % 19, 5),
        TIMESTAMP '2024-01-01 00:30:00' + INTERVAL (i * 5 % 60) HOUR, (i * 13 % 50 - 9) / 4,
        CASE WHEN i % 7 > 0 THEN format('{{"n": {}, "a": {{"b": "{}"}}}}', i % 9, chr((97 + i % 3)::INTEGER)) END,
        CASE WHEN i % 8 > 0 THEN {'x': i % 5, 'city': chr((65 + i % 4)::INTEGER)} END, i FROM range(90) r(i);"#;

/// What decides how stores share their work.
#[derive(Clone, Copy)]
struct Placement {
    replicated: &'static [&'static str],
    /// Whether every store has the replicated tables.
    everywhere: bool,
    /// The tables without a partition key.
    keyless: &'static [&'static str],
    /// The sizes in MiB that the planner sees, in the order of [`TABLES`].
    sizes: [u64; TABLES.len()],
    /// The size in MiB from which on stores exchange the rows of a table.
    exchange: Option<u64>,
    division: Division,
}

const UNDIVIDED: Division = Division { in_place: false, many_groups: false };

static PLACEMENTS: [Placement; 5] = [
    // Stores can be given each of these tables.
    Placement {
        replicated: &[],
        everywhere: true,
        keyless: &["event"],
        sizes: [2, 3, 1, 1, 2],
        exchange: None,
        division: UNDIVIDED,
    },
    // They can be given few of these.
    Placement {
        replicated: &[],
        everywhere: true,
        keyless: &[],
        sizes: [50, 90, 40, 1, 60],
        exchange: Some(30),
        division: UNDIVIDED,
    },
    Placement {
        replicated: &["customer", "part"],
        everywhere: true,
        keyless: &["event"],
        sizes: [50, 90, 0, 0, 60],
        exchange: Some(30),
        division: UNDIVIDED,
    },
    Placement {
        replicated: &["part"],
        everywhere: false,
        keyless: &[],
        sizes: [50, 90, 3, 1, 2],
        exchange: Some(0),
        division: UNDIVIDED,
    },
    Placement {
        replicated: &[],
        everywhere: true,
        keyless: &["orders", "item", "part"],
        sizes: [8, 9, 7, 1, 6],
        exchange: Some(1),
        division: UNDIVIDED,
    },
];

fn open(placement: &Placement) -> Cluster {
    let mut catalog = catalog_of(&TABLES.map(|(name, columns, ..)| (name, columns)));
    for table in catalog.tables.values_mut() {
        if placement.replicated.contains(&table.name.as_str()) {
            table.distribution = Distribution::Replicated;
        } else if placement.keyless.contains(&table.name.as_str()) {
            table.distribution = Distribution::Random;
        }
    }
    let sizes: BTreeMap<TableId, u64> = (1..).map(TableId).zip(placement.sizes.map(|size| size << 20)).collect();
    let mut cluster = Cluster::of(catalog, &sizes);
    cluster.everywhere = placement.everywhere;
    cluster.min_exchange_bytes = placement.exchange.map(|size| size << 20);
    cluster.division = placement.division;
    cluster.fill(ROWS);
    cluster
}

/// What became of a statement.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Outcome {
    /// The results are the same, and stores did more than send rows.
    Reduced,
    /// The results are the same.
    Sent,
    /// A defect of DuckDB ends the reduced statement. A gateway then runs the original one on all rows.
    Repeated,
    /// DuckDB and the gateway refuse it.
    Refused,
    /// A single DuckDB has different results too, or fails.
    Undefined,
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn random_statements_have_the_results_of_a_single_duckdb() {
    check_statements(&PLACEMENTS);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn random_statements_have_the_results_of_a_single_duckdb_when_spread() {
    let spread = |(number, in_place, many_groups): (usize, bool, bool)| Placement {
        division: Division { in_place, many_groups },
        exchange: Some(1),
        ..PLACEMENTS[number]
    };
    check_statements(
        &[(0, true, false), (1, true, true), (2, true, false), (0, false, true), (2, false, true)].map(spread),
    );
}

/// `cargo xtask random` sets the variables.
fn check_statements(placements: &[Placement; 5]) {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let (first, most) = (setting("RANDOM_SEED").unwrap_or(1), setting("RANDOM_STATEMENTS").unwrap_or(STATEMENTS));
    let (begun, time) = (Instant::now(), setting("RANDOM_SECONDS").map(Duration::from_secs));
    let mut clusters = placements.each_ref().map(open);
    let (mut outcomes, mut failures) = (BTreeMap::<Outcome, u64>::new(), Vec::new());
    for seed in (first..).take(most as usize) {
        if failures.len() == MAX_FAILURES || time.is_some_and(|time| begun.elapsed() > time) {
            break;
        }
        let number = (seed % placements.len() as u64) as usize;
        let (placement, cluster) = (&placements[number], &mut clusters[number]);
        let mut generator = Generator::new(seed);
        let outcome = if seed.is_multiple_of(PER_FILTER) {
            let filter = generator.filter();
            caught(|| check_filter(cluster, &filter))
        } else {
            let statement = generator.statement();
            caught(|| check(cluster, &statement)).or_else(|why| explain(placement, &statement, &why))
        };
        if !matches!(outcome, Ok(Outcome::Reduced | Outcome::Sent | Outcome::Refused)) {
            // After some errors, a DuckDB cannot be used any more.
            *cluster = open(placement);
        }
        match outcome {
            Ok(outcome) => *outcomes.entry(outcome).or_insert(0) += 1,
            Err(why) => {
                println!("cargo xtask random --statements 1 --seed {seed}\n{why}\n");
                failures.push(seed);
            }
        }
        if (seed - first + 1).is_multiple_of(PER_REPORT) {
            println!("up to seed {seed}: {outcomes:?}, and {} failures", failures.len());
        }
    }
    println!("{outcomes:?} in {} s", begun.elapsed().as_secs());
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
    let count = |outcome| outcomes.get(&outcome).copied().unwrap_or(0);
    let all: u64 = outcomes.values().sum();
    // Otherwise, this test would find little.
    let are_useful = count(Outcome::Refused) * 5 < all && count(Outcome::Reduced) * 10 > all;
    assert!(all < STATEMENTS || are_useful, "{outcomes:?}");
    assert!(count(Outcome::Repeated) <= 1 + all / 1_000, "reduced statements often fail: {outcomes:?}");
}

/// Turns a panic into an error.
fn caught<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    let done = catch_unwind(AssertUnwindSafe(work));
    done.unwrap_or_else(|panic| Err(panic.downcast_ref::<String>().map_or("a panic", String::as_str).to_owned()))
}

fn check(cluster: &Cluster, Statement { sql: written, is_ordered }: &Statement) -> Result<Outcome, String> {
    let sql = &cluster.with_limits_kept(written);
    let Some(reduction) = cluster.compare_as(sql, &|rows| Rows::of(rows, *is_ordered))? else {
        if sql != written && cluster.plain.query(written).is_ok() {
            return Err(format!("{written}\nfails as {sql}: {:?}", cluster.plain.query(sql)));
        }
        return check_refusal(cluster, sql);
    };
    if reduction.is_by_store {
        let read = |rows: Result<Vec<RecordBatch>, Fault>| rows.map(|rows| Rows::of(&rows, false));
        let (together, alone) = (read(cluster.run_by_store(sql)), read(cluster.plain.query(sql)));
        if together != alone {
            return Err(format!("{sql}\nThe stores together have {together:?}\ninstead of {alone:?}"));
        }
    }
    Ok(if reduction.is_by_store || has_answers(&reduction) { Outcome::Reduced } else { Outcome::Sent })
}

/// Checks that the gateway refuses a statement too which DuckDB refuses before it reads rows.
fn check_refusal(cluster: &Cluster, sql: &str) -> Result<Outcome, String> {
    let Err(Fault::Statement(why)) = cluster.plain.query(sql) else { return Ok(Outcome::Undefined) };
    // Whether DuckDB reaches a value that it cannot convert depends on its plan.
    if !why.starts_with("Binder Error") && !why.starts_with("Parser Error") {
        return Ok(Outcome::Refused);
    }
    let tables: Vec<Table> = cluster.catalog.tables.values().cloned().collect();
    let is_parsed = Tree::parse(&cluster.scratch.parse(sql).unwrap()).is_ok();
    if is_parsed && cluster.scratch.try_plan(sql, &tables).is_ok() {
        return Err(format!("{sql}\nis only refused by DuckDB: {why}"));
    }
    Ok(Outcome::Refused)
}

/// Checks that the stores' results do not contradict each other.
fn check_filter(cluster: &Cluster, Filter { rows, condition, items }: &Filter) -> Result<Outcome, String> {
    // NoREC: a WHERE selects as many rows as there are for which its condition is true.
    let selected = [format!("SELECT count(*)::BIGINT AS n {rows} ({condition})")];
    let counted =
        [format!("SELECT coalesce(sum(CASE WHEN {condition} THEN 1 ELSE 0 END), 0)::BIGINT AS n {rows} true")];
    // TLP: for each row, a condition is either true, false or NULL.
    let all = [format!("SELECT {items} {rows} true")];
    let parts = [format!("({condition})"), format!("NOT ({condition})"), format!("({condition}) IS NULL")];
    let parts = parts.map(|part| format!("SELECT {items} {rows} {part}"));
    let agree = |run: &dyn Fn(&str) -> Result<Vec<RecordBatch>, Fault>| -> Result<bool, Fault> {
        let result = |statements: &[String]| {
            let results = statements.iter().map(|sql| run(sql)).collect::<Result<Vec<_>, _>>()?;
            Ok::<_, Fault>(Rows::of(&results.concat(), false))
        };
        Ok(result(&selected)? == result(&counted)? && result(&all)? == result(&parts)?)
    };
    match agree(&|sql| cluster.plain.query(sql)) {
        Ok(true) => {}
        Ok(false) => return Ok(Outcome::Undefined),
        Err(_) => return Ok(Outcome::Refused),
    }
    match agree(&|sql| cluster.run(sql, &cluster.reduction(sql))) {
        Ok(true) => Ok(Outcome::Sent),
        // A single DuckDB may only succeed because its optimizer removes the expression that fails.
        Err(Fault::Statement(_)) if agree(&|sql| unoptimized(cluster, sql)).is_err() => Ok(Outcome::Undefined),
        different => Err(format!("{different:?}: {selected:?} and {counted:?}, or {all:?} and {parts:?}")),
    }
}

fn unoptimized(cluster: &Cluster, sql: &str) -> Result<Vec<RecordBatch>, Fault> {
    cluster.plain.execute("PRAGMA disable_optimizer")?;
    let rows = cluster.plain.query(sql);
    cluster.plain.execute("PRAGMA enable_optimizer")?;
    rows
}

/// Whether DuckDB fails with an internal error on what a reduction leaves of the statement, in a plan that gateways
/// give up then.
fn is_repeated(placement: &Placement, sql: &str) -> bool {
    let cluster = open(placement);
    let is_given_up = |sql: &str| {
        let reduction = cluster.reduction(sql);
        reduction.tables.iter().any(|sent| sent.is_reduced)
            && matches!(cluster.run(sql, &reduction), Err(Fault::Storage(why)) if why.starts_with("INTERNAL Error"))
    };
    is_given_up(sql) || cluster.with_early_results(sql).is_some_and(|sql| is_given_up(&sql))
}

/// Adds a smaller statement to the reason why this one failed.
fn explain(placement: &Placement, statement: &Statement, why: &str) -> Result<Outcome, String> {
    if !is_defined(placement, statement) {
        return Ok(Outcome::Undefined);
    }
    if caught(|| Ok(is_repeated(placement, &statement.sql))) == Ok(true) {
        return Ok(Outcome::Repeated);
    }
    let cluster = RefCell::new(open(placement));
    let fails = |sql: &str| {
        let smaller = Statement { sql: sql.to_owned(), is_ordered: statement.is_ordered };
        let has_failed = caught(|| check(&cluster.borrow(), &smaller)).is_err();
        if has_failed {
            *cluster.borrow_mut() = open(placement);
        }
        has_failed && is_defined(placement, &smaller)
    };
    let smallest = shrink(&Scratch::open().unwrap(), &statement.sql, &fails);
    Err(format!("{why}\nThis fails too: {smallest}"))
}

/// Whether a single DuckDB always has the same result: with any order of rows in its tables, and without its optimizer.
fn is_defined(placement: &Placement, Statement { sql, is_ordered }: &Statement) -> bool {
    let plain = open(placement).plain;
    let run = |before: &str, after: &str| {
        plain.execute(before).unwrap();
        let result = plain.query(sql).map(|rows| Rows::of(&rows, *is_ordered));
        plain.execute(after).unwrap();
        result
    };
    let shuffled = |order: &str| {
        let table = |(name, ..): (&str, &str, &str, &str)| {
            format!("CREATE TABLE shuffled.{name} AS FROM main.{name} ORDER BY {order}; ")
        };
        let tables = TABLES.map(table).concat();
        run(&format!("CREATE SCHEMA shuffled; {tables} USE shuffled"), "USE main; DROP SCHEMA shuffled CASCADE")
    };
    let is_same = caught(|| {
        let expected = run("USE main", "USE main");
        let unoptimized = run("PRAGMA disable_optimizer", "PRAGMA enable_optimizer");
        let others = [shuffled("rowid DESC"), shuffled("hash(rowid)"), unoptimized];
        Ok(expected.is_ok() && others.iter().all(|other| *other == expected))
    });
    is_same.unwrap_or(false)
}
