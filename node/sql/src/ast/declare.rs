//! Declares the types of the tree. Reading, writing, visiting and comparing all follow from one list of fields, so none
//! of them can miss a field.
//!
//! Serde's derive does not fit: for tagged enums and flattened fields, it buffers a subtree again at each level.

/// Structs for JSON objects, as in `record!`, each with a further field `unknown` for all other keys.
macro_rules! objects {
    ($($(#[$meta:meta])* struct $name:ident $([$tag:literal = $value:literal])? { $($fields:tt)* })*) => {$(
        record! {
            $(#[$meta])* struct $name $([$tag = $value])? { $($fields)* unknown: $crate::ast::Unknown = flatten, }
        }
    )*};
}

/// A struct whose fields are written as `name: Type = "key"`, or with `= flatten` if the type's own fields are in the
/// same object. `["key" = "value"]` is a field that never differs. With `as Variant`, the type is a [`super::Node`].
macro_rules! record {
    ($(#[$meta:meta])* struct $name:ident $(as $node:ident)? $([$tag:literal = $value:literal])? {
        $($(#[$field_meta:meta])* $field:ident: $type:ty = $key:tt,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Default, Debug)]
        pub struct $name {
            $($(#[$field_meta])* pub $field: $type,)*
        }

        const _: () = {
            use $crate::ast::{Node, NodeMut, Visit, json::*};

            impl Fields for $name {
                fn read_fields(&mut self, object: &mut Object) -> serde_json::Result<()> {
                    $(expect_tag(object, $tag, $value)?;)?
                    $(record!(@read self.$field, object, $key)?;)*
                    Ok(())
                }

                fn write_fields<M: serde::ser::SerializeMap>(&self, object: &mut M) -> Result<(), M::Error> {
                    $(object.serialize_entry($tag, $value)?;)?
                    $(record!(@write self.$field, object, $key)?;)*
                    Ok(())
                }

                fn push_children<'a>(&'a self, nodes: &mut Vec<Node<'a>>) {
                    $(self.$field.push_roots(nodes);)*
                }

                fn push_children_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>) {
                    $(self.$field.push_roots_mut(nodes);)*
                }

                fn fields_eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
                    $(self.$field.eq_by(&other.$field, same))&&*
                }
            }
        };
        object!($name $(as $node)?);
    };
    (@read $field:expr, $object:ident, flatten) => { $field.read_fields($object) };
    (@read $field:expr, $object:ident, $key:literal) => { read_field(&mut $field, $object, $key) };
    (@write $field:expr, $object:ident, flatten) => { $field.write_fields($object) };
    (@write $field:expr, $object:ident, $key:literal) => { $object.serialize_entry($key, &$field) };
}

/// An enum for objects whose kind is in the field `["key"]`. The first variant is the default.
macro_rules! kinds {
    ($(#[$meta:meta])* enum $name:ident $(as $node:ident)? [$tag:literal] {
        $($(#[$variant_meta:meta])* $variant:ident($type:ty) = $word:literal,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Debug)]
        pub enum $name {
            $($(#[$variant_meta])* $variant(Box<$type>),)*
            Other(Box<$crate::ast::OtherNode>),
        }

        impl $name {
            /// The key that has the kind.
            pub(super) const TAG: &str = $tag;
            /// DuckDB's names for the declared kinds.
            pub(super) const WORDS: &[&str] = &[$($word),*];

            /// DuckDB's name for the kind.
            pub(crate) fn word(&self) -> &str {
                match self {
                    $(Self::$variant(_) => $word,)*
                    Self::Other(other) => &other.kind,
                }
            }

            // If it were inlined, each level of a tree would take the stack for the largest kind.
            #[inline(never)]
            fn empty(word: &str) -> Self {
                match word {
                    $($word => Self::$variant(Box::default()),)*
                    _ => Self::Other(Box::new($crate::ast::OtherNode { kind: word.to_owned(), ..Default::default() })),
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::empty(Self::WORDS[0])
            }
        }

        $(impl From<$type> for $name {
            fn from(node: $type) -> Self {
                Self::$variant(Box::new(node))
            }
        })*

        const _: () = {
            use $crate::ast::{Node, NodeMut, json::*};

            impl Fields for $name {
                fn read_fields(&mut self, object: &mut Object) -> serde_json::Result<()> {
                    *self = Self::empty(&take_tag(object, Self::TAG)?);
                    match self {
                        $(Self::$variant(node) => node.read_fields(object),)*
                        Self::Other(node) => node.unknown.read_fields(object),
                    }
                }

                fn write_fields<M: serde::ser::SerializeMap>(&self, object: &mut M) -> Result<(), M::Error> {
                    object.serialize_entry(Self::TAG, self.word())?;
                    match self {
                        $(Self::$variant(node) => node.write_fields(object),)*
                        Self::Other(node) => node.unknown.write_fields(object),
                    }
                }

                fn push_children<'a>(&'a self, nodes: &mut Vec<Node<'a>>) {
                    match self {
                        $(Self::$variant(node) => node.push_children(nodes),)*
                        Self::Other(node) => node.unknown.push_children(nodes),
                    }
                }

                fn push_children_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>) {
                    match self {
                        $(Self::$variant(node) => node.push_children_mut(nodes),)*
                        Self::Other(node) => node.unknown.push_children_mut(nodes),
                    }
                }

                fn fields_eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
                    match (self, other) {
                        $((Self::$variant(one), Self::$variant(other)) => one.fields_eq_by(other, same),)*
                        _ => self == other,
                    }
                }
            }
        };
        object!($name $(as $node)?);
    };
}

/// Enums for texts that come from an enum of DuckDB. The first variant is the default.
macro_rules! keywords {
    ($($(#[$meta:meta])* enum $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $word:literal,)* })*) => {$(
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
        pub enum $name {
            #[default]
            $($(#[$variant_meta])* $variant,)*
            Other(String),
        }

        impl $name {
            #[cfg(test)]
            pub(super) const WORDS: &[&str] = &[$($word),*];

            /// DuckDB's name for it.
            pub(crate) fn word(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Other(word) => word,
                }
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.word())
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let word: String = serde::Deserialize::deserialize(deserializer)?;
                Ok(match word.as_str() {
                    $($word => Self::$variant,)*
                    _ => Self::Other(word),
                })
            }
        }

        leaves!($name);
    )*};
}

/// Lets fields have these types, which contain no nodes.
macro_rules! leaves {
    ($($name:ty),*) => {$(
        impl $crate::ast::Visit for $name {
            fn push_roots<'a>(&'a self, _: &mut Vec<$crate::ast::Node<'a>>) {}
            fn push_roots_mut<'a>(&'a mut self, _: &mut Vec<$crate::ast::NodeMut<'a>>) {}
        }

        impl $crate::ast::Field for $name {
            fn read(&mut self, json: serde_json::Value) -> serde_json::Result<()> {
                serde_json::from_value(json).map(|read| *self = read)
            }

            fn eq_by(&self, other: &Self, _: &$crate::ast::json::SameExpr<'_>) -> bool {
                self == other
            }
        }
    )*};
}

/// Lets fields have a type that implements [`super::json::Fields`], as an object of its own.
macro_rules! object {
    ($name:ident $(as $node:ident)?) => {
        const _: () = {
            use serde::ser::SerializeMap;
            use $crate::ast::{Node, NodeMut, Visit, json::*};

            impl Field for $name {
                fn read(&mut self, mut json: serde_json::Value) -> serde_json::Result<()> {
                    self.read_fields(json.as_object_mut().ok_or_else(|| expected(stringify!($name)))?)
                }

                fn eq_by(&self, other: &Self, same: &SameExpr<'_>) -> bool {
                    object!(@eq $name, self, other, same)
                }
            }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    let mut object = serializer.serialize_map(None)?;
                    self.write_fields(&mut object)?;
                    object.end()
                }
            }

            impl Visit for $name {
                fn push_roots<'a>(&'a self, nodes: &mut Vec<Node<'a>>) {
                    object!(@push self, nodes, push_children $(, Node::$node)?);
                }

                fn push_roots_mut<'a>(&'a mut self, nodes: &mut Vec<NodeMut<'a>>) {
                    object!(@push self, nodes, push_children_mut $(, NodeMut::$node)?);
                }
            }
        };
    };
    (@eq Expr, $one:ident, $other:ident, $same:ident) => { $same($one, $other) };
    (@eq $name:ident, $one:ident, $other:ident, $same:ident) => { $one.fields_eq_by($other, $same) };
    (@push $part:ident, $nodes:ident, $children:ident) => { $part.$children($nodes) };
    (@push $part:ident, $nodes:ident, $children:ident, $node:path) => { $nodes.push($node($part)) };
}
