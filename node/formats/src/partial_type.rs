//! A column's type as far as files show it. Programs give any type to a column, a list's items or a field that has no
//! values, so such parts take their type from other files.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::DataType;
use raftduck_model::ColumnType;
use raftduck_rows::arrow_schema::to_list;

use crate::detect::infer::{InferredType, storable};

pub(crate) const DECIMAL_DIGITS: u8 = 38;

#[derive(Clone, Debug, Default)]
pub enum PartialType {
    #[default]
    Unknown,
    /// The type of a part without values.
    Declared(ColumnType),
    /// Neither a list nor a struct.
    Scalar(ColumnType),
    List(Box<PartialType>),
    Struct(Vec<(String, PartialType)>),
}

impl From<ColumnType> for PartialType {
    fn from(kind: ColumnType) -> Self {
        match kind {
            ColumnType::List(item) => Self::List(Box::new((*item).into())),
            ColumnType::Struct(fields) => {
                Self::Struct(fields.into_iter().map(|(name, kind)| (name, kind.into())).collect())
            }
            scalar => Self::Scalar(scalar),
        }
    }
}

impl PartialType {
    /// Of Arrow's type `from`, which becomes `kind`. Without `values`, all parts that can have some are assumed to.
    pub fn of_arrow(kind: &ColumnType, from: &DataType, values: Option<&ArrayRef>) -> Self {
        match (kind, from) {
            (_, DataType::Null) => Self::Unknown,
            (_, DataType::Struct(fields)) if fields.is_empty() => Self::Unknown,
            _ if values.is_some_and(|values| values.logical_null_count() == values.len()) => {
                Self::Declared(kind.clone())
            }
            (
                ColumnType::List(item),
                DataType::List(field)
                | DataType::LargeList(field)
                | DataType::FixedSizeList(field, _)
                | DataType::Map(field, _),
            ) => {
                let items = values.and_then(|values| to_list(values).ok()).map(|list| list.values().clone());
                Self::List(Box::new(Self::of_arrow(item, field.data_type(), items.as_ref())))
            }
            (ColumnType::Struct(kinds), DataType::Struct(fields)) => {
                let field = |(name, kind): &(String, ColumnType)| {
                    let Some((place, field)) = fields.find(name) else { return (name.clone(), kind.clone().into()) };
                    let values = values.and_then(|values| values.as_struct_opt()?.columns().get(place));
                    (name.clone(), Self::of_arrow(kind, field.data_type(), values))
                };
                Self::Struct(kinds.iter().map(field).collect())
            }
            _ => kind.clone().into(),
        }
    }

    /// Of the values of CSV or JSON.
    pub(crate) fn of_inferred(inferred: &InferredType, keeps_zones: bool) -> Self {
        Self::of_stored(storable(inferred.clone().kind(keeps_zones)), inferred)
    }

    fn of_stored(kind: ColumnType, inferred: &InferredType) -> Self {
        match (kind, inferred) {
            (_, InferredType::Nothing) => Self::Unknown,
            (ColumnType::List(kind), InferredType::List(item)) => Self::List(Box::new(Self::of_stored(*kind, item))),
            (ColumnType::Struct(kinds), InferredType::Struct(fields)) => {
                let fields = kinds.into_iter().zip(&fields.all);
                Self::Struct(fields.map(|((name, kind), (_, seen))| (name, Self::of_stored(kind, seen))).collect())
            }
            (kind, _) => kind.into(),
        }
    }

    /// A type that holds the values of both, if there is one. If a value `is_long`, a DOUBLE would round it.
    pub fn join(self, other: Self, is_long: bool) -> Option<Self> {
        Some(match (self, other) {
            (Self::Unknown, known) | (known, Self::Unknown) => known,
            (known, Self::Declared(_)) | (Self::Declared(_), known) => known,
            (Self::Scalar(one), Self::Scalar(other)) => {
                let is_exact = |kind: &ColumnType| !is_long || one == other || *kind != ColumnType::Double;
                Self::Scalar(common(&one, &other).filter(is_exact)?)
            }
            (Self::List(one), Self::List(other)) => Self::List(Box::new(one.join(*other, false)?)),
            (Self::Struct(mut fields), Self::Struct(more)) => {
                for (name, kind) in more {
                    match fields.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
                        Some((_, known)) => *known = std::mem::take(known).join(kind, false)?,
                        None => fields.push((name, kind)),
                    }
                }
                Self::Struct(fields)
            }
            _ => return None,
        })
    }

    /// Whether a part has a type, but no values.
    pub(crate) fn lacks_values(&self) -> bool {
        match self {
            Self::Unknown | Self::Scalar(_) => false,
            Self::Declared(_) => true,
            Self::List(item) => item.lacks_values(),
            Self::Struct(fields) => fields.iter().any(|(_, field)| field.lacks_values()),
        }
    }

    pub(crate) fn has_unknown_part(&self) -> bool {
        match self {
            Self::Unknown => true,
            Self::Declared(_) | Self::Scalar(_) => false,
            Self::List(item) => item.has_unknown_part(),
            Self::Struct(fields) => fields.iter().any(|(_, field)| field.has_unknown_part()),
        }
    }

    /// The type, with text for the parts of which nothing is known.
    pub fn kind(&self) -> ColumnType {
        match self {
            Self::Unknown => ColumnType::Varchar,
            Self::Declared(kind) | Self::Scalar(kind) => kind.clone(),
            Self::List(item) => ColumnType::List(Box::new(item.kind())),
            Self::Struct(fields) => {
                ColumnType::Struct(fields.iter().map(|(name, field)| (name.clone(), field.kind())).collect())
            }
        }
    }
}

/// A scalar type that holds the values of both.
fn common(one: &ColumnType, other: &ColumnType) -> Option<ColumnType> {
    use ColumnType::{BigInt, Blob, Date, Decimal, Double, Float, HugeInt, Timestamp, TimestampNs, UBigInt, Varchar};
    // The digits before and after the point.
    let digits = |kind: &ColumnType| match kind {
        Decimal { precision, scale } => Some((precision - scale, *scale)),
        kind => kind.is_integer().then_some((20, 0)),
    };
    Some(match (one, other) {
        _ if one == other => one.clone(),
        (Date | Timestamp, Date | Timestamp) => Timestamp,
        (Date | Timestamp | TimestampNs, Date | Timestamp | TimestampNs) => TimestampNs,
        (Float | Double, Float | Double) => Double,
        // Some programs do not mark text as such.
        (Varchar | Blob, Varchar | Blob) => Varchar,
        (Float | Double, whole) | (whole, Float | Double) if whole.is_integer() => Double,
        (Varchar, whole) | (whole, Varchar) if whole.is_integer() => Varchar,
        (HugeInt | UBigInt, whole) | (whole, HugeInt | UBigInt) if whole.is_integer() => HugeInt,
        _ if one.is_integer() && other.is_integer() => BigInt,
        _ => {
            let (one, other) = (digits(one)?, digits(other)?);
            let scale = one.1.max(other.1);
            Decimal { precision: (one.0.max(other.0) + scale).min(DECIMAL_DIGITS), scale }
        }
    })
}
