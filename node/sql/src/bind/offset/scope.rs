//! Resolves the names in a query, as far as needed to know which of them are TIMESTAMPs.

use raftduck_model::ColumnType;

use crate::ast::{ColumnRef, Join, JoinKind, Literal, LiteralKind, Matching};

/// What is known about the type of a value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum KnownType<'a> {
    /// The type is known.
    Of(&'a ColumnType),
    /// The value is NULL, which fits any type.
    Null,
    /// The type of an expression that is not analysed. Text that is compared with it stays as it is.
    Other,
    /// The meaning of a name is unknown. Text with an offset cannot be compared with it.
    Unknown,
}

impl<'a> KnownType<'a> {
    pub(crate) fn of_literal(literal: &Literal) -> Self {
        match literal.kind {
            LiteralKind::String => Self::Of(&ColumnType::Varchar),
            LiteralKind::Null => Self::Null,
            _ => Self::Other,
        }
    }

    /// Decides between different types: the common type is the one with the highest weight.
    pub(crate) fn weight(&self) -> u8 {
        match self {
            Self::Null => 0,
            Self::Of(ColumnType::Timestamp | ColumnType::TimestampNs) => 4,
            Self::Of(_) => 1,
            Self::Other => 2,
            Self::Unknown => 3,
        }
    }

    /// The type of a STRUCT's field, or of a list's items.
    pub(crate) fn part(self, name: &str) -> Self {
        match self {
            Self::Of(ColumnType::List(item) | ColumnType::Array(item, _) | ColumnType::Map(_, item)) => Self::Of(item),
            Self::Of(ColumnType::Struct(fields)) => {
                let field = fields.iter().find(|(field, _)| field.eq_ignore_ascii_case(name));
                field.map_or(Self::Other, |(_, kind)| Self::Of(kind))
            }
            Self::Unknown => Self::Unknown,
            _ => Self::Other,
        }
    }

    /// The type of a UNION's column that contains values of both types.
    pub(crate) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Null, kind) | (kind, Self::Null) => kind,
            (one, other) if one == other => one,
            (kind @ Self::Of(ColumnType::Varchar), _) | (_, kind @ Self::Of(ColumnType::Varchar)) => kind,
            (kind @ Self::Of(ColumnType::Timestamp), Self::Of(ColumnType::Date))
            | (Self::Of(ColumnType::Date), kind @ Self::Of(ColumnType::Timestamp)) => kind,
            (Self::Of(_), Self::Of(_)) => Self::Other,
            _ => Self::Unknown,
        }
    }
}

#[derive(Clone)]
pub(super) struct Column<'a> {
    /// Empty if only DuckDB knows the name.
    pub name: &'a str,
    pub kind: KnownType<'a>,
    /// The type to which the unqualified name refers. None if USING merges the column into a previous one.
    pub unqualified: Option<KnownType<'a>>,
}

/// A table, subquery or other relation with its columns.
#[derive(Clone, Default)]
pub(super) struct Relation<'a> {
    pub name: &'a str,
    pub columns: Vec<Column<'a>>,
    /// Whether it may have further columns, also between these.
    pub open: bool,
}

impl<'a> Relation<'a> {
    pub(crate) fn add(&mut self, name: &'a str, kind: KnownType<'a>) {
        self.columns.push(Column { name, kind, unqualified: Some(kind) });
    }

    /// The type of the relation if it is used as a value: that of its only column.
    pub(crate) fn value(&self) -> KnownType<'a> {
        self.columns.first().filter(|_| !self.open).map_or(KnownType::Unknown, |column| column.kind)
    }

    /// The same relation with the names of `AS name(a, b)`.
    pub(crate) fn renamed(mut self, name: &'a str, columns: &'a [String]) -> Self {
        self.name = name;
        if self.open && !columns.is_empty() {
            // It is unknown which columns get these names.
            self.columns.clear();
        }
        for (column, name) in self.columns.iter_mut().zip(columns) {
            column.name = name;
        }
        self
    }

    /// The columns of a UNION of this query with another one.
    pub(crate) fn union_with(mut self, other: Self, by_name: bool) -> Self {
        if self.open || other.open {
            return Self { open: true, ..Self::default() };
        }
        for (place, column) in other.columns.into_iter().enumerate() {
            let same = |own: &Column<'_>| own.name.eq_ignore_ascii_case(column.name);
            let place = if by_name { self.columns.iter().position(same) } else { Some(place) };
            match place.and_then(|place| self.columns.get_mut(place)) {
                Some(own) => {
                    own.kind = own.kind.and(column.kind);
                    own.unqualified = Some(own.kind);
                }
                None => self.columns.push(column),
            }
        }
        self
    }

    fn column(&self, name: &str) -> Option<KnownType<'a>> {
        let found = self.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name));
        found.map(|column| column.kind).or(self.open.then_some(KnownType::Unknown))
    }

    /// The column to which an unqualified name may refer. If several columns have the same name, DuckDB renames all but
    /// the first.
    fn unqualified(&self, name: &str) -> Option<KnownType<'a>> {
        self.columns
            .iter()
            .filter(|column| column.name.eq_ignore_ascii_case(name))
            .find_map(|column| column.unqualified)
    }
}

/// The names that a query can use.
#[derive(Default)]
pub(super) struct Scope<'a, 's> {
    /// The relations in its FROM clause.
    pub relations: Vec<Relation<'a>>,
    /// The selected columns, as far as they are known already.
    pub answer: Relation<'a>,
    /// Its WITH clauses.
    pub clauses: Vec<Relation<'a>>,
    /// The outer query, or the previous relations of a FROM clause.
    pub around: Option<&'s Scope<'a, 's>>,
}

impl<'a> Scope<'a, '_> {
    /// The type of the column to which a reference refers.
    pub(crate) fn column(&self, reference: &ColumnRef) -> KnownType<'a> {
        let names: Vec<&str> = reference.names.iter().map(String::as_str).collect();
        let in_schema = || match names.as_slice() {
            [schema, names @ ..] if names.len() > 1 && schema.eq_ignore_ascii_case("main") => self.find(names),
            _ => None,
        };
        // If no column can have this name, DuckDB will refuse the statement.
        let missing = || if self.names_all() { KnownType::Other } else { KnownType::Unknown };
        self.find(&names).or_else(in_schema).unwrap_or_else(missing)
    }

    /// Whether the names of all columns are known, including those of outer queries.
    fn names_all(&self) -> bool {
        let is_named = |of: &Relation<'a>| !of.open && of.columns.iter().all(|column| !column.name.is_empty());
        !self.answer.open && self.relations.iter().all(is_named) && self.around.is_none_or(Scope::names_all)
    }

    /// The WITH clause with this name.
    pub(crate) fn clause(&self, name: &str) -> Option<&Relation<'a>> {
        let own = self.clauses.iter().rfind(|clause| clause.name.eq_ignore_ascii_case(name));
        own.or_else(|| self.around?.clause(name))
    }

    /// Adds the right side of a join.
    pub(crate) fn join(&mut self, join: &'a Join, mut right: Vec<Relation<'a>>) {
        let names: Vec<&str> = if join.matching == Matching::Natural {
            let columns = right.iter().flat_map(|relation| &relation.columns).map(|column| column.name);
            columns.filter(|name| unqualified(&mut self.relations, name).is_some()).collect()
        } else {
            join.using.iter().map(String::as_str).collect()
        };
        for name in names {
            match (unqualified(&mut self.relations, name), unqualified(&mut right, name)) {
                (Some(left), Some(right)) => {
                    let (one, other) = (left.unqualified, right.unqualified.take());
                    left.unqualified = match join.kind {
                        JoinKind::Right => other,
                        JoinKind::Full => one.zip(other).map(|(one, other)| one.and(other)),
                        _ => one,
                    };
                }
                // The left column is used.
                (Some(_), None) if !matches!(join.kind, JoinKind::Right | JoinKind::Full) => {}
                // Only DuckDB knows the type of the other column.
                (Some(column), None) | (None, Some(column)) => column.unqualified = Some(KnownType::Unknown),
                (None, None) => {}
            }
        }
        self.relations.append(&mut right);
    }

    /// The type to which a name refers, in the nearest query that defines it.
    fn find(&self, names: &[&str]) -> Option<KnownType<'a>> {
        self.find_here(names).or_else(|| self.around?.find(names))
    }

    fn find_here(&self, names: &[&str]) -> Option<KnownType<'a>> {
        let (name, rest) = names.split_first()?;
        let within = |kind: KnownType<'a>, fields: &[&str]| fields.iter().fold(kind, |kind, field| kind.part(field));
        // A table's column has precedence over a column's field.
        if let Some((column, fields)) = rest.split_first() {
            let mut tables = self.relations.iter().filter(|relation| relation.name.eq_ignore_ascii_case(name));
            if let Some(kind) = tables.find_map(|table| table.column(column)) {
                return Some(within(kind, fields));
            }
        }
        let columns = self.relations.iter().filter_map(|relation| relation.unqualified(name));
        let column = columns.reduce(|one, other| if one == other { one } else { KnownType::Unknown });
        let is_open = rest.is_empty() && self.relations.iter().any(|relation| relation.open);
        let found = column.or(is_open.then_some(KnownType::Unknown)).or_else(|| self.answer.unqualified(name));
        found.map(|kind| within(kind, rest))
    }
}

/// The column to which an unqualified name refers on one side of a join.
fn unqualified<'r, 'a>(relations: &'r mut [Relation<'a>], name: &str) -> Option<&'r mut Column<'a>> {
    let mut columns = relations.iter_mut().flat_map(|relation| relation.columns.iter_mut());
    columns.find(|column| column.unqualified.is_some() && !name.is_empty() && column.name.eq_ignore_ascii_case(name))
}
