//! Expressions.

use super::{Location, OrderItem, QualifiedName, Query, Raw, Statement};

mod inspect;

record! {
    struct Expr as Expr {
        /// Empty if there is none.
        alias: String = "alias",
        location: Location = flatten,
        kind: ExprKind = flatten,
    }
}

kinds! {
    enum ExprKind ["class"] {
        /// DEFAULT in a row of VALUES.
        Default(DefaultValue) = "DEFAULT",
        Between(Between) = "BETWEEN",
        Case(Case) = "CASE",
        Cast(Cast) = "CAST",
        Collate(Collate) = "COLLATE",
        Column(ColumnRef) = "COLUMN_REF",
        Comparison(Comparison) = "COMPARISON",
        Conjunction(Conjunction) = "CONJUNCTION",
        Constant(Constant) = "CONSTANT",
        Function(Function) = "FUNCTION",
        Lambda(Lambda) = "LAMBDA",
        Operator(Operator) = "OPERATOR",
        Parameter(Parameter) = "PARAMETER",
        /// `#1`.
        Positional(Positional) = "POSITIONAL_REFERENCE",
        Star(Star) = "STAR",
        Subquery(Subquery) = "SUBQUERY",
        Type(TypeName) = "TYPE",
        Window(Window) = "WINDOW",
    }
}

record! {
    /// What a [`Function`] and a [`Window`] have in common.
    struct Call {
        arguments: Vec<Argument> = "arguments",
        /// In `column.field.function()`, this is the column.
        catalog: String = "catalog",
        distinct: bool = "distinct",
        name: String = "function_name",
        qualified_name: QualifiedName = "qualified_name",
        /// In `column.function()`, this is the column.
        schema: String = "schema",
    }
}

objects! {
    struct DefaultValue ["type" = "VALUE_DEFAULT"] {}

    struct Between ["type" = "COMPARE_BETWEEN"] {
        input: Expr = "input",
        lower: Expr = "lower",
        upper: Expr = "upper",
    }

    struct Case ["type" = "CASE_EXPR"] {
        branches: Vec<CaseBranch> = "case_checks",
        otherwise: Expr = "else_expr",
    }

    struct CaseBranch {
        then: Expr = "then_expr",
        when: Expr = "when_expr",
    }

    struct Cast ["type" = "OPERATOR_CAST"] {
        child: Expr = "child",
        is_try: bool = "try_cast",
        /// An [`ExprKind::Type`].
        to: Expr = "type_expr",
    }

    struct Collate ["type" = "COLLATE"] {
        child: Expr = "child",
    }

    struct ColumnRef ["type" = "COLUMN_REF"] {
        /// The parts between the dots.
        names: Vec<String> = "column_names",
    }

    struct Comparison {
        left: Expr = "left",
        right: Expr = "right",
        op: CompareOp = "type",
    }

    struct Conjunction {
        children: Vec<Expr> = "children",
        op: LogicalOp = "type",
    }

    struct Constant ["type" = "VALUE_CONSTANT"] {
        literal: Literal = "literal",
    }

    struct Literal {
        kind: LiteralKind = "kind",
        /// Numbers are as they were written.
        text: String = "text",
    }

    /// A call of a scalar function, an aggregate, or an operator such as `+`.
    struct Function ["type" = "FUNCTION"] {
        call: Call = flatten,
        export_state: bool = "export_state",
        filter: Option<Expr> = "filter",
        is_operator: bool = "is_operator",
        order: AggregateOrder = "order_bys",
    }

    struct Argument {
        expr: Expr = "expression",
        /// Empty unless it is written as `name := value`.
        name: String = "name",
    }

    /// The ORDER BY in `list(a ORDER BY b)`.
    struct AggregateOrder ["type" = "ORDER_MODIFIER"] {
        items: Vec<OrderItem> = "orders",
    }

    /// `lambda left: body`, or JSON's `left -> body`.
    struct Lambda ["type" = "LAMBDA"] {
        body: Expr = "expr",
        left: Expr = "lhs",
        syntax: LambdaSyntax = "syntax_type",
    }

    /// An operator that is not a function.
    struct Operator {
        children: Vec<Expr> = "children",
        op: Op = "type",
    }

    struct Parameter ["type" = "VALUE_PARAMETER"] {
        /// `1` for `$1` or the first `?`, `name` for `$name`.
        name: String = "identifier",
    }

    struct Positional ["type" = "POSITIONAL_REFERENCE"] {}

    /// `*`, `t.*` or `COLUMNS(…)`. The ALL of `ORDER BY ALL` is `COLUMNS(*)`.
    struct Star ["type" = "STAR"] {
        is_columns: bool = "columns",
        exclude: Vec<String> = "exclude_list",
        /// The argument of `COLUMNS(…)`.
        pattern: Option<Expr> = "expr",
        qualified_exclude: Vec<Raw> = "qualified_exclude_list",
        /// Empty for all relations. It may also be a STRUCT.
        relation: String = "relation_name",
        rename: Vec<Raw> = "rename_list",
        replace: Vec<Replacement> = "replace_list",
    }

    /// An item in `* REPLACE (expr AS column)`.
    struct Replacement {
        column: String = "key",
        expr: Expr = "value",
    }

    struct Subquery ["type" = "SUBQUERY"] {
        /// The value before IN or ANY.
        child: Option<Expr> = "child",
        op: CompareOp = "comparison_type",
        statement: Statement = "subquery",
        kind: SubqueryKind = "subquery_type",
    }

    struct TypeName ["type" = "TYPE"] {
        catalog: String = "catalog",
        /// The types or constants in its brackets. The fields of a STRUCT have their names as aliases.
        children: Vec<Expr> = "children",
        qualified_name: QualifiedName = "qualified_name",
        schema: String = "schema",
        name: String = "type_name",
    }

    /// A call with OVER.
    struct Window {
        /// The ORDER BY in `rank(ORDER BY a)`.
        argument_order: Vec<OrderItem> = "arg_orders",
        call: Call = flatten,
        frame_end: Option<Expr> = "end_expr",
        filter: Option<Expr> = "filter_expr",
        order: Vec<OrderItem> = "orders",
        partitions: Vec<Expr> = "partitions",
        frame_start: Option<Expr> = "start_expr",
    }
}

keywords! {
    enum CompareOp {
        Equal = "COMPARE_EQUAL",
        NotEqual = "COMPARE_NOTEQUAL",
        Less = "COMPARE_LESSTHAN",
        LessOrEqual = "COMPARE_LESSTHANOREQUALTO",
        Greater = "COMPARE_GREATERTHAN",
        GreaterOrEqual = "COMPARE_GREATERTHANOREQUALTO",
    }

    enum LogicalOp {
        And = "CONJUNCTION_AND",
        Or = "CONJUNCTION_OR",
    }

    enum Op {
        /// The first child is compared with the others. NOT IN is a NOT around this.
        In = "COMPARE_IN",
        Not = "OPERATOR_NOT",
        Coalesce = "OPERATOR_COALESCE",
        IsNull = "OPERATOR_IS_NULL",
        IsNotNull = "OPERATOR_IS_NOT_NULL",
        /// NULL if its child fails.
        Try = "OPERATOR_TRY",
        Grouping = "GROUPING_FUNCTION",
        ArrayExtract = "ARRAY_EXTRACT",
        ArraySlice = "ARRAY_SLICE",
        StructExtract = "STRUCT_EXTRACT",
    }

    enum LiteralKind {
        Null = "NULL_LITERAL",
        Boolean = "BOOLEAN",
        Integer = "INTEGER",
        /// A number with a point or an exponent.
        Numeric = "NUMERIC",
        String = "STRING",
    }

    enum LambdaSyntax {
        Arrow = "SINGLE_ARROW",
        Keyword = "LAMBDA_KEYWORD",
    }

    enum SubqueryKind {
        Scalar = "SCALAR",
        /// NOT EXISTS is a NOT around this.
        Exists = "EXISTS",
        /// `child op ANY (…)`, or IN.
        Any = "ANY",
    }
}

impl Expr {
    pub(crate) fn new(kind: impl Into<ExprKind>) -> Self {
        Self { alias: String::new(), location: Location::default(), kind: kind.into() }
    }

    /// The same expression with another alias.
    pub(crate) fn named(self, alias: &str) -> Self {
        Self { alias: alias.to_owned(), ..self }
    }

    /// A copy without the alias.
    pub(crate) fn unnamed(&self) -> Self {
        Self::new(self.kind.clone())
    }
}

impl DefaultValue {
    /// Whether a tree's JSON may contain one. This is far quicker than reading the tree.
    pub fn may_be_in(json: &str) -> bool {
        json.contains("VALUE_DEFAULT")
    }
}

impl Call {
    /// The values of the arguments.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Expr> {
        self.arguments.iter().map(|argument| &argument.expr)
    }

    /// Whether it has named arguments. They may be in a different order than in the function's definition.
    pub(crate) fn names_arguments(&self) -> bool {
        self.arguments.iter().any(|argument| !argument.name.is_empty())
    }

    pub(crate) fn lower_name(&self) -> String {
        self.name.to_ascii_lowercase()
    }

    /// Calls another function with the same arguments.
    pub(crate) fn rename(&mut self, name: &str) {
        self.name = name.to_owned();
        self.qualified_name = QualifiedName::of(name);
    }
}

impl From<Expr> for Argument {
    fn from(expr: Expr) -> Self {
        Self { expr, ..Self::default() }
    }
}

impl Case {
    /// The values after THEN and ELSE.
    pub(crate) fn results(&self) -> impl Iterator<Item = &Expr> {
        self.branches.iter().map(|branch| &branch.then).chain([&self.otherwise])
    }
}

impl Cast {
    /// The name of the type, unless it has parameters or contains other types.
    pub fn plain_type(&self) -> Option<&str> {
        self.to.as_type().filter(|to| to.children.is_empty()).map(|to| to.name.as_str())
    }
}

impl Star {
    /// Whether it selects columns under their own names: all of them, or all except some.
    pub(crate) fn keeps_names(&self) -> bool {
        !self.is_columns && !self.changes_columns()
    }

    /// Whether it has no EXCLUDE, REPLACE or other changes: `*`, or the one in `ORDER BY ALL`.
    pub(crate) fn is_unmodified(&self) -> bool {
        self.exclude.is_empty() && self.qualified_exclude.is_empty() && !self.changes_columns()
    }

    /// Whether it stands for all columns of the FROM clause or of one relation.
    pub(crate) fn is_plain(&self) -> bool {
        !self.is_columns && self.is_unmodified()
    }

    fn changes_columns(&self) -> bool {
        self.pattern.is_some() || !self.replace.is_empty() || !self.rename.is_empty()
    }
}

impl Subquery {
    pub(crate) fn query(&self) -> &Query {
        &self.statement.query
    }

    /// Whether this is `child IN (SELECT …)`.
    pub(crate) fn is_in(&self) -> bool {
        self.kind == SubqueryKind::Any && self.op == CompareOp::Equal
    }

    /// Whether duplicate rows of the query make no difference.
    pub(crate) fn ignores_duplicates(&self) -> bool {
        matches!(self.kind, SubqueryKind::Any | SubqueryKind::Exists)
    }
}
