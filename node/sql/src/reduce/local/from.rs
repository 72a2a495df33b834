//! Checks FROM clauses, and determines how their rows are partitioned.

use raftduck_model::ColumnType;

use super::types::simplified;
use super::{LocalChecker, Partitioning, QueryOutput, kind};
use crate::ast::{Expr, Join, JoinKind, Matching, Query, TableKind, TableRef, Visit};
use crate::reduce::scope::{Column, Relation, Scope};
use crate::reduce::shuffle_key::ShuffleKey;
use crate::reduce::source::conditions;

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

/// Whether a join is or contains a RIGHT or FULL JOIN with USING. A column of that has the position of the left side's
/// column, but may have the value of the right side's.
pub(super) fn merges_columns(join: &Join) -> bool {
    matches!(join.kind, JoinKind::Right | JoinKind::Full) && !join.using.is_empty()
        || join.sides().into_iter().filter_map(TableRef::as_join).any(merges_columns)
}

impl<'a> LocalChecker<'a> {
    /// Checks a FROM clause, and adds its relations to `relations`.
    pub(super) fn from(&mut self, node: &'a TableRef, relations: &mut Vec<Relation>) -> Result<Joined, String> {
        if node.sample.is_some() {
            return Err("it takes a sample".to_owned());
        }
        match &node.kind {
            TableKind::Empty(_) => Ok(Joined::Replicated),
            TableKind::Base(base) => {
                let name = &base.name;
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
                    self.own_copies += usize::from(table.is_replicated() || placement.is_unordered);
                    return Ok(Joined::Replicated);
                }
                let column = match placement.exchanged.get(&lower) {
                    Some(ShuffleKey::Column(place)) => first + place,
                    Some(ShuffleKey::Computed(key)) => self.add_computed(key, table, first),
                    None => table.key().map_or_else(|| self.new_column(None), |key| first + key),
                };
                Ok(Joined::Partitioned(Partitioning {
                    columns: vec![column],
                    name: node.exposed_name().to_ascii_lowercase(),
                }))
            }
            TableKind::Subquery(derived) => self.query(node, &derived.statement.query, &[], relations),
            TableKind::Join(join) => self.join(join, relations),
            // VALUES: the same rows on every store.
            TableKind::Values(values) => {
                self.expressions(&values.rows)?;
                let columns = (0..values.rows.first().map_or(0, Vec::len)).map(|place| Column {
                    name: format!("col{place}"),
                    id: self.new_column(None),
                    unqualified: true,
                });
                relations.push(Relation {
                    alias: node.exposed_name().to_ascii_lowercase(),
                    columns: columns.collect(),
                    open: false,
                });
                Ok(Joined::Replicated)
            }
            other => Err(format!("it has {} in its FROM", other.word().to_ascii_lowercase().replace('_', " "))),
        }
    }

    /// Checks a reference to a WITH clause. The clause is checked again for each reference, because the columns of one
    /// reference are not equal to those of another.
    fn clause(&mut self, node: &'a TableRef, name: &str, relations: &mut Vec<Relation>) -> Result<Joined, String> {
        let known = self.clauses.iter().rposition(|clause| clause.name.eq_ignore_ascii_case(name));
        let own = known.and_then(|place| Some((place, &self.clauses.get(place).copied()?.body)));
        let Some((place, own)) = own else {
            return Err(format!("it reads {name}, which is a WITH clause of an outer query"));
        };
        self.read += 1;
        if self.read > MAX_READS {
            return Err("its WITH clauses read each other too often".to_owned());
        }
        let later = self.clauses.split_off(place);
        let joined = self.query(node, &own.query, &own.column_aliases, relations);
        self.clauses.extend(later);
        joined
    }

    /// Checks a subquery in a FROM clause. Its columns are called `names`, unless the FROM clause renames them.
    fn query(
        &mut self,
        node: &TableRef,
        query: &'a Query,
        names: &[String],
        relations: &mut Vec<Relation>,
    ) -> Result<Joined, String> {
        let QueryOutput { partitioning, columns } = self.answer(query)?;
        let mut relation = Relation { alias: node.exposed_name().to_ascii_lowercase(), columns, open: false };
        relation.renamed(names);
        relation.renamed(node.column_aliases());
        relations.push(relation);
        Ok(partitioning.map_or(Joined::Replicated, Joined::Partitioned))
    }

    fn join(&mut self, node: &'a Join, relations: &mut Vec<Relation>) -> Result<Joined, String> {
        let is_asof = node.matching == Matching::AsOf;
        let is_known = match node.kind {
            JoinKind::Inner | JoinKind::Left => node.is_plain() || is_asof,
            JoinKind::Right | JoinKind::Full | JoinKind::Semi | JoinKind::Anti => node.is_plain(),
            JoinKind::Other(_) => false,
        };
        if !is_known {
            return Err(match &node.matching {
                Matching::Regular => format!("it has a {} JOIN", node.kind.word()),
                Matching::AsOf => format!("it has an ASOF {} JOIN", node.kind.word()),
                other => format!("it has a {} JOIN", other.word()),
            });
        }
        let (first, first_computed) = (relations.len(), self.computed.len());
        let left = Box::new(self.from(&node.left, relations)?);
        let (middle, middle_computed) = (relations.len(), self.computed.len());
        let right = Box::new(self.from(&node.right, relations)?);
        let mut both = Scope { relations: relations.split_off(first), ..Scope::default() };
        let (mut on, mut merged) = (Vec::new(), Vec::new());
        // An ASOF JOIN compares the last column of USING with `>=`.
        let equal = node.using.len().saturating_sub(usize::from(is_asof));
        for (place, (name, joined)) in both.join_using(node, middle - first).into_iter().enumerate() {
            let joined =
                joined.ok_or_else(|| format!("it joins by {name}, which is not exactly one column on each side"))?;
            on.extend(self.colocated_pair(joined).filter(|_| place < equal));
            if merges_columns(node) {
                let kind = self.common_kind(&both, &name)?;
                if node.kind == JoinKind::Full {
                    merged.push((Column { name, id: self.new_column(kind), unqualified: true }, joined));
                }
            }
        }
        self.scopes.push(both);
        let condition = &node.condition;
        let equal: Vec<_> = conditions(condition).into_iter().filter_map(|part| self.equality(part)).collect();
        on.extend(equal);
        if condition.has(Expr::is_subquery) {
            return Err("it joins by a subquery".to_owned());
        }
        self.expressions(condition)?;
        relations.extend(self.scopes.pop().into_iter().flat_map(|scope| scope.relations));
        // In a row without a match, an expression such as `coalesce(a, 0)` has a value that did not select the store.
        match node.kind {
            JoinKind::Inner if !is_asof => {}
            JoinKind::Full => self.computed.truncate(first_computed),
            JoinKind::Right => drop(self.computed.drain(first_computed..middle_computed)),
            _ => self.computed.truncate(middle_computed),
        }

        let joined = match node.kind {
            JoinKind::Inner if !is_asof => {
                self.equal.extend(on);
                Joined::Inner(left, right)
            }
            JoinKind::Full => {
                let joined = self.full_join([&left, &right], &on, &merged)?;
                let columns = merged.into_iter().map(|(column, _)| column).collect();
                relations.push(Relation { alias: String::new(), columns, open: false });
                joined
            }
            JoinKind::Right => Joined::Outer { rows: right, others: left, on },
            JoinKind::Inner | JoinKind::Left => Joined::Outer { rows: left, others: right, on },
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

    /// The [`kind`] of all columns with this name. USING may merge any of them, and then casts them to one type.
    fn common_kind(&self, scope: &Scope, name: &str) -> Result<Option<ColumnType>, String> {
        let columns =
            scope.relations.iter().flat_map(|relation| &relation.columns).filter(|column| column.name == name);
        let mut kinds = columns.map(|column| self.kinds.get(column.id).cloned().flatten());
        let first = kinds.next().flatten();
        if kinds.all(|other| other == first) { Ok(first) } else { Err(format!("its columns {name} differ in type")) }
    }

    /// Both sides have to be colocated, since every store would add the unmatched rows of a replicated one. No column of
    /// a side determines the partition of the result: each is NULL in rows of all partitions. But one that USING has
    /// `merged` from two partitioning columns does.
    fn full_join(
        &mut self,
        sides: [&Joined; 2],
        on: &[(usize, usize)],
        merged: &[(Column, [usize; 2])],
    ) -> Result<Joined, String> {
        let [left, right] = sides.map(|side| self.colocated(self.partitionings(side)?));
        match left?.zip(right?) {
            Some((left, right)) if self.any_equal(&left.columns, &right.columns, on) => {
                let mut columns = vec![self.new_column(None)];
                let keys = merged.iter().filter(|(_, [one, other])| {
                    self.any_equal(&[*one], &left.columns, &[]) && self.any_equal(&[*other], &right.columns, &[])
                });
                columns.extend(keys.map(|(column, _)| column.id));
                Ok(Joined::Partitioned(Partitioning { columns, ..left }))
            }
            _ => Err("it has a FULL JOIN that is not on partition keys".to_owned()),
        }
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
