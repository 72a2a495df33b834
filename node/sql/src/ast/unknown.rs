//! Keeps the parts of a tree that have no type of their own, and finds the nodes in them.

use serde::Serialize;
use serde::ser::SerializeMap;
use serde_json::{Error, Value};

use super::json::{Field, Fields, Object, SameExpr};
use super::{Expr, ExprKind, Node, NodeMut, Query, TableKind, TableRef, Visit};

/// The fields of an object that its type does not declare.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Unknown(Box<[(String, Raw)]>);

/// A node of a kind that is not declared.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct OtherNode {
    /// DuckDB's name for the kind.
    pub kind: String,
    pub unknown: Unknown,
}

/// Any JSON, in which the nodes are recognised by their tags.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(untagged)]
pub enum Raw {
    Scalar(Value),
    List(Vec<Raw>),
    Object(Unknown),
    Expr(Box<Expr>),
    Table(Box<TableRef>),
    /// Includes all objects with an unknown tag, as [`Query::Other`], so that they are refused.
    Query(Query),
}

impl Unknown {
    pub(crate) fn get(&self, key: &str) -> Option<&Raw> {
        self.0.iter().find(|(own, _)| own == key).map(|(_, value)| value)
    }
}

impl Default for Raw {
    fn default() -> Self {
        Self::Scalar(Value::Null)
    }
}

impl Raw {
    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::Scalar(value) = self { value.as_str() } else { None }
    }

    /// A field of an object that is no node.
    pub(crate) fn field_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Self::Object(Unknown(fields)) = self else { return None };
        fields.iter_mut().find(|(own, _)| own == key).map(|(_, value)| value)
    }

    /// The default of the variant that can read this JSON.
    fn empty(json: &Value) -> Self {
        match json {
            Value::Array(_) => Self::List(Vec::new()),
            Value::Object(object) if object.contains_key(ExprKind::TAG) => Self::Expr(Box::default()),
            Value::Object(object) => match object.get(TableKind::TAG).and_then(Value::as_str) {
                Some(word) if TableKind::WORDS.contains(&word) => Self::Table(Box::default()),
                Some(_) => Self::Query(Query::default()),
                None => Self::Object(Unknown::default()),
            },
            _ => Self::default(),
        }
    }
}

impl Field for Raw {
    fn read(&mut self, json: Value) -> Result<(), Error> {
        *self = Self::empty(&json);
        match self {
            Self::Scalar(value) => *value = json,
            Self::List(items) => items.read(json)?,
            Self::Object(fields) => fields.read(json)?,
            Self::Expr(expr) => expr.read(json)?,
            Self::Table(table) => table.read(json)?,
            Self::Query(query) => query.read(json)?,
        }
        Ok(())
    }

    fn eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
        match (self, other) {
            (Self::List(one), Self::List(other)) => one.eq_by(other, same),
            (Self::Object(one), Self::Object(other)) => one.eq_by(other, same),
            (Self::Expr(one), Self::Expr(other)) => same(one, other),
            _ => self == other,
        }
    }
}

impl Visit for Raw {
    fn push_roots<'a>(&'a self, nodes: &mut Vec<Node<'a>>) {
        match self {
            Self::Scalar(_) => {}
            Self::List(items) => items.push_roots(nodes),
            Self::Object(fields) => fields.push_roots(nodes),
            Self::Expr(expr) => expr.push_roots(nodes),
            Self::Table(table) => table.push_roots(nodes),
            Self::Query(query) => query.push_roots(nodes),
        }
    }

    fn push_roots_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>) {
        match self {
            Self::Scalar(_) => {}
            Self::List(items) => items.push_roots_mut(nodes),
            Self::Object(fields) => fields.push_roots_mut(nodes),
            Self::Expr(expr) => expr.push_roots_mut(nodes),
            Self::Table(table) => table.push_roots_mut(nodes),
            Self::Query(query) => query.push_roots_mut(nodes),
        }
    }
}

impl Fields for Unknown {
    fn read_fields(&mut self, object: &mut Object) -> Result<(), Error> {
        let mut fields = Vec::with_capacity(object.len());
        for (key, json) in std::mem::take(object) {
            let mut value = Raw::default();
            value.read(json)?;
            fields.push((key, value));
        }
        self.0 = fields.into();
        Ok(())
    }

    fn write_fields<M: SerializeMap>(&self, object: &mut M) -> Result<(), M::Error> {
        self.0.iter().try_for_each(|(key, value)| object.serialize_entry(key, value))
    }

    fn push_children<'a>(&'a self, nodes: &mut Vec<Node<'a>>) {
        self.0.iter().for_each(|(_, value)| value.push_roots(nodes));
    }

    fn push_children_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>) {
        self.0.iter_mut().for_each(|(_, value)| value.push_roots_mut(nodes));
    }

    fn fields_eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(one, other)| one.0 == other.0 && one.1.eq_by(&other.1, same))
    }
}

object!(Unknown);
