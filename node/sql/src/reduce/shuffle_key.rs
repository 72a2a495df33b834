//! The values by which stores exchange rows.

use raftduck_model::ColumnType;

use crate::ast::{Expr, Op};
use crate::node::{cast, function, operator};

/// A DECIMAL with up to this many digits rounds to a BIGINT.
const BIGINT_DIGITS: u8 = 18;

/// Maps types whose equal values are hashed to the same partition to a single type. None for a type that cannot be a
/// partition key.
pub(super) fn kind(column: &ColumnType) -> Option<ColumnType> {
    let kind = if column.is_integer() { &ColumnType::BigInt } else { column };
    kind.is_key().then(|| kind.clone())
}

/// What selects the store that gets a row of a table.
#[derive(Clone)]
pub(super) enum ShuffleKey {
    /// The hash of the column at this position.
    Column(usize),
    Computed(Box<ComputedKey>),
}

impl ShuffleKey {
    pub(super) fn column(&self) -> Option<usize> {
        if let Self::Column(place) = self { Some(*place) } else { None }
    }

    pub(super) fn computed(&self) -> Option<&ComputedKey> {
        if let Self::Computed(key) = self { Some(key) } else { None }
    }
}

/// A key that senders compute, as a further column that only selects the store. The query does not read that column, but
/// evaluates its own expressions as it is written.
#[derive(Clone)]
pub(super) struct ComputedKey {
    /// Rows in which this is equal meet on one store. It reads the table's columns by their unqualified names.
    pub value: Expr,
    /// They also meet the equal values of other keys and columns of this [`kind`].
    pub kind: ColumnType,
    /// The function of `value` that is hashed.
    hashed: Expr,
    pub hashed_type: ColumnType,
}

impl ComputedKey {
    /// The key for a value of this type. None if equal values of it have no canonical form.
    pub(super) fn of(value: &Expr, own: &ColumnType) -> Option<Self> {
        let (kind, hashed, hashed_type) = match own {
            // Equal values differ at most in the sign of a zero or a NaN.
            ColumnType::Float | ColumnType::Double => {
                (own.clone(), cast(function("abs", vec![value.clone()]), "VARCHAR"), ColumnType::Varchar)
            }
            // This also meets integers, and other scales.
            ColumnType::Decimal { precision, .. } if *precision <= BIGINT_DIGITS => {
                (ColumnType::BigInt, cast(value.clone(), "BIGINT"), ColumnType::BigInt)
            }
            _ => (kind(own)?, value.clone(), own.clone()),
        };
        Some(Self { value: value.clone(), kind, hashed, hashed_type })
    }

    /// The key for a value that DuckDB casts to a wider type, in order to compare it with one of that type.
    ///
    /// Only one kind is widened to each type. Otherwise two such keys could be compared in a third type.
    pub(super) fn widened(value: &Expr, own: &ColumnType) -> Option<Self> {
        let (name, wider) = match own {
            ColumnType::Date => ("TIMESTAMP", ColumnType::Timestamp),
            ColumnType::Timestamp => ("TIMESTAMPTZ", ColumnType::TimestampTz),
            _ if own.is_integer() => ("DOUBLE", ColumnType::Double),
            _ => return None,
        };
        Some(Self { value: value.clone(), ..Self::of(&cast(value.clone(), name), &wider)? })
    }

    /// What a sender evaluates. It must not fail for a row that the query would have excluded first.
    pub(super) fn hashed(&self) -> Expr {
        operator(Op::Try, vec![self.hashed.clone()])
    }
}
