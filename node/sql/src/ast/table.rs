//! The relations of a FROM clause.

use super::{Expr, Location, Query, Raw, Statement};

record! {
    /// A relation in a FROM clause, or a join of two.
    struct TableRef as Table {
        /// Empty if there is none.
        alias: String = "alias",
        location: Location = flatten,
        sample: Option<Raw> = "sample",
        kind: TableKind = flatten,
    }
}

kinds! {
    enum TableKind ["type"] {
        /// There is no FROM.
        Empty(NoTable) = "EMPTY",
        Base(BaseTable) = "BASE_TABLE",
        Join(Join) = "JOIN",
        Subquery(DerivedTable) = "SUBQUERY",
        Values(Values) = "EXPRESSION_LIST",
        Function(TableFunction) = "TABLE_FUNCTION",
        Pivot(Pivot) = "PIVOT",
        Show(Show) = "SHOW_REF",
    }
}

objects! {
    struct NoTable {}

    /// A table or a WITH clause, by its name.
    struct BaseTable {
        at: Option<At> = "at_clause",
        catalog: String = "catalog_name",
        column_aliases: Vec<String> = "column_name_alias",
        qualified_name: QualifiedName = "qualified_name",
        schema: String = "schema_name",
        name: String = "table_name",
    }

    /// `AT (unit => value)`.
    struct At {
        value: Expr = "expr",
        unit: AtUnit = "unit",
    }

    /// Repeats the catalog, schema and name of a node. DuckDB reads this one.
    struct QualifiedName {
        path: Vec<String> = "path",
    }

    struct Join {
        condition: Option<Expr> = "condition",
        kind: JoinKind = "join_type",
        left: TableRef = "left",
        /// The distance in a join with NEAREST.
        ranking: Option<Expr> = "ranking_expression",
        matching: Matching = "ref_type",
        right: TableRef = "right",
        using: Vec<String> = "using_columns",
    }

    struct DerivedTable {
        column_aliases: Vec<String> = "column_name_alias",
        statement: Statement = "subquery",
    }

    struct Values {
        rows: Vec<Vec<Expr>> = "values",
    }

    struct TableFunction {
        column_aliases: Vec<String> = "column_name_alias",
        function: Expr = "function",
    }

    /// PIVOT or UNPIVOT.
    struct Pivot {
        /// Empty in an UNPIVOT.
        aggregates: Vec<Expr> = "aggregates",
        column_aliases: Vec<String> = "column_name_alias",
        /// If it is empty, the groups are all columns that the PIVOT does not read otherwise.
        group_by: Vec<String> = "groups",
        columns: Vec<PivotColumn> = "pivots",
        source: TableRef = "source",
    }

    struct PivotColumn {
        entries: Vec<PivotEntry> = "entries",
        /// What is compared with the entries.
        values: Vec<Expr> = "pivot_expressions",
    }

    /// A value that becomes a column.
    struct PivotEntry {
        alias: String = "alias",
        /// A row if there are several values. None if it is written as a bare name.
        value: Option<Expr> = "star_expr",
    }

    /// DESCRIBE, SUMMARIZE or SHOW.
    struct Show {
        query: Option<Query> = "query",
        kind: ShowKind = "show_type",
    }
}

keywords! {
    /// Which rows a join returns.
    enum JoinKind {
        Inner = "INNER",
        Left = "LEFT",
        Right = "RIGHT",
        Full = "FULL",
        Semi = "SEMI",
        Anti = "ANTI",
    }

    /// How a join finds the rows that match.
    enum Matching {
        /// By ON or USING.
        Regular = "REGULAR",
        Cross = "CROSS",
        Natural = "NATURAL",
        AsOf = "ASOF",
    }

    enum AtUnit {
        Timestamp = "TIMESTAMP",
        Version = "VERSION",
    }

    enum ShowKind {
        Describe = "DESCRIBE",
        Summarize = "SUMMARY",
    }
}

impl TableRef {
    pub(crate) fn new(kind: impl Into<TableKind>) -> Self {
        Self { kind: kind.into(), ..Self::default() }
    }

    pub(crate) fn as_base(&self) -> Option<&BaseTable> {
        if let TableKind::Base(table) = &self.kind { Some(table) } else { None }
    }

    pub(crate) fn as_join(&self) -> Option<&Join> {
        if let TableKind::Join(join) = &self.kind { Some(join) } else { None }
    }

    pub(crate) fn subquery(&self) -> Option<&Query> {
        if let TableKind::Subquery(derived) = &self.kind { Some(&derived.statement.query) } else { None }
    }

    pub(crate) fn at(&self) -> Option<&At> {
        self.as_base()?.at.as_ref()
    }

    /// The name of the table or WITH clause that it reads.
    pub(crate) fn table_name(&self) -> Option<&str> {
        self.as_base().map(|table| table.name.as_str())
    }

    /// Whether it is the table or WITH clause with this name.
    pub(crate) fn is_table(&self, name: &str) -> bool {
        self.table_name().is_some_and(|own| own.eq_ignore_ascii_case(name))
    }

    /// The name by which the statement refers to it: its alias, or else its table's name. Empty if it has neither.
    pub(crate) fn exposed_name(&self) -> &str {
        if self.alias.is_empty() { self.table_name().unwrap_or_default() } else { &self.alias }
    }

    /// The names in `AS x(a, b)`.
    pub(crate) fn column_aliases(&self) -> &[String] {
        match &self.kind {
            TableKind::Base(table) => &table.column_aliases,
            TableKind::Subquery(derived) => &derived.column_aliases,
            TableKind::Function(function) => &function.column_aliases,
            TableKind::Pivot(pivot) => &pivot.column_aliases,
            _ => &[],
        }
    }
}

impl BaseTable {
    /// The name under which it may refer to a WITH clause. None if it has a schema, as only tables do.
    pub(crate) fn bare_name(&self) -> Option<&str> {
        (self.schema.is_empty() && self.catalog.is_empty()).then_some(&self.name)
    }
}

impl QualifiedName {
    pub(crate) fn of(name: &str) -> Self {
        Self { path: vec![name.to_owned()], ..Self::default() }
    }
}

impl Join {
    pub(crate) fn sides(&self) -> [&TableRef; 2] {
        [&self.left, &self.right]
    }

    /// Whether its ON or USING alone decides which rows match, if it has one.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self.matching, Matching::Regular | Matching::Cross)
    }

    /// Whether it returns only the columns of its left side.
    pub(crate) fn is_semi_or_anti(&self) -> bool {
        matches!(self.kind, JoinKind::Semi | JoinKind::Anti)
    }
}
