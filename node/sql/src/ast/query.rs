//! Queries and their clauses.

use super::{Expr, Raw, TableRef, Visit};

kinds! {
    enum Query as Query ["type"] {
        Select(Select) = "SELECT_NODE",
        SetOperation(SetOperation) = "SET_OPERATION_NODE",
        Recursive(Recursive) = "RECURSIVE_CTE_NODE",
    }
}

kinds! {
    /// A step that is applied to the result of a query.
    enum Modifier ["type"] {
        Distinct(Distinct) = "DISTINCT_MODIFIER",
        Order(OrderBy) = "ORDER_MODIFIER",
        Limit(Limit) = "LIMIT_MODIFIER",
    }
}

objects! {
    /// A whole statement, or a subquery.
    struct Statement {
        parameters: Vec<Raw> = "named_param_map",
        query: Query = "node",
    }

    struct Select {
        group_mode: GroupMode = "aggregate_handling",
        with: With = "cte_map",
        from: TableRef = "from_table",
        group_by: Vec<Expr> = "group_expressions",
        /// Indexes into `group_by`. A plain GROUP BY has one set.
        group_sets: Vec<Vec<usize>> = "group_sets",
        having: Option<Expr> = "having",
        modifiers: Vec<Modifier> = "modifiers",
        qualify: Option<Expr> = "qualify",
        sample: Option<Raw> = "sample",
        items: Vec<Expr> = "select_list",
        where_clause: Option<Expr> = "where_clause",
    }

    /// UNION, EXCEPT or INTERSECT.
    struct SetOperation {
        parts: Vec<Query> = "children",
        with: With = "cte_map",
        modifiers: Vec<Modifier> = "modifiers",
        is_all: bool = "setop_all",
        op: SetOp = "setop_type",
    }

    /// The query of a recursive WITH clause: `first UNION step`.
    struct Recursive {
        column_aliases: Vec<String> = "aliases",
        with: With = "cte_map",
        name: String = "cte_name",
        using_key: Vec<Expr> = "key_targets",
        first: Query = "left",
        modifiers: Vec<Modifier> = "modifiers",
        step: Query = "right",
    }

    struct With {
        clauses: Vec<WithClause> = "map",
    }

    struct WithClause {
        name: String = "key",
        body: WithBody = "value",
    }

    struct WithBody {
        column_aliases: Vec<String> = "aliases",
        using_key: Vec<Expr> = "key_targets",
        materialized: Materialized = "materialized",
        aggregates: Vec<Expr> = "payload_aggregates",
        query: Query = "query_node",
    }

    struct Distinct {
        on: Vec<Expr> = "distinct_on_targets",
    }

    struct OrderBy {
        items: Vec<OrderItem> = "orders",
    }

    struct OrderItem {
        direction: Direction = "type",
        nulls: NullOrder = "null_order",
        expr: Expr = "expression",
    }

    struct Limit {
        count: Option<Expr> = "limit",
        unit: LimitUnit = "limit_type",
        offset: Option<Expr> = "offset",
    }
}

keywords! {
    enum GroupMode {
        Standard = "STANDARD_HANDLING",
        /// GROUP BY ALL.
        All = "FORCE_AGGREGATES",
    }

    enum SetOp {
        Union = "UNION",
        UnionByName = "UNION_BY_NAME",
        Except = "EXCEPT",
        Intersect = "INTERSECT",
    }

    enum Materialized {
        Default = "CTE_MATERIALIZE_DEFAULT",
        Always = "CTE_MATERIALIZE_ALWAYS",
        Never = "CTE_MATERIALIZE_NEVER",
    }

    enum Direction {
        Default = "ORDER_DEFAULT",
        Ascending = "ASCENDING",
        Descending = "DESCENDING",
    }

    enum NullOrder {
        Default = "ORDER_DEFAULT",
        First = "NULLS FIRST",
        Last = "NULLS LAST",
    }

    enum LimitUnit {
        Rows = "ROW_COUNT",
    }
}

impl Statement {
    pub(crate) fn of(query: impl Into<Query>) -> Self {
        Self { query: query.into(), ..Self::default() }
    }
}

impl Query {
    /// The kinds of [`Self::Other`] that change data.
    pub(super) const CHANGES: &[&str] =
        &["DELETE_QUERY_NODE", "INSERT_QUERY_NODE", "UPDATE_QUERY_NODE", "COPY_QUERY_NODE"];

    pub(crate) fn changes_data(&self) -> bool {
        Self::CHANGES.contains(&self.word())
    }

    pub(crate) fn as_select(&self) -> Option<&Select> {
        if let Self::Select(select) = self { Some(select) } else { None }
    }

    pub(crate) fn as_set_operation(&self) -> Option<&SetOperation> {
        if let Self::SetOperation(set) = self { Some(set) } else { None }
    }

    /// The selected items. Empty unless it is a SELECT.
    pub fn items(&self) -> &[Expr] {
        self.as_select().map_or(&[], |select| &select.items)
    }

    pub(crate) fn with_clauses(&self) -> &[WithClause] {
        match self {
            Self::Select(select) => &select.with.clauses,
            Self::SetOperation(set) => &set.with.clauses,
            Self::Recursive(recursive) => &recursive.with.clauses,
            Self::Other(_) => &[],
        }
    }

    /// Puts these WITH clauses in place of the query's own, and returns those.
    pub(crate) fn replace_with_clauses(&mut self, clauses: Vec<WithClause>) -> Vec<WithClause> {
        let with = match self {
            Self::Select(select) => &mut select.with,
            Self::SetOperation(set) => &mut set.with,
            Self::Recursive(recursive) => &mut recursive.with,
            Self::Other(_) => return Vec::new(),
        };
        std::mem::replace(&mut with.clauses, clauses)
    }

    pub(crate) fn modifiers(&self) -> &[Modifier] {
        match self {
            Self::Select(select) => &select.modifiers,
            Self::SetOperation(set) => &set.modifiers,
            Self::Recursive(recursive) => &recursive.modifiers,
            Self::Other(_) => &[],
        }
    }

    pub(crate) fn modifiers_mut(&mut self) -> Option<&mut Vec<Modifier>> {
        match self {
            Self::Select(select) => Some(&mut select.modifiers),
            Self::SetOperation(set) => Some(&mut set.modifiers),
            Self::Recursive(recursive) => Some(&mut recursive.modifiers),
            Self::Other(_) => None,
        }
    }

    pub(crate) fn limit(&self) -> Option<&Limit> {
        self.modifiers().iter().find_map(Modifier::as_limit)
    }
}

impl Select {
    /// The expressions that may contain aggregates or windows: the items, HAVING, QUALIFY and the modifiers.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &Expr> {
        self.items.iter().chain(&self.having).chain(&self.qualify).chain(self.modifiers.root_exprs())
    }

    /// Whether it is a plain `SELECT *`, whose number of rows does not depend on the columns.
    pub(crate) fn is_select_star(&self) -> bool {
        let [item] = self.items.as_slice() else { return false };
        item.as_star().is_some_and(|star| star.is_plain() && star.relation.is_empty())
            && self.group_mode == GroupMode::Standard
            && self.group_by.is_empty()
            && self.modifiers.is_empty()
    }
}

impl SetOperation {
    /// Whether it is an EXCEPT or INTERSECT, which returns only rows of its first part.
    pub(crate) fn is_filter(&self) -> bool {
        matches!(self.op, SetOp::Except | SetOp::Intersect)
    }
}

impl Modifier {
    pub(crate) fn as_limit(&self) -> Option<&Limit> {
        if let Self::Limit(limit) = self { Some(limit) } else { None }
    }

    pub(crate) fn is_limit(&self) -> bool {
        matches!(self, Self::Limit(_))
    }

    pub(crate) fn is_order(&self) -> bool {
        matches!(self, Self::Order(_))
    }

    pub(crate) fn is_distinct(&self) -> bool {
        matches!(self, Self::Distinct(_))
    }

    /// Whether it is a DISTINCT that keeps one row for each group, instead of removing equal rows.
    pub(crate) fn is_distinct_on(&self) -> bool {
        matches!(self, Self::Distinct(distinct) if !distinct.on.is_empty())
    }
}
