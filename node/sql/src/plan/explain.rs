//! Describes a plan for EXPLAIN.

use raftduck_model::meta::Meta;
use raftduck_model::{PartitionId, StoreId, Table};

use super::{Destination, Plan, SemiJoin, all_read_replicated};
use crate::ast::{Query, TableKind, Visit};
use crate::file_tables::is_file_table;
use crate::tree::Tree;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlanLine {
    /// The text that users see.
    pub text: String,
    /// Which answers of stores belong to this line: the name of a [`crate::Shipment`], or an empty text if stores run
    /// the whole statement.
    pub answers: Option<String>,
}

impl From<String> for PlanLine {
    fn from(text: String) -> Self {
        Self { text, answers: None }
    }
}

/// Why [`crate::cut`] does not split a statement.
pub fn unsplit_reason(tree: &Tree, catalog: &Meta) -> String {
    let mut clauses = tree.queries().flat_map(Query::with_clauses).map(|clause| &clause.name);
    if tree.relations().any(|relation| matches!(relation.kind, TableKind::Pivot(_))) {
        "it has a PIVOT or UNPIVOT".to_owned()
    } else if tree.relations().any(|relation| matches!(relation.kind, TableKind::Show(_))) {
        "it has a SUMMARIZE or DESCRIBE".to_owned()
    } else if let Some(name) = clauses.find(|name| catalog.table(name).is_some()) {
        format!("its WITH clause {name:?} has the name of a table")
    } else {
        "it has names or types that only the whole statement explains, or very many columns".to_owned()
    }
}

/// What users know a store by: the first label of its host's name if no other has the same, or else its address.
pub fn store_name(store: StoreId, cluster: &Meta) -> String {
    fn label(address: &str) -> &str {
        address.split(['.', ':']).next().unwrap_or_default()
    }
    let Some(address) = cluster.stores.get(&store).map(|info| info.address.as_str()) else { return store.to_string() };
    let namesakes = cluster.stores.values().filter(|other| label(&other.address) == label(address));
    let is_name = address.starts_with(char::is_alphabetic) && namesakes.count() == 1;
    if is_name { label(address) } else { address }.to_owned()
}

pub fn explain(plan: &Plan, cluster: &Meta) -> Vec<PlanLine> {
    let numbers = |partitions: &[PartitionId]| {
        partitions.iter().map(|partition| partition.to_string()).collect::<Vec<_>>().join(",")
    };
    let names = |tables: &[Table]| tables.iter().map(|table| table.name.as_str()).collect::<Vec<_>>().join(", ");
    let held = |(store, partitions): &(StoreId, Vec<PartitionId>)| {
        PlanLine::from(format!("  from store {}: partitions {}", store_name(*store, cluster), numbers(partitions)))
    };
    let (mut lines, missing) = match plan {
        Plan::Catalog => return vec!["Catalog: the gateway runs it, no table is read".to_owned().into()],
        Plan::Process(reason) => return vec![format!("Process: a query process runs it, because {reason}").into()],
        Plan::Local { store, partitions, tables, missing } => {
            let text = format!("Local: store {} runs it whole over {}", store_name(*store, cluster), names(tables));
            let first = PlanLine { text, answers: Some(String::new()) };
            (vec![first, format!("  partitions {}", numbers(partitions)).into()], missing)
        }
        Plan::PerStore { from, tables, missing } => {
            let text = format!("Local: each store runs it whole over {}, for its own partitions", names(tables));
            let first = PlanLine { text, answers: Some(String::new()) };
            (std::iter::once(first).chain(from.iter().map(held)).collect(), missing)
        }
        Plan::Ship { tables, from, statement, reason, refused, missing } => {
            let is_merged = tables.iter().any(|sent| sent.merge.is_some());
            let how = if is_merged {
                "the stores sort their rows, and the gateway merges them"
            } else {
                "a query process runs it on rows from the stores"
            };
            let mut lines = vec![PlanLine::from(format!("Ship: {how}, because {reason}"))];
            lines.extend(refused.iter().map(|why| format!("  not by the stores together: {why}").into()));
            for sent in tables {
                let name = &sent.table.name;
                let columns: Vec<&str> = sent.table.columns.iter().map(|column| column.name.as_str()).collect();
                let query = sent.merge.as_ref().map(|merge| &merge.query).or(sent.query.as_ref());
                let what = query.cloned().unwrap_or_else(|| format!("{name}({})", columns.join(", ")));
                // The name is informative only if the query reads a table of another name.
                let is_itself = matches!(sent.reads.as_slice(), [table] if table.name == *name);
                let text = match sent.destination {
                    Destination::Stores => format!("  gives every store {name}: {what}"),
                    Destination::Exchange { column } => match column.and_then(|column| columns.get(column)) {
                        Some(column) => format!("  exchanges {name} by {column}: {what}"),
                        None => format!("  exchanges {name}, of which every store gets all rows: {what}"),
                    },
                    Destination::OwnProcess => {
                        format!("  each store gives {name} to its worker's query process: {what}")
                    }
                    Destination::InPlace { column } => match column.and_then(|column| columns.get(column)) {
                        Some(column) => format!("  each store reads its share by {column} of {name}: {what}"),
                        None => format!("  each store reads all of {name}: {what}"),
                    },
                    Destination::Process if is_file_table(sent.table.id) => {
                        format!("  scans {name}({})", columns.join(", "))
                    }
                    Destination::Process if is_itself => format!("  ships {what}"),
                    Destination::Process => format!("  ships {name}: {what}"),
                };
                lines.push(PlanLine { text, answers: Some(name.clone()) });
                let own = sent.reads.iter().filter(|table| table.is_replicated()).map(|table| table.name.as_str());
                let own: Vec<&str> = own.collect();
                if !own.is_empty() && !sent.is_everywhere() && all_read_replicated(from) {
                    lines.push(format!("    with {}, which every store has", own.join(", ")).into());
                }
                let routed = sent.routing.iter().map(|routing| &routing.input);
                lines
                    .extend(routed.map(|input| format!("    with only the rows of {input} for its partitions").into()));
                lines.extend(sent.semi_joins.iter().map(|SemiJoin { column, table, with }| {
                    format!(
                        "    where {column} is one of the {} of {table} that were shipped, if they are few",
                        with.name
                    )
                    .into()
                }));
                lines.extend(sent.is_distinct.then(|| "    each once".to_owned().into()));
            }
            lines.extend(from.iter().map(held));
            lines.extend(statement.iter().filter(|_| !is_merged).map(|statement| format!("  runs {statement}").into()));
            (lines, missing)
        }
    };
    if !missing.is_empty() {
        lines.push(format!("  missing partitions {}: the result is partial", numbers(missing)).into());
    }
    lines
}
