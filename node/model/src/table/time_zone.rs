//! Conversions in queries of other time zones than UTC.
//!
//! Stores convert rows in UTC, and a query has to find the same values in rows that are not converted yet. DuckDB has one
//! zone for a whole statement, so [`IN_UTC`] computes the values that may depend on it.

use std::collections::BTreeSet;

use super::conversion::Projection;
use super::history::Step;
use super::{Column, Table};
use crate::column::ColumnType;
use crate::ident::literal;
use crate::ids::SchemaVersion;
use crate::lexer::{scan, tokens};

/// A function of a store that takes a SELECT and a text, and returns the text that this computes in UTC. The SELECT reads
/// the texts of many calls as `input(value)`, and has one row for each.
pub const IN_UTC: &str = "raftduck_in_utc";

/// The time zone of the query that converts rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QueryZone {
    Utc,
    Other,
}

/// What a column's values are computed from.
#[derive(Clone, Default)]
struct Lineage {
    /// Positions in the earlier version.
    sources: BTreeSet<usize>,
    depends_on_zone: bool,
}

/// Whether a TIMESTAMPTZ is named while `value` is computed from these columns, and cast to `kind`.
pub fn may_depend_on_zone(columns: &[Column], value: &str, kind: &ColumnType) -> bool {
    const WORDS: [&str; 7] =
        ["zone", "timezone", "timetz", "timestamptz", "timestamptz_ns", "make_timestamptz", "to_timestamp"];
    let names_zoned = |name: String| {
        columns.iter().any(|column| column.name.eq_ignore_ascii_case(&name) && is_zoned(&column.kind))
            || WORDS.iter().any(|word| name.eq_ignore_ascii_case(word))
    };
    let reads_offset = value.contains("%z") || value.contains("%Z") || value.contains("WITH TIME ZONE");
    is_zoned(kind) || reads_offset || scan(value).filter_map(|token| token.name()).any(names_zoned)
}

fn is_zoned(kind: &ColumnType) -> bool {
    kind.contains(&|kind| *kind == ColumnType::TimestampTz)
}

impl Table {
    /// Like [`Self::convert`], with the same values in any zone.
    pub fn convert_in(
        &self,
        zone: QueryZone,
        version: SchemaVersion,
        rows: Projection,
        carried: &[&str],
    ) -> Projection {
        if zone == QueryZone::Utc || version >= self.version {
            return self.convert(version, rows, carried);
        }
        let (old, steps) = self.rewind(version);
        let zoned = lineages(old.columns.clone(), steps).into_iter().enumerate().filter(|(_, it)| it.depends_on_zone);
        let (mut items, mut names) = (String::new(), Vec::new());
        for (place, Lineage { sources, .. }) in zoned {
            let name = format!("{IN_UTC}_{place}");
            items += &format!(", {} AS {name}", self.value_in_utc(place, &old, &sources, &rows.values));
            names.push((place, name));
        }
        if names.is_empty() {
            return self.convert(version, rows, carried);
        }
        let carried = Vec::from_iter(carried.iter().copied().chain(names.iter().map(|(_, name)| name.as_str())));
        let from = format!("(SELECT *{items} FROM {})", rows.from);
        let mut converted = self.convert(version, Projection { from, ..rows }, &carried);
        names.into_iter().for_each(|(place, name)| converted.values[place] = name);
        converted
    }

    /// The value of one column, from the `values` of the `old` table's. They travel as text, which has all offsets.
    fn value_in_utc(&self, place: usize, old: &Table, sources: &BTreeSet<usize>, values: &[String]) -> String {
        let fields = |field: &dyn Fn(usize) -> String| Vec::from_iter(sources.iter().copied().map(field)).join(", ");
        let (input, from) = if sources.is_empty() {
            ("''".to_owned(), "input".to_owned())
        } else {
            let kind = |source: usize| transported(&old.columns[source].kind);
            let packed = fields(&|source| format!("f{source}: CAST({} AS {})", values[source], kind(source)));
            let kinds = fields(&|source| format!("f{source} {}", kind(source)));
            (
                format!("CAST({{{packed}}} AS VARCHAR)"),
                format!("(SELECT unnest(CAST(value AS STRUCT({kinds}))) FROM input)"),
            )
        };
        let received = |(source, column): (usize, &Column)| {
            let value = if sources.contains(&source) { format!("f{source}") } else { "NULL".to_owned() };
            format!("CAST({value} AS {})", column.kind)
        };
        let rows = Projection { values: old.columns.iter().enumerate().map(received).collect(), from };
        let Projection { values, from } = self.convert(old.version, rows, &[]);
        let (kind, returned) = (&self.columns[place].kind, transported(&self.columns[place].kind));
        let select = format!("SELECT CAST(CAST({} AS {returned}) AS VARCHAR) FROM {from}", values[place]);
        format!("CAST(CAST({IN_UTC}({}, {input}) AS {returned}) AS {kind})", literal(&select))
    }
}

/// Those of the columns after the steps.
fn lineages(mut columns: Vec<Column>, steps: Vec<Step<'_>>) -> Vec<Lineage> {
    let own = |source| Lineage { sources: BTreeSet::from([source]), depends_on_zone: false };
    let mut lineages = Vec::from_iter((0..columns.len()).map(own));
    for step in steps {
        match step {
            Step::Add(column) => {
                let depends_on_zone = column.default.iter().any(|it| may_depend_on_zone(&[], it, &column.kind));
                lineages.push(Lineage { depends_on_zone, ..Lineage::default() });
                columns.push(column);
            }
            Step::Drop(position) => drop((columns.remove(position), lineages.remove(position))),
            Step::Change { revision, after } => {
                let (position, before) = (revision.position, &revision.before.kind);
                if let Some(using) = revision.conversion.using() {
                    let depends_on_zone = calls_function(using) || may_depend_on_zone(&columns, using, &after.kind);
                    let mut lineage = Lineage { depends_on_zone, ..Lineage::default() };
                    for (_, read) in columns.iter().zip(&lineages).filter(|(column, _)| may_read(using, column)) {
                        lineage.sources.extend(&read.sources);
                        lineage.depends_on_zone |= read.depends_on_zone;
                    }
                    lineages[position] = lineage;
                } else if *before != after.kind {
                    lineages[position].depends_on_zone |= is_zoned(before) || is_zoned(&after.kind);
                }
                columns[position] = after;
            }
        }
    }
    lineages
}

/// Any function may use the zone, even through an implicit cast of its argument.
fn calls_function(expression: &str) -> bool {
    tokens(expression).windows(2).any(|pair| {
        matches!(pair, [name, next] if next.text == "(" && name.name().is_some() && !name.is_word("CAST") && !name.is_word("TRY_CAST"))
    })
}

/// JSON and labels travel as plain texts: DuckDB's cast of a `JSON[]` to text and back would rewrite the documents.
fn transported(kind: &ColumnType) -> ColumnType {
    kind.transform(&|kind| {
        if matches!(kind, ColumnType::Json | ColumnType::Enum(_)) { ColumnType::Varchar } else { kind }
    })
}

/// `#1` names a column by its position.
fn may_read(expression: &str, column: &Column) -> bool {
    scan(expression).any(|token| {
        token.text.starts_with('#') || token.name().is_some_and(|name| name.eq_ignore_ascii_case(&column.name))
    })
}
