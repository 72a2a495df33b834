//! Reads, writes and compares the fields of nodes.

use serde::de::Error as _;
use serde::ser::SerializeMap;
use serde_json::{Error, Map, Value};

use super::{Expr, Node, NodeMut};

pub(super) type Object = Map<String, Value>;

/// Decides whether two expressions count as equal.
pub(crate) type SameExpr<'a> = dyn Fn(&Expr, &Expr) -> bool + 'a;

/// A type that a field of a node can have.
pub(crate) trait Field: Default {
    /// Reads into a default value. Returning the value would take several times the stack at each level of a tree.
    fn read(&mut self, json: Value) -> Result<(), Error>;

    /// Like `==`, except that `same` compares the outermost expressions.
    fn eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool;
}

/// Some or all fields of a JSON object.
pub(super) trait Fields {
    /// Removes these fields from the object.
    fn read_fields(&mut self, object: &mut Object) -> Result<(), Error>;
    fn write_fields<M: SerializeMap>(&self, object: &mut M) -> Result<(), M::Error>;
    fn push_children<'a>(&'a self, nodes: &mut Vec<Node<'a>>);
    fn push_children_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>);
    fn fields_eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool;
}

pub(super) fn read_field(field: &mut impl Field, object: &mut Object, key: &'static str) -> Result<(), Error> {
    field.read(take(object, key)?)
}

pub(super) fn take_tag(object: &mut Object, key: &'static str) -> Result<String, Error> {
    serde_json::from_value(take(object, key)?)
}

pub(super) fn expect_tag(object: &mut Object, key: &'static str, value: &str) -> Result<(), Error> {
    if take(object, key)? == value { Ok(()) } else { Err(expected(value)) }
}

fn take(object: &mut Object, key: &'static str) -> Result<Value, Error> {
    object.remove(key).ok_or_else(|| Error::missing_field(key))
}

pub(super) fn expected(what: &str) -> Error {
    Error::custom(format_args!("expected {what}"))
}

leaves!(bool, usize, String);

impl<T: Field> Field for Option<T> {
    fn read(&mut self, json: Value) -> Result<(), Error> {
        if json.is_null() { Ok(()) } else { self.get_or_insert_default().read(json) }
    }

    fn eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
        match (self, other) {
            (Some(one), Some(other)) => one.eq_by(other, same),
            _ => self.is_none() && other.is_none(),
        }
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(&mut self, json: Value) -> Result<(), Error> {
        let Value::Array(items) = json else { return Err(expected("a list")) };
        self.reserve_exact(items.len());
        self.resize_with(items.len(), T::default);
        self.iter_mut().zip(items).try_for_each(|(item, json)| item.read(json))
    }

    fn eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
        self.len() == other.len() && self.iter().zip(other).all(|(one, other)| one.eq_by(other, same))
    }
}

/// Where a node is in the statement's text. All locations are equal, so that `==` compares what nodes mean.
#[derive(Clone, Copy, Default, Debug)]
pub struct Location {
    start: Option<u64>,
    length: Option<u64>,
}

impl Location {
    const START: &str = "query_location";
    const LENGTH: &str = "query_location_length";

    /// The offset in bytes. DuckDB writes the largest number for an unknown one.
    pub(crate) fn offset(self) -> Option<usize> {
        usize::try_from(self.start.filter(|start| *start != u64::MAX)?).ok()
    }
}

impl PartialEq for Location {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Fields for Location {
    fn read_fields(&mut self, object: &mut Object) -> Result<(), Error> {
        [self.start, self.length] = [Self::START, Self::LENGTH].map(|key| object.remove(key)?.as_u64());
        Ok(())
    }

    fn write_fields<M: SerializeMap>(&self, object: &mut M) -> Result<(), M::Error> {
        self.start.iter().try_for_each(|start| object.serialize_entry(Self::START, start))?;
        self.length.iter().try_for_each(|length| object.serialize_entry(Self::LENGTH, length))
    }

    fn push_children<'a>(&'a self, _: &mut Vec<Node<'a>>) {}

    fn push_children_mut<'a>(&'a mut self, _: &mut Vec<NodeMut<'a>>) {}

    fn fields_eq_by(&self, other: &Self, _: &SameExpr<'_>) -> bool {
        self == other
    }
}

object!(Location);
