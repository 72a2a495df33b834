//! Replaces calls of macros by their bodies. Arguments are resolved where the call is, and then copied into the body.

use raftduck_model::catalog::{Definition, Macro, MacroOverload, Object, ObjectKind, QualifiedName};

use super::{Environment, Resolver};
use crate::ast::{
    BaseTable, Call, ColumnRef, Expr, ExprKind, LiteralKind, Statement, Subquery, TableKind, TableRef, Visit,
};
use crate::check::CheckError;
use crate::node::{cast_to, constant, function, reference, select, subquery};
use crate::tree::TreeError;

#[derive(Clone)]
pub(super) struct BoundArgument {
    parameter: String,
    value: Expr,
    /// Whether the value names columns of the caller, which the tables of a subquery in the body could hide.
    may_be_captured: bool,
}

/// A macro that a call means.
#[derive(Clone, Copy)]
pub(super) struct Called<'a> {
    object: &'a Object,
    definition: &'a Macro,
}

impl<'a, E: Environment> Resolver<'a, E> {
    pub(super) fn find_macro(&self, kind: ObjectKind, parts: &[String]) -> Option<Called<'a>> {
        let object = self.lookup().object(kind, parts)?;
        if let Definition::Macro(definition) = &object.definition { Some(Called { object, definition }) } else { None }
    }

    pub(super) fn scalar_macro(&mut self, node: &mut Expr, called: Called<'a>) -> Result<(), E::Error> {
        let Some(call) = node.as_call() else { return Ok(()) };
        let (name, offset) = (call.name.clone(), node.location.offset());
        let invalid = |why: &str| CheckError::Invalid(format!("{name} is a macro: {why}"), offset);
        if node.as_function().is_some_and(|own| call.distinct || own.filter.is_some() || !own.order.items.is_empty()) {
            return Err(invalid("DISTINCT, FILTER and ORDER BY are for aggregates").into());
        }
        let (overload, arguments) = self.bind_arguments(called, call, offset)?;
        let mut body = self.defined_expression(&overload.body)?;
        self.within_macro(called, arguments, &mut body)?;
        match (&mut node.kind, body.kind) {
            (ExprKind::Window(window), ExprKind::Function(body))
                if !body.is_operator && body.filter.is_none() && body.order.items.is_empty() =>
            {
                window.call = Call { distinct: window.call.distinct || body.call.distinct, ..body.call };
            }
            (ExprKind::Window(_), _) => return Err(invalid("with OVER, it has to be one call of an aggregate").into()),
            (kind, body) => *kind = body,
        }
        Ok(())
    }

    pub(super) fn table_function(&mut self, node: &mut TableRef) -> Result<(), E::Error> {
        let TableKind::Function(table) = &mut node.kind else { return Ok(()) };
        self.part(&mut table.function.kind)?;
        self.part(&mut table.unknown)?;
        let Some(call) = table.function.as_call() else { return Ok(()) };
        let (name, column_aliases) = (call.name.clone(), table.column_aliases.clone());
        if let Some(called) = self.find_macro(ObjectKind::TableMacro, &call.qualified_name.path) {
            let (overload, arguments) = self.bind_arguments(called, call, node.location.offset())?;
            let mut body = self.definition(&overload.body)?;
            self.within_macro(called, arguments, &mut body)?;
            node.kind = subquery(body, "", column_aliases).kind;
        } else if call.arguments.is_empty()
            && let Some(system) = self.environment.system_table(&QualifiedName::new("system", &name))
        {
            node.kind = BaseTable { name, column_aliases, ..BaseTable::default() }.into();
            self.table(node, &system);
        } else if let Some(call) = table.function.as_call_mut() {
            self.call_built_in(call);
        }
        Ok(())
    }

    /// Chooses the overload for a call, and finds a value for each of its parameters.
    fn bind_arguments(
        &mut self,
        called: Called<'a>,
        call: &Call,
        offset: Option<usize>,
    ) -> Result<(&'a MacroOverload, Vec<BoundArgument>), E::Error> {
        let Macro { is_table, overloads } = called.definition;
        let mut matching = overloads.iter().filter_map(|overload| Some((overload, values_for(overload, call)?)));
        let (Some((overload, values)), None) = (matching.next(), matching.next()) else {
            let signatures: Vec<String> = overloads.iter().map(|overload| overload.signature()).collect();
            let why =
                format!("the arguments do not match macro {}, which takes {}", call.name, signatures.join(" or "));
            return Err(CheckError::Invalid(why, offset).into());
        };
        let mut arguments = Vec::new();
        for (parameter, value) in overload.parameters.iter().zip(values) {
            let mut value = match value {
                Some(value) => value.unnamed(),
                None => {
                    let mut default = self.defined_expression(parameter.default.as_deref().unwrap_or("NULL"))?;
                    self.within_macro(called, Vec::new(), &mut default)?;
                    default
                }
            };
            if let Some(kind) = &parameter.kind {
                let mut kind = self.type_node(kind)?;
                self.within_macro(called, Vec::new(), &mut kind)?;
                value = cast_to(value, kind);
            }
            // As in DuckDB, the argument of a table macro may name a column of the body's tables.
            let may_be_captured = !is_table && value.has(Expr::is_column);
            arguments.push(BoundArgument { parameter: parameter.name.clone(), value, may_be_captured });
        }
        Ok((overload, arguments))
    }

    /// Resolves a part of the macro's own text, in which the caller's WITH clauses mean nothing.
    fn within_macro(
        &mut self,
        called: Called<'a>,
        arguments: Vec<BoundArgument>,
        part: &mut impl Visit,
    ) -> Result<(), E::Error> {
        let outer = (self.scope.within, self.scope.hidden_clauses);
        (self.scope.within, self.scope.hidden_clauses) = (Some(called.object), self.clauses.len());
        let definer = self.scope.path.rights.clone();
        // Its owner could replace it, and so run any query with the rights of a view that calls it.
        let owner = self.catalog.owner_rights(called.object.definition.kind(), &called.object.name);
        if owner.is_some_and(|owner| !owner.has_role(&definer.user)) {
            self.scope.path.rights = self.session.rights.clone();
        }
        self.with_arguments(arguments, part)?;
        self.scope.path.rights = definer;
        (self.scope.within, self.scope.hidden_clauses) = outer;
        Ok(())
    }

    /// `system.main.f()` is DuckDB's own function, even if a macro hides it. Returns whether the call is such a one.
    pub(super) fn call_built_in(&mut self, call: &mut Call) -> bool {
        let is_built_in = call.catalog.eq_ignore_ascii_case("system") && call.schema.eq_ignore_ascii_case("main");
        if is_built_in {
            (call.catalog, call.schema) = Default::default();
            call.rename(&call.name.clone());
            self.changes += 1;
        }
        is_built_in
    }

    fn with_arguments(&mut self, arguments: Vec<BoundArgument>, body: &mut impl Visit) -> Result<(), E::Error> {
        let outer = std::mem::replace(&mut self.scope.arguments, arguments);
        // An expansion takes several times the stack of a node.
        self.depth += 2;
        self.part(body)?;
        self.depth -= 2;
        self.scope.arguments = outer;
        Ok(())
    }

    fn parameter(&self, name: &str) -> Option<&BoundArgument> {
        self.scope.arguments.iter().rfind(|argument| argument.parameter.eq_ignore_ascii_case(name))
    }

    /// The value of `parameter` or `parameter.field`. None for other columns.
    pub(super) fn argument(&mut self, names: &[String]) -> Result<Option<Expr>, E::Error> {
        let Some((first, fields)) = names.split_first() else { return Ok(None) };
        let Some(mut value) = self.parameter(first).map(|argument| argument.value.clone()) else { return Ok(None) };
        self.count_copy(&serde_json::to_string(&value).map_err(TreeError::Unreadable)?)?;
        for field in fields {
            value = function("struct_extract", vec![value, constant(LiteralKind::String, field)]);
            self.count_copy(&serde_json::to_string(&value).map_err(TreeError::Unreadable)?)?;
        }
        Ok(Some(value))
    }

    /// Turns `x.f()` into `f(x)`, if `x` is a parameter or `f` a macro.
    pub(super) fn unchain(&self, node: &mut Expr) {
        let ExprKind::Function(function) = &mut node.kind else { return };
        let call = &mut function.call;
        let parts = &call.qualified_name.path;
        let Some((name, before @ [first, ..])) = parts.split_last() else { return };
        let is_macro = |parts: &[String]| self.find_macro(ObjectKind::Macro, parts).is_some();
        let schema = first.as_str().into();
        let is_column = !self.catalog.has_schema(&schema) && !schema.is_system() && !is_macro(parts);
        if self.parameter(first).is_some() || is_column && is_macro(std::slice::from_ref(name)) {
            let (name, column) = (name.clone(), ColumnRef { names: before.to_vec(), ..ColumnRef::default() });
            call.arguments.insert(0, Expr::new(column).into());
            (call.catalog, call.schema) = Default::default();
            call.rename(&name);
        }
    }

    /// Renames a lambda's parameters, which would hide the columns in the macro's arguments.
    pub(super) fn lambda_in_macro(&mut self, node: &mut Expr) -> Result<(), E::Error> {
        let ExprKind::Lambda(lambda) = &node.kind else { return Ok(()) };
        let outer = self.scope.arguments.len();
        for name in lambda.left.exprs().filter_map(Expr::unqualified_name) {
            let value = reference(&self.unique_name());
            self.scope.arguments.push(BoundArgument { parameter: name.to_owned(), value, may_be_captured: false });
        }
        self.part(&mut node.kind)?;
        self.scope.arguments.truncate(outer);
        Ok(())
    }

    /// Evaluates the arguments outside of a subquery, whose columns could hide theirs: `(SELECT subquery FROM (SELECT
    /// argument AS unique_name))`.
    pub(super) fn subquery_in_macro(&mut self, node: &mut Expr) -> Result<(), E::Error> {
        let (mut arguments, mut items) = (self.scope.arguments.clone(), Vec::new());
        for argument in arguments.iter_mut().filter(|argument| argument.may_be_captured) {
            let is_it =
                |expr: &Expr| expr.possible_columns().any(|name| name.eq_ignore_ascii_case(&argument.parameter));
            if node.as_subquery().is_some_and(|subquery| subquery.statement.has(is_it)) {
                let name = self.unique_name();
                items.extend(self.argument(std::slice::from_ref(&argument.parameter))?.map(|value| value.named(&name)));
                (argument.value, argument.may_be_captured) = (reference(&name), false);
            }
        }
        self.with_arguments(arguments, &mut node.kind)?;
        if !items.is_empty() {
            let from = subquery(select(items, TableRef::default()), &self.unique_name(), Vec::new());
            let statement = Statement::of(select(vec![node.unnamed()], from));
            node.kind = Subquery { statement, ..Subquery::default() }.into();
        }
        Ok(())
    }
}

/// The call's value for each parameter, or none for its default. None if the call does not fit.
fn values_for<'c>(overload: &MacroOverload, call: &'c Call) -> Option<Vec<Option<&'c Expr>>> {
    let mut values = vec![None; overload.parameters.len()];
    for (position, argument) in call.arguments.iter().enumerate() {
        let named =
            || overload.parameters.iter().position(|parameter| parameter.name.eq_ignore_ascii_case(&argument.name));
        let position = if argument.name.is_empty() { position } else { named()? };
        if values.get_mut(position)?.replace(&argument.expr).is_some() {
            return None;
        }
    }
    let is_complete = overload
        .parameters
        .iter()
        .zip(&values)
        .all(|(parameter, value)| value.is_some() || parameter.default.is_some());
    is_complete.then_some(values)
}
