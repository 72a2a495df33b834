//! Checks a UNION, EXCEPT or INTERSECT that is used as a relation, and determines its partitioning columns.

use super::{LocalChecker, Partitioning, QueryOutput};
use crate::ast::{SetOp, SetOperation};
use crate::reduce::scope::Column;

impl<'a> LocalChecker<'a> {
    pub(super) fn set_operation(&mut self, query: &'a SetOperation) -> Result<QueryOutput, String> {
        let word = query.op.word();
        if query.op != SetOp::Union && !query.is_filter() {
            return Err(format!("a part of it is made with {}", word.replace('_', " ")));
        }
        if !query.modifiers.is_empty() {
            return Err(format!("its {word} has an order or a LIMIT"));
        }
        let around = self.clauses.len();
        self.clauses.extend(&query.with.clauses);
        let parts = query.parts.iter().map(|part| self.answer(part));
        let parts = parts.collect::<Result<Vec<QueryOutput>, String>>()?;
        self.clauses.truncate(around);

        let names: Vec<String> =
            parts.first().into_iter().flat_map(|part| &part.columns).map(|column| column.name.clone()).collect();
        if parts.iter().any(|part| part.columns.len() != names.len()) {
            return Err(format!("the parts of its {word} have different columns"));
        }
        let mut partitioned_by = Vec::new();
        let mut columns = Vec::new();
        for (place, name) in names.into_iter().enumerate() {
            let of_parts = || parts.iter().filter_map(|part| part.columns.get(place));
            let kind = |column: &Column| self.kinds.get(column.id).cloned().flatten();
            let mut kinds = of_parts().map(kind);
            let first = kinds.next().flatten();
            let kind = first.filter(|first| kinds.all(|other| other.as_ref() == Some(first)));
            // The column has to be a partitioning column in each part that is partitioned.
            let partitions_all = kind.is_some()
                && of_parts().zip(&parts).all(|(column, part)| {
                    part.partitioning.as_ref().is_none_or(|part| self.any_equal(&[column.id], &part.columns, &[]))
                });
            let id = self.new_column(kind);
            partitioned_by.extend(partitions_all.then_some(id));
            columns.push(Column { name, id, unqualified: true });
        }
        let Some(first) = parts.iter().find_map(|part| part.partitioning.as_ref()) else {
            return Ok(QueryOutput { partitioning: None, columns });
        };
        // Every store would return the rows of a replicated part, unless these only select rows of another part.
        let only_selects = |place: usize| query.op == SetOp::Intersect || query.op == SetOp::Except && place > 0;
        if parts.iter().enumerate().any(|(place, part)| part.partitioning.is_none() && !only_selects(place)) {
            return Err(format!("its {word} has rows of {}, and others that every store has", first.name));
        }
        if partitioned_by.is_empty() {
            if !query.is_all || query.is_filter() {
                let name = &first.name;
                return Err(format!(
                    "equal rows of its {word} may be in different partitions, such as those of {name}"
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
