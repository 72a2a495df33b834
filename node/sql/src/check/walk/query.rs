//! Checks queries. The order of their clauses matters, so each kind is taken apart here. The patterns have no `..`, so
//! that a new field does not compile until it is checked.

use super::growth::Siblings;
use super::{Walk, unknown_in_query, unsupported};
use crate::ast::{Expr, Location, Modifier, Node, Query, Recursive, Select, SetOp, SetOperation, Star, Visit, With};
use crate::check::CheckError;

impl Walk<'_> {
    /// Checks a query and its WITH clauses.
    pub(super) fn query(&mut self, node: &Query) -> Result<(), CheckError> {
        let (outer, around) = (self.ctes.len(), self.current_query);
        let only_existence = std::mem::take(&mut self.only_existence);
        let star = std::mem::take(&mut self.star_here);
        let (depth, joined) = (std::mem::take(&mut self.depth), std::mem::replace(&mut self.joined, 1));
        let (siblings, nested) = (self.siblings.take(), self.nested);
        self.nested |= depth > 0;
        match node {
            Query::Select(select) => self.select(select, only_existence),
            Query::SetOperation(set) => self.set_operation(set),
            Query::Recursive(recursive) => self.recursive(recursive),
            Query::Other(_) if node.changes_data() => {
                Err(unsupported("a change of data inside a query", ": a query only reads", Location::default()))
            }
            Query::Other(other) => Err(unknown_in_query(&other.kind, Location::default())),
        }?;
        self.ctes.truncate(outer);
        (self.current_query, self.star_here) = (around, star);
        (self.depth, self.joined) = (depth, joined);
        (self.siblings, self.nested) = (siblings, nested);
        Ok(())
    }

    fn select(&mut self, node: &Select, only_existence: bool) -> Result<(), CheckError> {
        let Select {
            with,
            from,
            items,
            group_by,
            having,
            modifiers,
            qualify,
            sample,
            where_clause,
            unknown,
            group_mode: _,
            group_sets: _,
        } = node;
        self.with(with)?;
        let number = self.rows.query(self.tables_in(from, true));
        self.whole.extend(self.unnamed_in(from));
        self.current_query = None;
        self.part(from)?;
        self.current_query = Some(number);
        self.siblings = (!self.nested).then(|| Siblings::new(self.growth));
        // If only the existence of rows matters, the selected columns do not.
        if only_existence && node.is_select_star() {
            items.iter().try_for_each(|star| self.part(&star.kind))?;
        } else {
            self.part(items)?;
        }
        // All other parts may use the selected expressions.
        self.part(group_by)?;
        self.part(having)?;
        self.modifiers(modifiers)?;
        self.part(qualify)?;
        self.part(sample)?;
        self.part(where_clause)?;
        self.part(unknown)?;
        if self.star_here {
            // Columns that a subquery there returns are named in the subquery.
            self.whole.extend(self.tables_in(from, false));
        }
        Ok(())
    }

    fn set_operation(&mut self, node: &SetOperation) -> Result<(), CheckError> {
        let SetOperation { with, op, parts, modifiers, unknown, is_all: _ } = node;
        self.with(with)?;
        self.star |= *op == SetOp::UnionByName;
        self.current_query = Some(self.rows.query(Vec::new()));
        self.independent(parts)?;
        self.modifiers(modifiers)?;
        self.part(unknown)
    }

    fn recursive(&mut self, node: &Recursive) -> Result<(), CheckError> {
        let Recursive { with, column_aliases, using_key, first, modifiers, unknown, name, step } = node;
        self.with(with)?;
        self.needs_process("it is recursive".to_owned());
        self.facts.defined.extend(column_aliases.iter().map(|name| name.to_ascii_lowercase()));
        let around = self.current_query.replace(self.rows.query(Vec::new()));
        self.part(using_key)?;
        self.part(first)?;
        self.modifiers(modifiers)?;
        self.part(unknown)?;
        self.current_query = around;
        self.ctes.push(name.to_ascii_lowercase());
        self.part(step)
    }

    fn with(&mut self, With { clauses, unknown }: &With) -> Result<(), CheckError> {
        for clause in clauses {
            // A WITH clause can use those before it, but not itself. A recursive one has a node that adds its own name.
            self.part(clause)?;
            self.ctes.push(clause.name.to_ascii_lowercase());
        }
        self.part(unknown)
    }

    fn modifiers(&mut self, modifiers: &[Modifier]) -> Result<(), CheckError> {
        let is_all = |by: &Expr| by.as_star().is_some_and(Star::is_unmodified);
        modifiers.iter().try_for_each(|modifier| match (modifier, modifier.roots().as_slice()) {
            // The star of `ORDER BY ALL` stands for the result's columns. Within an aggregate, it is the tables'.
            (Modifier::Order(_), [Node::Expr(by)]) if is_all(by) => self.part(&by.kind),
            (Modifier::Order(_) | Modifier::Limit(_) | Modifier::Distinct(_), _) => self.part(modifier),
            (Modifier::Other(other), _) => Err(unknown_in_query(&other.kind, Location::default())),
        })
    }
}
