//! Walks through a tree.

use std::ptr;

use super::json::Fields;
use super::{Expr, Query, Select, TableRef};

/// A node of a tree. All other types only group the fields of a node.
#[derive(Clone, Copy)]
pub enum Node<'a> {
    Query(&'a Query),
    Table(&'a TableRef),
    Expr(&'a Expr),
}

/// A [`Node`] that can be changed.
pub enum NodeMut<'a> {
    Query(&'a mut Query),
    Table(&'a mut TableRef),
    Expr(&'a mut Expr),
}

impl<'a> Node<'a> {
    pub(crate) fn children(self) -> Vec<Self> {
        let mut children = Vec::new();
        self.push_children(&mut children);
        children
    }

    fn push_children(self, nodes: &mut Vec<Self>) {
        match self {
            Self::Query(query) => query.push_children(nodes),
            Self::Table(table) => table.push_children(nodes),
            Self::Expr(expr) => expr.push_children(nodes),
        }
    }

    pub(crate) fn as_expr(self) -> Option<&'a Expr> {
        if let Self::Expr(expr) = self { Some(expr) } else { None }
    }

    /// The query of a subquery, in an expression or in a FROM clause.
    pub(crate) fn subquery(self) -> Option<&'a Query> {
        match self {
            Self::Query(_) => None,
            Self::Table(table) => table.subquery(),
            Self::Expr(expr) => Some(expr.as_subquery()?.query()),
        }
    }

    /// The indexes of the children that lead to a node within this one, beginning with the innermost. They find the
    /// same node in a copy of the tree, see [`NodeMut::follow`].
    pub(crate) fn path_to(self, target: Self) -> Option<Vec<usize>> {
        let is_target = match (self, target) {
            (Self::Query(one), Self::Query(other)) => ptr::eq(one, other),
            (Self::Table(one), Self::Table(other)) => ptr::eq(one, other),
            (Self::Expr(one), Self::Expr(other)) => ptr::eq(one, other),
            _ => false,
        };
        if is_target {
            return Some(Vec::new());
        }
        self.children().into_iter().enumerate().find_map(|(index, child)| {
            let mut path = child.path_to(target)?;
            path.push(index);
            Some(path)
        })
    }
}

impl NodeMut<'_> {
    pub(crate) fn children(&mut self) -> Vec<NodeMut<'_>> {
        match self {
            Self::Query(query) => NodeMut::Query(query).into_children(),
            Self::Table(table) => NodeMut::Table(table).into_children(),
            Self::Expr(expr) => NodeMut::Expr(expr).into_children(),
        }
    }

    pub(crate) fn into_children(self) -> Vec<Self> {
        let mut children = Vec::new();
        match self {
            Self::Query(query) => query.push_children_mut(&mut children),
            Self::Table(table) => table.push_children_mut(&mut children),
            Self::Expr(expr) => expr.push_children_mut(&mut children),
        }
        children
    }

    /// The node at a path from [`Node::path_to`].
    pub(crate) fn follow(self, path: &[usize]) -> Option<Self> {
        path.iter().rev().try_fold(self, |node, index| node.into_children().into_iter().nth(*index))
    }

    fn visit(mut self, visit: &mut dyn FnMut(NodeMut<'_>)) {
        for child in self.children() {
            child.visit(visit);
        }
        visit(self);
    }
}

/// Any part of a tree: a node, a clause, or a list of them.
pub trait Visit {
    /// Appends [`Self::roots`].
    fn push_roots<'a>(&'a self, nodes: &mut Vec<Node<'a>>);
    fn push_roots_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>);

    /// The outermost nodes. For a node, that is the node itself.
    fn roots(&self) -> Vec<Node<'_>> {
        let mut roots = Vec::new();
        self.push_roots(&mut roots);
        roots
    }

    fn roots_mut(&mut self) -> Vec<NodeMut<'_>> {
        let mut roots = Vec::new();
        self.push_roots_mut(&mut roots);
        roots
    }

    /// The expressions among [`Self::roots`].
    fn root_exprs(&self) -> impl Iterator<Item = &Expr> {
        self.roots().into_iter().filter_map(Node::as_expr)
    }

    fn root_exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.roots_mut().into_iter().filter_map(|node| if let NodeMut::Expr(expr) = node { Some(expr) } else { None })
    }

    /// All nodes, including those of subqueries. Parents come before their children.
    fn nodes(&self) -> impl Iterator<Item = Node<'_>> {
        descend(self.roots(), |_| true)
    }

    fn exprs(&self) -> impl Iterator<Item = &Expr> {
        self.nodes().filter_map(Node::as_expr)
    }

    fn relations(&self) -> impl Iterator<Item = &TableRef> {
        self.nodes().filter_map(|node| if let Node::Table(table) = node { Some(table) } else { None })
    }

    fn queries(&self) -> impl Iterator<Item = &Query> {
        self.nodes().filter_map(|node| if let Node::Query(query) = node { Some(query) } else { None })
    }

    /// The SELECTs among [`Self::queries`]. A bare [`Select`] is no node, so it has only those within it.
    fn selects(&self) -> impl Iterator<Item = &Select> {
        self.queries().filter_map(Query::as_select)
    }

    /// Whether any expression satisfies `is_so`, including those of subqueries.
    fn has(&self, is_so: impl FnMut(&Expr) -> bool) -> bool {
        self.exprs().any(is_so)
    }

    fn has_outside_subqueries(&self, is_so: impl FnMut(&Expr) -> bool) -> bool {
        descend(self.roots(), |node| !matches!(node, Node::Query(_))).filter_map(Node::as_expr).any(is_so)
    }

    /// Calls `visit` for all nodes, to change them. Children come before their parents.
    fn visit_mut(&mut self, mut visit: impl FnMut(NodeMut<'_>)) {
        self.roots_mut().into_iter().for_each(|root| root.visit(&mut visit));
    }

    fn visit_exprs(&mut self, mut visit: impl FnMut(&mut Expr)) {
        self.visit_mut(|node| {
            if let NodeMut::Expr(expr) = node {
                visit(expr);
            }
        });
    }

    fn visit_relations(&mut self, mut visit: impl FnMut(&mut TableRef)) {
        self.visit_mut(|node| {
            if let NodeMut::Table(table) = node {
                visit(table);
            }
        });
    }

    fn visit_selects(&mut self, mut visit: impl FnMut(&mut Select)) {
        self.visit_mut(|node| {
            if let NodeMut::Query(Query::Select(select)) = node {
                visit(select);
            }
        });
    }
}

/// These nodes, each followed by those within it if `enters` accepts it.
fn descend(mut left: Vec<Node<'_>>, enters: fn(Node<'_>) -> bool) -> impl Iterator<Item = Node<'_>> {
    left.reverse();
    std::iter::from_fn(move || {
        let (node, others) = (left.pop()?, left.len());
        if enters(node) {
            node.push_children(&mut left);
            left[others..].reverse();
        }
        Some(node)
    })
}

macro_rules! collections {
    ($($collection:ty),*) => {$(
        impl<T: Visit> Visit for $collection {
            fn push_roots<'a>(&'a self, nodes: &mut Vec<Node<'a>>) {
                self.iter().for_each(|item| item.push_roots(nodes));
            }

            fn push_roots_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>) {
                self.iter_mut().for_each(|item| item.push_roots_mut(nodes));
            }
        }
    )*};
}

collections!([T], Vec<T>, Option<T>);
