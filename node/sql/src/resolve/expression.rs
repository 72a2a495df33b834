//! Resolves expressions: columns, named types, and the functions that return the session's names.

use raftduck_model::access::PUBLIC;
use raftduck_model::catalog::{Definition, Object, ObjectKind, SchemaName};

use super::{Environment, Resolver};
use crate::ast::{Call, Expr, ExprKind, LambdaSyntax, LiteralKind, Op, Visit};
use crate::check::CheckError;
use crate::node::{cast, constant, function, operator};
use crate::tree::{Tree, TreeError, defines_alias};
use crate::user_types::TypeError;

/// The functions of the session that need no brackets.
#[rustfmt::skip]
const KEYWORDS: [&str; 10] = [
    "current_catalog", "current_role", "current_schema", "current_user", "session_user",
    "current_date", "current_time", "current_timestamp", "localtime", "localtimestamp",
];

pub(super) fn session_keyword(name: &str) -> Option<&'static str> {
    KEYWORDS.into_iter().find(|keyword| keyword.eq_ignore_ascii_case(name))
}

impl<E: Environment> Resolver<'_, E> {
    pub(super) fn expression(&mut self, node: &mut Expr) -> Result<(), E::Error> {
        let is_in_macro = !self.scope.arguments.is_empty();
        match &node.kind {
            ExprKind::Column(_) => self.column(node),
            ExprKind::Lambda(lambda) if is_in_macro && lambda.syntax != LambdaSyntax::Arrow => {
                self.lambda_in_macro(node)
            }
            ExprKind::Subquery(_) if is_in_macro => self.subquery_in_macro(node),
            _ => {
                self.unchain(node);
                self.part(&mut node.kind)?;
                self.replace(node)
            }
        }
    }

    /// Resolves a node whose operands are resolved.
    fn replace(&mut self, node: &mut Expr) -> Result<(), E::Error> {
        if let ExprKind::Star(star) = &mut node.kind {
            self.requalify_star(star);
        } else if let Some(name) = node.as_type()
            && let Some(Object { name, definition: Definition::Type { kind, domain }, .. }) =
                self.lookup().object(ObjectKind::Type, &name.qualified_name.path)
        {
            if domain.as_ref().is_some_and(|domain| domain.has_constraints()) {
                return Err(CheckError::Refused(TypeError::Unchecked(name.to_string()).to_string(), None).into());
            }
            node.kind = self.type_node(&kind.to_string())?.kind;
        } else if let Some(call) = node.as_call_mut() {
            if !self.call_built_in(call)
                && let Some(called) = self.find_macro(ObjectKind::Macro, &call.qualified_name.path)
            {
                return self.scalar_macro(node, called);
            }
            if let Some(value) = self.session_value(&call.name, call.arguments.len()).or(self.session_call(call)?) {
                node.kind = value.kind;
                self.changes += 1;
            }
            self.changes += usize::from(crate::sketches::inline_filter(node));
        }
        Ok(())
    }

    fn column(&mut self, node: &mut Expr) -> Result<(), E::Error> {
        if let Some(argument) = self.argument(node.column_names())? {
            node.kind = argument.kind;
        } else if let Some(keyword) = node.unqualified_name().and_then(session_keyword)
            && !self.column_names.contains(&keyword)
            && let Some(value) = self.session_value(keyword, 0)
        {
            node.kind = value.kind;
            self.changes += 1;
        } else if let ExprKind::Column(column) = &mut node.kind {
            self.requalify(&mut column.names);
        }
        Ok(())
    }

    pub(super) fn note_column_names(&mut self, tree: &Tree) {
        self.column_names.extend(KEYWORDS.into_iter().filter(|keyword| defines_alias(tree, keyword)));
        for expr in tree.exprs() {
            let of_star = expr.as_star().and_then(|star| star.relation.rsplit_once('.')).map(|(_, table)| table);
            let between = expr.column_names().split_last().and_then(|(_, before)| before.get(1..)).unwrap_or_default();
            let tables = between.iter().map(String::as_str).chain(of_star);
            self.named_with_schema.extend(tables.map(str::to_ascii_lowercase));
        }
    }

    fn session_value(&self, name: &str, arguments: usize) -> Option<Expr> {
        // A reader could otherwise give these keywords a meaning, with columns of their names.
        let is_guard = !self.expanding.is_empty() && !self.session.rights.is_admin();
        let clock = |name| is_guard.then(|| function(name, Vec::new()));
        match (name.to_ascii_lowercase().as_str(), arguments) {
            ("current_database" | "current_catalog", 0) => Some(text(self.session.database.as_str())),
            ("current_user" | "current_role", 0) => Some(text(&self.session.rights.user)),
            ("session_user", 0) => Some(text(&self.session.rights.session_user)),
            ("current_date", 0) => clock("today"),
            ("current_time", 0) => clock("get_current_time"),
            ("current_timestamp", 0) => clock("now"),
            ("localtime", 0) => clock("current_localtime"),
            ("localtimestamp", 0) => clock("current_localtimestamp"),
            ("current_schema", 0) => Some(text(&self.catalog.current_schema(self.session))),
            ("current_schemas", 1)
                if self.session.schemas.iter().any(|schema| self.catalog.schema(schema).is_some()) =>
            {
                let listed = self.session.schemas.iter().filter(|schema| self.catalog.schema(schema).is_some());
                let names = listed.map(|schema| text(schema)).chain([text(&SchemaName::MAIN)]);
                Some(function("list_value", names.collect()))
            }
            _ => None,
        }
    }

    /// The functions that policies need: an application's own settings, and the roles that the session inherits.
    fn session_call(&self, call: &Call) -> Result<Option<Expr>, CheckError> {
        let is = |name: &str| call.name.eq_ignore_ascii_case(name);
        if !is("current_setting") && !is("pg_has_role") {
            return Ok(None);
        }
        let (rights, constants) =
            (&self.session.rights, Vec::from_iter(call.arguments.iter().map(|it| text_of(&it.expr))));
        Ok(match (&constants[..], &call.arguments[..]) {
            ([Some(name), rest @ ..], _) if is("current_setting") && name.contains('.') => {
                let may_lack = matches!(rest, [Some(flag)] if flag.starts_with(['t', 'T']));
                let missing = || CheckError::Invalid(format!("unrecognized configuration parameter {name:?}"), None);
                let null =
                    || (may_lack || self.session.is_trial).then(|| cast(constant(LiteralKind::Null, ""), "VARCHAR"));
                Some(
                    self.session
                        .settings
                        .get(&name.to_ascii_lowercase())
                        .map(|it| text(it))
                        .or_else(null)
                        .ok_or_else(missing)?,
                )
            }
            ([user @ .., _, _], [.., role, _])
                if is("pg_has_role") && user.iter().all(|it| *it == Some(&rights.user)) =>
            {
                let names = self.catalog.access.all_roles().map(|(name, _)| name).filter(|name| rights.has_role(name));
                let list = names.map(String::as_str).chain([PUBLIC]).map(text);
                Some(operator(Op::In, [function("lower", vec![role.expr.clone()])].into_iter().chain(list).collect()))
            }
            _ => None,
        })
    }

    pub(super) fn type_node(&mut self, name: &str) -> Result<Expr, E::Error> {
        match self.defined_expression(&format!("CAST(NULL AS {name}\n)"))?.kind {
            ExprKind::Cast(cast) => Ok(cast.to),
            _ => Err(TreeError::NotOne.into()),
        }
    }
}

/// A bare text would not be allowed in ORDER BY, and would take the type of what it is compared with.
fn text(text: &str) -> Expr {
    cast(constant(LiteralKind::String, text), "VARCHAR")
}

/// The text of a constant, which may have a cast.
fn text_of(expr: &Expr) -> Option<&String> {
    if let ExprKind::Cast(cast) = &expr.kind { text_of(&cast.child) } else { expr.as_literal().map(|it| &it.text) }
}
