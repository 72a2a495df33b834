//! Checks FROM clauses, and determines how their rows are partitioned.

use raftduck_model::ColumnType;
use serde_json::Value;

use super::types::simplified;
use super::{LocalChecker, Partitioning, QueryOutput, kind};
use crate::reduce::scope::{Column, Relation, Scope};
use crate::reduce::source::conditions;
use crate::tree::{alias, has, list, text};

/// The maximum number of references to WITH clauses in one query. Each clause may use the one before it twice.
const MAX_READS: usize = 64;

/// The joins in a FROM clause.
pub(super) enum Joined {
    /// A relation of which every store has all rows.
    Replicated,
    Partitioned(Partitioning),
    Inner(Box<Joined>, Box<Joined>),
    /// An outer, semi, anti or ASOF join.
    Outer {
        /// The side whose rows are kept or removed depending on whether they have a match.
        rows: Box<Joined>,
        /// The side that is searched for matches.
        others: Box<Joined>,
        /// Pairs of columns that are equal in a match.
        on: Vec<(usize, usize)>,
    },
}

impl<'a> LocalChecker<'a> {
    /// Checks a FROM clause, and adds its relations to `relations`.
    pub(super) fn from(&mut self, node: &'a Value, relations: &mut Vec<Relation>) -> Result<Joined, String> {
        if !node["sample"].is_null() {
            return Err("it takes a sample".to_owned());
        }
        match text(node, "type") {
            "EMPTY" => Ok(Joined::Replicated),
            "BASE_TABLE" => {
                let name = text(node, "table_name");
                let Some(table) = self.table_refs.table(name) else { return self.clause(node, name, relations) };
                let first = self.kinds.len();
                self.kinds.extend(table.columns.iter().map(|column| kind(&column.kind)));
                let lists = table.columns.iter().zip(first..);
                let lists = lists.filter(|(column, _)| matches!(column.kind, ColumnType::List(_)));
                self.lists.extend(lists.map(|(_, id)| id));
                self.types.extend((first..).zip(&table.columns).map(|(id, column)| (id, simplified(&column.kind))));
                relations.push(Relation::of(table, node, first));
                let Some(placement) = self.placement else { return Ok(Joined::Replicated) };
                let lower = name.to_ascii_lowercase();
                if placement.replicated.contains(&lower) {
                    self.own_copies += usize::from(table.is_replicated() || !placement.exchanged.is_empty());
                    return Ok(Joined::Replicated);
                }
                let own = || table.key.filter(|_| !table.is_replicated());
                let key = placement.exchanged.get(&lower).copied().or_else(own);
                let column = key.map_or_else(|| self.new_column(None), |key| first + key);
                Ok(Joined::Partitioned(Partitioning { columns: vec![column], name: alias(node, name) }))
            }
            "SUBQUERY" => self.query(node, "", &node["subquery"]["node"], &[], relations),
            "JOIN" => self.join(node, relations),
            // VALUES: the same rows on every store.
            "EXPRESSION_LIST" => {
                let rows = &node["values"];
                self.expression(rows, false)?;
                let columns = rows[0].as_array().into_iter().flatten().enumerate().map(|(place, _)| Column {
                    name: format!("col{place}"),
                    id: self.new_column(None),
                    unqualified: true,
                });
                relations.push(Relation { alias: alias(node, ""), columns: columns.collect(), open: false });
                Ok(Joined::Replicated)
            }
            other => Err(format!("it has {} in its FROM", other.to_ascii_lowercase().replace('_', " "))),
        }
    }

    /// Checks a reference to a WITH clause. The clause is checked again for each reference, because the columns of one
    /// reference are not equal to those of another.
    fn clause(&mut self, node: &'a Value, name: &str, relations: &mut Vec<Relation>) -> Result<Joined, String> {
        let known = self.clauses.iter().rposition(|clause| text(clause, "key").eq_ignore_ascii_case(name));
        let own = known.and_then(|place| Some((place, self.clauses.get(place)?.get("value")?)));
        let Some((place, own)) = own else {
            return Err(format!("it reads {name}, which is a WITH clause of an outer query"));
        };
        self.read += 1;
        if self.read > MAX_READS {
            return Err("its WITH clauses read each other too often".to_owned());
        }
        let later = self.clauses.split_off(place);
        let joined = self.query(node, name, &own["query_node"], list(own, "aliases"), relations);
        self.clauses.extend(later);
        joined
    }

    /// Checks a subquery in a FROM clause. Its columns are called `names`, unless the FROM clause renames them.
    fn query(
        &mut self,
        node: &Value,
        name: &str,
        query: &'a Value,
        names: &[Value],
        relations: &mut Vec<Relation>,
    ) -> Result<Joined, String> {
        let QueryOutput { partitioning, columns } = self.answer(query)?;
        let mut relation = Relation { alias: alias(node, name), columns, open: false };
        relation.renamed(names);
        relation.renamed(list(node, "column_name_alias"));
        relations.push(relation);
        Ok(partitioning.map_or(Joined::Replicated, Joined::Partitioned))
    }

    fn join(&mut self, node: &'a Value, relations: &mut Vec<Relation>) -> Result<Joined, String> {
        let (kind, way) = (text(node, "join_type"), text(node, "ref_type"));
        let is_asof = way == "ASOF";
        let is_known = match way {
            "REGULAR" | "CROSS" => matches!(kind, "INNER" | "LEFT" | "RIGHT" | "SEMI" | "ANTI"),
            _ => is_asof && matches!(kind, "INNER" | "LEFT"),
        };
        if !is_known {
            return Err(match way {
                "REGULAR" => format!("it has a {kind} JOIN"),
                "ASOF" => format!("it has an ASOF {kind} JOIN"),
                _ => format!("it has a {way} JOIN"),
            });
        }
        // The merged column has the position of the left side's column, but the value of the right side's.
        if kind == "RIGHT" && !list(node, "using_columns").is_empty() {
            return Err("it has a RIGHT JOIN by the names of columns".to_owned());
        }
        let first = relations.len();
        let left = Box::new(self.from(&node["left"], relations)?);
        let middle = relations.len();
        let right = Box::new(self.from(&node["right"], relations)?);
        let mut both = Scope { relations: relations.split_off(first), ..Scope::default() };
        let mut on = Vec::new();
        // An ASOF JOIN compares the last column of USING with `>=`.
        let equal = list(node, "using_columns").len().saturating_sub(usize::from(is_asof));
        for (place, (name, joined)) in both.join_using(node, middle - first).into_iter().enumerate() {
            let joined =
                joined.ok_or_else(|| format!("it joins by {name}, which is not exactly one column on each side"))?;
            on.extend(self.colocated_pair(joined).filter(|_| place < equal));
        }
        self.scopes.push(both);
        let condition = &node["condition"];
        let equal: Vec<_> = conditions(condition).into_iter().filter_map(|part| self.equality(part)).collect();
        on.extend(equal);
        if has(condition, "SUBQUERY") {
            return Err("it joins by a subquery".to_owned());
        }
        self.expression(condition, false)?;
        relations.extend(self.scopes.pop().into_iter().flat_map(|scope| scope.relations));

        let joined = match kind {
            "INNER" if !is_asof => {
                self.equal.extend(on);
                Joined::Inner(left, right)
            }
            "RIGHT" => Joined::Outer { rows: right, others: left, on },
            "INNER" | "LEFT" => Joined::Outer { rows: left, others: right, on },
            _ => {
                relations.truncate(middle);
                Joined::Outer { rows: left, others: right, on }
            }
        };
        // The nearest row is chosen before the WHERE and later joins exclude any, so their conditions do not count yet.
        // If several rows are the nearest, each store may choose another one.
        if is_asof && self.partitionings(&joined)?.is_empty() {
            return Err("stores could find different nearest rows".to_owned());
        }
        Ok(joined)
    }

    /// The partitionings of all partitioned relations in a FROM clause.
    ///
    /// # Errors
    /// If an outer join needs matches that may be in another partition.
    pub(super) fn partitionings(&self, joined: &Joined) -> Result<Vec<Partitioning>, String> {
        Ok(match joined {
            Joined::Replicated => Vec::new(),
            Joined::Partitioned(partitioning) => vec![partitioning.clone()],
            Joined::Inner(left, right) => [self.partitionings(left)?, self.partitionings(right)?].concat(),
            Joined::Outer { rows, others, on } => {
                let rows = self.partitionings(rows)?;
                let is_apart =
                    |other: &Partitioning| !rows.iter().any(|row| self.any_equal(&row.columns, &other.columns, on));
                if let Some(other) = self.partitionings(others)?.into_iter().find(is_apart) {
                    let to = rows.first().map_or("a table that every store has", |row| &row.name);
                    return Err(format!("{} may be in other partitions than {to}, to which it is joined", other.name));
                }
                rows
            }
        })
    }

    /// The partitioning of the join of several relations. None if there are no partitioned relations.
    ///
    /// # Errors
    /// If they are not all colocated.
    pub(super) fn colocated(&self, mut rest: Vec<Partitioning>) -> Result<Option<Partitioning>, String> {
        if rest.is_empty() {
            return Ok(None);
        }
        let mut all = rest.remove(0);
        let is_with_outer = |one: &Partitioning| self.any_equal(&one.columns, &self.outer_columns, &[]);
        let are_colocated = |one: &Partitioning, other: &Partitioning| {
            self.any_equal(&one.columns, &other.columns, &[]) || is_with_outer(one) && is_with_outer(other)
        };
        while let Some(place) = rest.iter().position(|one| are_colocated(one, &all)) {
            all.columns.extend(rest.remove(place).columns);
        }
        match rest.first() {
            None => Ok(Some(all)),
            Some(other) => Err(format!("{} and {} are not joined on their partition keys", all.name, other.name)),
        }
    }

    /// Whether any column in `some` equals any column in `others`, directly or through further columns. `on` contains
    /// further pairs of equal columns.
    pub(super) fn any_equal(&self, some: &[usize], others: &[usize], on: &[(usize, usize)]) -> bool {
        let mut reached = some.to_vec();
        let mut next = 0;
        while let Some(column) = reached.get(next).copied() {
            if others.contains(&column) {
                return true;
            }
            for (one, other) in self.equal.iter().chain(on) {
                let found = if *one == column {
                    *other
                } else if *other == column {
                    *one
                } else {
                    continue;
                };
                if !reached.contains(&found) {
                    reached.push(found);
                }
            }
            next += 1;
        }
        false
    }
}
