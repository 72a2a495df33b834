//! Finds the query that reads a table, and those of its conditions that depend only on this table. Stores can check
//! these conditions before they send the table's rows.

use raftduck_model::ColumnType;
use raftduck_model::table::Table;

use crate::ast::{
    Call, Expr, ExprKind, Join, JoinKind, LogicalOp, Matching, Node, Query, Select, TableRef, Visit, WithClause,
};
use crate::functions::{self, Rule};
use crate::tree::Tree;

/// Functions that a store may run, but that return a different value for each call, or fail.
const NOT_REPEATABLE: &[&str] = &["error", "gen_random_uuid", "random", "uuid", "uuidv4", "uuidv7"];

/// The only query that reads a table, if it does not need all of the table's rows.
pub(super) struct TableQuery<'a> {
    pub table: &'a Table,
    pub query: &'a Select,
    /// The table in the FROM clause of that query.
    pub relation: &'a TableRef,
    /// Conditions from the query's WHERE and joins. Rows of the table that fail one of them are not needed.
    pub conditions: Vec<&'a Expr>,
    /// Unqualified names that refer to columns of other tables.
    others: Vec<&'a str>,
    /// Whether the query belongs to an EXISTS, IN or ANY, which ignore duplicate rows.
    pub is_set: bool,
    tree: &'a Tree,
}

impl<'a> TableQuery<'a> {
    /// None if all rows of the table are needed, or if the statement reads the table several times, because each time
    /// it may need different rows.
    pub(crate) fn find(tree: &'a Tree, table: &'a Table) -> Option<Self> {
        let is_it = |node: &TableRef| node.is_table(&table.name);
        let hides_it = |clause: &WithClause| clause.name.eq_ignore_ascii_case(&table.name);
        let (mut times, mut found, mut is_set) = (0, None, false);
        for node in tree.nodes() {
            match node {
                Node::Query(query) if query.with_clauses().iter().any(hides_it) => return None,
                Node::Query(Query::Select(query)) if found.is_none() && query.sample.is_none() => {
                    found = find_filterable(&query.from, &is_it).map(|kept| (&**query, kept));
                }
                Node::Table(relation) => times += usize::from(is_it(relation)),
                Node::Expr(Expr { kind: ExprKind::Subquery(subquery), .. }) if subquery.ignores_duplicates() => {
                    is_set |= subquery.query().as_select().is_some_and(|query| is_it(&query.from));
                }
                _ => {}
            }
        }
        let (query, mut kept) = found.filter(|_| times == 1)?;
        kept.take_where(query);
        let FilterableTable { relation, conditions, others, .. } = kept;
        Some(Self { table, query, relation, conditions, others, is_set, tree })
    }

    /// Whether a WITH clause has the name of another table.
    pub(crate) fn is_hidden(&self, name: &str) -> bool {
        self.tree.queries().flat_map(Query::with_clauses).any(|clause| clause.name.eq_ignore_ascii_case(name))
    }

    /// Whether the query reads only this table, has no GROUP BY, and selects rows only by its WHERE.
    pub(crate) fn selects_by_where_only(&self) -> bool {
        matches!(self.query, Select { having: None, qualify: None, sample: None, .. })
            && self.query.from == *self.relation
            && self.query.group_by.is_empty()
            && self.query.group_sets.is_empty()
    }

    /// Whether an expression reads only the table's columns, and has the same value on a store as in the statement.
    pub(crate) fn can_evaluate(&self, value: &impl Visit) -> bool {
        can_evaluate(value, &|reference| self.column(reference).is_some())
    }

    /// The column to which a name refers, if that is certain. An unqualified name refers to this table's column first.
    pub(crate) fn column(&self, reference: &Expr) -> Option<&'a str> {
        let name = |column: &str| self.table.column(column).map(|(_, column)| column.name.as_str());
        match reference.column_names() {
            [column] => name(column).filter(|name| !self.others.iter().any(|other| other.eq_ignore_ascii_case(name))),
            // This has precedence over a field of a column with the table's name.
            [of, column] if of.eq_ignore_ascii_case(self.relation.exposed_name()) => name(column),
            _ => None,
        }
    }

    /// The type of the column to which a name refers, if that is certain.
    pub(crate) fn kind(&self, reference: &Expr) -> Option<&'a ColumnType> {
        self.table.column(self.column(reference)?).map(|(_, column)| &column.kind)
    }
}

/// Whether an expression reads only columns that `is_known` accepts, and has the same value on a store as in the
/// statement.
pub(super) fn can_evaluate(value: &impl Visit, is_known: &dyn Fn(&Expr) -> bool) -> bool {
    value.exprs().all(|node| match &node.kind {
        ExprKind::Column(_) => is_known(node),
        ExprKind::Function(function) => is_deterministic(&function.call),
        _ => node.is_builtin() || node.is_json_path(),
    })
}

/// Whether a store may run a function, and the function always returns the same value for the same arguments.
pub(super) fn is_deterministic(call: &Call) -> bool {
    let name = call.lower_name();
    // In `column.function()`, the tree has the column as the function's schema.
    let is_plain = matches!(call.schema.as_str(), "" | "main" | "pg_catalog");
    is_plain && functions::rule_of_call(call) == Rule::Store && !NOT_REPEATABLE.contains(&name.as_str())
}

/// The conditions in a WHERE or ON that are combined with AND.
pub(crate) fn conditions(clause: &Option<Expr>) -> Vec<&Expr> {
    let (mut left, mut found) = (Vec::from_iter(clause), Vec::new());
    while let Some(condition) = left.pop() {
        match &condition.kind {
            ExprKind::Conjunction(all) if all.op == LogicalOp::And => left.extend(all.children.iter().rev()),
            _ => found.push(condition),
        }
    }
    found
}

/// What excludes rows of a query.
#[derive(Clone, Copy)]
pub(super) enum RowFilter<'a> {
    /// One of its conditions.
    Condition(&'a Expr),
    /// The USING of one of its joins.
    Using(&'a Join),
    /// The query around it, which does not need all of its result.
    Reader,
}

/// Whether a query reads the table `name` in its own FROM clause, and does not need those of its rows that fail
/// `filter`.
pub(super) fn may_filter_rows(query: &Select, name: &str, filter: RowFilter<'_>) -> bool {
    let kept = find_filterable(&query.from, &|node| node.is_table(name)).filter(|_| query.sample.is_none());
    let Some(mut kept) = kept else { return false };
    kept.take_where(query);
    match filter {
        RowFilter::Condition(condition) => kept.conditions.iter().any(|own| std::ptr::eq(*own, condition)),
        RowFilter::Using(join) => kept.joins.iter().any(|own| std::ptr::eq(*own, join)),
        RowFilter::Reader => kept.is_open,
    }
}

/// Finds the subquery with this query in a FROM clause, and the conditions for its rows. None if all rows are needed.
pub(super) fn filtered_subquery<'a>(tree: &'a Tree, query: &Select) -> Option<FilterableTable<'a>> {
    let is_it =
        |node: &TableRef| node.subquery().and_then(Query::as_select).is_some_and(|own| std::ptr::eq(own, query));
    tree.selects().filter(|reader| reader.sample.is_none()).find_map(|reader| {
        let mut kept = find_filterable(&reader.from, &is_it)?;
        kept.take_where(reader);
        Some(kept)
    })
}

/// A table or subquery in a FROM clause whose rows can be filtered before the joins.
pub(super) struct FilterableTable<'a> {
    relation: &'a TableRef,
    /// The conditions for the filter that come from joins. [`FilterableTable::take_where`] adds those from the WHERE.
    pub conditions: Vec<&'a Expr>,
    /// The joins that contain these conditions.
    joins: Vec<&'a Join>,
    /// Unqualified names that refer to other columns because of a join with USING.
    others: Vec<&'a str>,
    /// Whether conditions in the WHERE can be used too. They cannot if rows of other tables are kept because they have
    /// no match in this table, as in a LEFT JOIN: with fewer rows here, more of those would be kept.
    is_open: bool,
}

impl<'a> FilterableTable<'a> {
    fn take_where(&mut self, query: &'a Select) {
        if self.is_open {
            self.conditions.extend(conditions(&query.where_clause));
        }
    }

    /// The name of the column to which a reference refers, if it is a column of this subquery.
    pub(crate) fn column<'v>(&self, reference: &'v Expr) -> Option<&'v str> {
        match reference.column_names() {
            [column] if !self.others.iter().any(|other| other.eq_ignore_ascii_case(column)) => Some(column),
            [of, column] if of.eq_ignore_ascii_case(&self.relation.alias) => Some(column),
            _ => None,
        }
    }
}

/// Finds a table or subquery in a FROM clause. None if it is not there, or if the result depends on the number or order
/// of its rows, as with a sample.
fn find_filterable<'a>(from: &'a TableRef, is_it: &dyn Fn(&TableRef) -> bool) -> Option<FilterableTable<'a>> {
    if from.sample.is_some() {
        return None;
    }
    let Some(join) = from.as_join() else {
        return (is_it(from) && from.column_aliases().is_empty()).then(|| FilterableTable {
            relation: from,
            conditions: Vec::new(),
            joins: Vec::new(),
            others: Vec::new(),
            is_open: true,
        });
    };
    // The names in USING refer to the first side.
    let [first, second] = if join.kind == JoinKind::Right { [&join.right, &join.left] } else { join.sides() };
    let side = |side: &'a TableRef, other: &'a TableRef, hidden: &'a [String]| {
        // The columns of a NATURAL JOIN are unknown here.
        let mut kept = find_filterable(side, is_it).filter(|_| !is_natural(other))?;
        kept.others.extend(hidden.iter().map(String::as_str));
        add_using_names(other, &mut kept.others);
        Some(kept)
    };
    let (in_first, in_second) = (|| side(first, second, &[]), || side(second, first, &join.using));
    let joined = |mut kept: FilterableTable<'a>, is_open: bool| {
        if kept.is_open {
            kept.conditions.extend(conditions(&join.condition));
            kept.joins.push(join);
        }
        kept.is_open &= is_open;
        kept
    };
    match join.kind {
        // Which row on the right side is nearest to a row on the left depends on all rows on the right.
        JoinKind::Inner | JoinKind::Left if join.matching == Matching::AsOf => in_first(),
        JoinKind::Inner if join.is_plain() => in_first().or_else(in_second).map(|kept| joined(kept, true)),
        // Whether rows of the other side are kept depends on whether they match a row of this table.
        JoinKind::Left | JoinKind::Right | JoinKind::Semi | JoinKind::Anti if join.is_plain() => {
            in_first().or_else(|| in_second().map(|kept| joined(kept, false)))
        }
        _ => None,
    }
}

/// Adds the names in all USING clauses of a FROM clause.
fn add_using_names<'a>(from: &'a TableRef, names: &mut Vec<&'a str>) {
    if let Some(join) = from.as_join() {
        names.extend(join.using.iter().map(String::as_str));
        join.sides().into_iter().for_each(|side| add_using_names(side, names));
    }
}

/// Whether a FROM clause contains a NATURAL JOIN.
pub(super) fn is_natural(from: &TableRef) -> bool {
    from.as_join().is_some_and(|join| join.matching == Matching::Natural || join.sides().into_iter().any(is_natural))
}
