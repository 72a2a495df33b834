//! Writes the queries by which materialized views are read and filled.

use raftduck_model::catalog::{
    Catalog, Expired, History, Incremental, MaterializedView, Positions, QualifiedName, SchemaName, Storage, input_name,
};
use raftduck_model::ident::quote;
use raftduck_model::{Partitioning, Table, TableId};

use crate::check::CheckError;

/// The first column of the tables with partial results: the number of the segment or batch that a row belongs to.
pub const BATCH: &str = "batch";
/// The hidden columns that say where a row lies in the logs.
pub(crate) const POSITION: [&str; 2] = ["_part", "_idx"];
const SOURCE_PREFIX: &str = "rows of ";
/// The most terms in the condition for a span. Beyond that, neighbouring partitions share one.
const SPAN_TERMS: usize = 32;

/// The rows of a table that arrived between two positions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    pub after: Positions,
    /// None for all later rows.
    pub until: Option<Positions>,
}

/// The stored segments that a query reads, and the rows of the source that are in none of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Coverage {
    pub segments: Vec<u64>,
    pub gaps: Vec<Span>,
}

/// The rows of a table that meet a condition, which may name hidden columns.
#[derive(Clone)]
pub struct Rows<'a> {
    pub table: &'a Table,
    pub condition: String,
}

impl<'a> Rows<'a> {
    pub fn all(table: &'a Table) -> Self {
        Self { table, condition: "true".to_owned() }
    }

    pub fn within(table: &'a Table, span: Span) -> Self {
        Self { table, condition: in_spans(&[span]) }
    }
}

/// The name under which queries find a table with its hidden columns.
pub fn with_row_ids(table: &Table) -> String {
    QualifiedName::new(SchemaName::STORAGE, format!("{SOURCE_PREFIX}{}", table.id)).sql()
}

/// The table that a name from [`with_row_ids`] means.
pub fn table_with_row_ids(name: &QualifiedName) -> Option<TableId> {
    name.name.strip_prefix(SOURCE_PREFIX).filter(|_| name.schema.is_storage())?.parse().ok().map(TableId)
}

/// The query for a view's rows. Without a `coverage`, an incremental view reads all rows of its source.
pub fn query(view: MaterializedView<'_>, catalog: &Catalog, coverage: Option<&Coverage>) -> Result<String, CheckError> {
    let Some(incremental) = view.incremental() else {
        let stored = catalog.storage(view, Storage::Rows);
        return Ok(stored.map_or_else(|| view.view.sql.clone(), |rows| format!("FROM {}", rows.qualified_name().sql())));
    };
    let missing = |name: &QualifiedName| CheckError::NoSuchTable(name.to_string(), None);
    let inputs = incremental.inputs().map(|(name, _)| catalog.table_named(name).ok_or_else(|| missing(name)));
    let mut inputs = inputs.map(|table| table.map(Rows::all)).collect::<Result<Vec<_>, _>>()?;
    let stored = |storage, condition: String| {
        let table = catalog.storage(view, storage).ok_or_else(|| missing(&view.materialization.table(storage)))?;
        let columns: Vec<_> = table.columns.iter().skip(1).map(|column| quote(&column.name)).collect();
        Ok::<_, CheckError>(format!(
            "SELECT {} FROM {} WHERE {condition}",
            columns.join(", "),
            table.qualified_name().sql()
        ))
    };
    let (mut parts, mut conditions) = (Vec::new(), Vec::new());
    if let Some(history) = view.history().filter(|history| !history.committed.is_empty()) {
        parts.push(stored(Storage::History, committed(history))?);
        conditions.extend(history.deleting.iter().map(|rows| format!("NOT coalesce({}, false)", expired(rows))));
    }
    if let Some(Coverage { segments, gaps }) = coverage {
        parts.push(stored(Storage::Segments, format!("{BATCH} IN ({})", listed(segments)))?);
        conditions.push(in_spans(gaps));
    }
    if let Some(source) = inputs.first_mut().filter(|_| !conditions.is_empty()) {
        source.condition = conditions.join(" AND ");
    }
    parts.insert(0, partial(view.key(), incremental, &inputs));
    Ok(incremental.merge.replace(view.key(), &format!("({})", parts.join(" UNION ALL "))))
}

/// The query for a view's rows that reads its tables by their own names, to which grants and policies apply.
pub(crate) fn over_tables(key: &str, incremental: &Incremental) -> String {
    let mut partial = incremental.partial.clone();
    for (place, (table, columns)) in incremental.inputs().enumerate() {
        let columns = Vec::from_iter(columns.iter().map(|(name, _)| quote(name)));
        let columns = if columns.is_empty() { "1".to_owned() } else { columns.join(", ") };
        partial = partial.replace(&input_name(key, place), &format!("(SELECT {columns} FROM {})", table.sql()));
    }
    incremental.merge.replace(key, &format!("({partial})"))
}

/// The query for the partial result of some rows of each of [`Incremental::inputs`]. `key` is the view's.
pub fn partial(key: &str, incremental: &Incremental, inputs: &[Rows<'_>]) -> String {
    with_inputs(&incremental.partial, key, incremental, inputs, &[])
}

/// The same for the probe of one of [`Incremental::joined`], if it has one.
pub fn probe(key: &str, incremental: &Incremental, joined: usize, inputs: &[Rows<'_>]) -> Option<String> {
    Some(with_inputs(incremental.joined.get(joined)?.probe.as_ref()?, key, incremental, inputs, &POSITION))
}

/// `hidden` are further columns of the source.
fn with_inputs(text: &str, key: &str, incremental: &Incremental, inputs: &[Rows<'_>], hidden: &[&str]) -> String {
    let mut text = text.to_owned();
    for (place, ((_, columns), Rows { table, condition })) in incremental.inputs().zip(inputs).enumerate() {
        let names = columns.iter().map(|(name, _)| name.as_str()).chain(hidden.iter().copied().filter(|_| place == 0));
        let columns = Vec::from_iter(names.map(quote));
        let columns = if columns.is_empty() { "_part".to_owned() } else { columns.join(", ") };
        let rows = format!("(SELECT {columns} FROM {} WHERE {condition})", with_row_ids(table));
        text = text.replace(&input_name(key, place), &rows);
    }
    text
}

/// The condition for the rows of a history's table that count.
pub fn committed(history: &History) -> String {
    any(history.committed.iter().map(|(first, last)| format!("{BATCH} BETWEEN {first} AND {last}")))
}

/// The condition for these rows of the source.
pub fn expired(Expired { column, cutoff, until }: &Expired) -> String {
    let arrived =
        until.iter().map(|until| in_spans(&[Span { after: vec![0; until.len()], until: Some(until.clone()) }]));
    arrived.fold(format!("{} < {cutoff}", quote(column)), |is_old, arrived| format!("{is_old} AND {arrived}"))
}

/// The condition for the source's rows in any of the spans.
pub fn in_spans(spans: &[Span]) -> String {
    // DuckDB skips row groups only by a conjunct that has nothing but comparisons with constants.
    let (coarse, exact) = (any(spans.iter().map(Span::coarse_condition)), any(spans.iter().map(Span::exact_condition)));
    match spans.first().map(|span| span.after.len()) {
        Some(buckets) if buckets <= SPAN_TERMS => format!("({coarse} AND (_part <= {buckets} OR {exact}))"),
        _ => format!("({coarse} AND {exact})"),
    }
}

impl Span {
    /// It also holds for some other rows of the partitions that share a term.
    fn coarse_condition(&self) -> String {
        let width = self.after.len().div_ceil(SPAN_TERMS).max(1);
        let term = |partitions: String, first: usize, count: usize| {
            let least = self.after.iter().skip(first).take(count).min().unwrap_or(&0);
            let most = self.until.iter().flat_map(|until| until.iter().skip(first).take(count)).max();
            let upper = most.map(|most| format!(" AND _idx <= {most}")).unwrap_or_default();
            format!("_part {partitions} AND _idx > {least}{upper}")
        };
        let buckets = self.after.len();
        let terms = (0..buckets)
            .step_by(width)
            .map(|first| term(format!("BETWEEN {} AND {}", first + 1, buckets.min(first + width)), first, width));
        // Partitions that have split off share the positions of their buckets.
        any(terms.chain([term(format!("> {buckets}"), 0, buckets)]))
    }

    fn exact_condition(&self) -> String {
        let bucket = Partitioning::bucket_sql(self.after.len());
        let position = |positions: &Positions| format!("([{}]::UBIGINT[])[{bucket}]", listed(positions));
        let upper = self.until.as_ref().map(|until| format!(" AND _idx <= {}", position(until))).unwrap_or_default();
        format!("_idx > {}{upper}", position(&self.after))
    }
}

pub fn listed(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn any(conditions: impl Iterator<Item = String>) -> String {
    let conditions: Vec<String> = conditions.collect();
    if conditions.is_empty() { "false".to_owned() } else { format!("({})", conditions.join(" OR ")) }
}
