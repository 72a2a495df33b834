//! Checks a UNION that is used as a relation, and determines its partitioning columns.

use super::{LocalChecker, Partitioning, QueryOutput};
use crate::ast::{SetOp, SetOperation};
use crate::reduce::scope::Column;

impl<'a> LocalChecker<'a> {
    pub(super) fn union(&mut self, query: &'a SetOperation) -> Result<QueryOutput, String> {
        if query.op != SetOp::Union {
            return Err(format!("a part of it is made with {}", query.op.word().replace('_', " ")));
        }
        if !query.modifiers.is_empty() {
            return Err("a UNION in it has an order or a LIMIT".to_owned());
        }
        let around = self.clauses.len();
        self.clauses.extend(&query.with.clauses);
        let parts = query.parts.iter().map(|part| self.answer(part));
        let parts = parts.collect::<Result<Vec<QueryOutput>, String>>()?;
        self.clauses.truncate(around);

        let names: Vec<String> =
            parts.first().into_iter().flat_map(|part| &part.columns).map(|column| column.name.clone()).collect();
        if parts.iter().any(|part| part.columns.len() != names.len()) {
            return Err("the parts of a UNION in it have different columns".to_owned());
        }
        let partitionings: Vec<&Partitioning> = parts.iter().filter_map(|part| part.partitioning.as_ref()).collect();
        let mut partitioned_by = Vec::new();
        let mut columns = Vec::new();
        for (place, name) in names.into_iter().enumerate() {
            let of_parts = || parts.iter().filter_map(|part| part.columns.get(place));
            let kind = |column: &Column| self.kinds.get(column.id).cloned().flatten();
            let mut kinds = of_parts().map(kind);
            let first = kinds.next().flatten();
            let kind = first.filter(|first| kinds.all(|other| other.as_ref() == Some(first)));
            // The column has to be a partitioning column in each part.
            let partitions_all = kind.is_some()
                && of_parts()
                    .zip(&partitionings)
                    .all(|(column, part)| self.any_equal(&[column.id], &part.columns, &[]));
            let id = self.new_column(kind);
            partitioned_by.extend(partitions_all.then_some(id));
            columns.push(Column { name, id, unqualified: true });
        }
        let Some(first) = partitionings.first() else { return Ok(QueryOutput { partitioning: None, columns }) };
        if partitionings.len() < parts.len() {
            return Err(format!("a UNION in it has rows of {}, and others that every store has", first.name));
        }
        if partitioned_by.is_empty() {
            if !query.is_all {
                return Err(format!(
                    "equal rows of a UNION in it may be in different partitions, such as those of {}",
                    first.name
                ));
            }
            partitioned_by.push(self.new_column(None));
        }
        Ok(QueryOutput {
            partitioning: Some(Partitioning { columns: partitioned_by, name: first.name.clone() }),
            columns,
        })
    }
}
