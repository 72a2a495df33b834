//! Reduces DuckDB's filters on a scan to a [`Condition`]. What that cannot express counts as true.
#![expect(unsafe_code, reason = "the `duckdb` crate has no wrappers for the second C API")]

use raftduck_model::bounds::{Comparison, Condition, Value};

use super::Source;
use super::v2::DUCKDB_V2_EXPRESSION_TYPE::*;
use super::v2::DUCKDB_V2_LOGICAL_TYPE_ID::*;
use super::v2::*;

type Expression = duckdb_v2_expression_handle;
type Kind = DUCKDB_V2_LOGICAL_TYPE_ID;

pub(super) struct Filters {
    info: duckdb_v2_table_function_filter_pushdown_info_handle,
}

impl Filters {
    /// # Safety
    /// The handle has to outlive it.
    pub(super) unsafe fn new(info: duckdb_v2_table_function_filter_pushdown_info_handle) -> Self {
        Self { info }
    }

    /// DuckDB still applies the filters, except for those that all of the source's rows pass.
    pub(super) fn condition(&self, source: &dyn Source) -> Result<Condition, String> {
        let mut all = Vec::new();
        // SAFETY: Here and below, all handles belong to that from `new`.
        unsafe {
            for place in 0..get!(duckdb_v2_table_function_filter_pushdown_get_filter_count(self.info))? {
                let filter = get!(duckdb_v2_table_function_filter_pushdown_get_filter(self.info, place))?;
                let condition = self.reduce(filter);
                if condition.must_hold(|column| source.bounds(column)) {
                    call!(duckdb_v2_table_function_filter_pushdown_accept(self.info, place))?;
                } else {
                    all.push(condition);
                }
            }
        }
        Ok(Condition::All(all))
    }

    fn reduce(&self, filter: Expression) -> Condition {
        let reduced = || {
            let (form, operands) = node(filter)?;
            let each = || operands.iter().map(|operand| self.reduce(*operand)).collect();
            let comparison = match form {
                DUCKDB_V2_EXPRESSION_TYPE_COMPARE_LESSTHAN => Some(Comparison::Less),
                DUCKDB_V2_EXPRESSION_TYPE_COMPARE_LESSTHANOREQUALTO => Some(Comparison::AtMost),
                DUCKDB_V2_EXPRESSION_TYPE_COMPARE_EQUAL => Some(Comparison::Equal),
                DUCKDB_V2_EXPRESSION_TYPE_COMPARE_GREATERTHANOREQUALTO => Some(Comparison::AtLeast),
                DUCKDB_V2_EXPRESSION_TYPE_COMPARE_GREATERTHAN => Some(Comparison::Greater),
                _ => None,
            };
            match (form, comparison, operands.as_slice()) {
                (_, Some(it), &[one, other]) => {
                    self.compare(one, it, other).or_else(|| self.compare(other, it.flipped(), one))
                }
                (DUCKDB_V2_EXPRESSION_TYPE_CONJUNCTION_AND, ..) => Some(Condition::All(each())),
                (DUCKDB_V2_EXPRESSION_TYPE_CONJUNCTION_OR, ..) => Some(Condition::Any(each())),
                (DUCKDB_V2_EXPRESSION_TYPE_OPERATOR_IS_NULL, _, &[it]) => self.column(it).map(Condition::IsNull),
                (DUCKDB_V2_EXPRESSION_TYPE_OPERATOR_IS_NOT_NULL, _, &[it]) => self.column(it).map(Condition::IsNotNull),
                // Its ends may be exclusive.
                (DUCKDB_V2_EXPRESSION_TYPE_COMPARE_BETWEEN, _, &[it, low, high]) => {
                    let ends = [self.compare(it, Comparison::AtLeast, low), self.compare(it, Comparison::AtMost, high)];
                    Some(Condition::All(ends.into_iter().flatten().collect()))
                }
                (DUCKDB_V2_EXPRESSION_TYPE_COMPARE_IN, _, [it, list @ ..]) => {
                    let equals = list.iter().map(|item| self.compare(*it, Comparison::Equal, *item));
                    equals.collect::<Option<_>>().map(Condition::Any)
                }
                _ => None,
            }
        };
        reduced().unwrap_or(Condition::TRUE)
    }

    fn compare(&self, operand: Expression, comparison: Comparison, other: Expression) -> Option<Condition> {
        Some(Condition::Compare(self.column(operand)?, comparison, constant(other)?))
    }

    /// Its position among the source's columns.
    fn column(&self, operand: Expression) -> Option<usize> {
        // SAFETY: See `condition`.
        unsafe {
            let form = get!(duckdb_v2_expression_get_type(operand)).ok()?;
            (form == DUCKDB_V2_EXPRESSION_TYPE_BOUND_COLUMN_REF).then_some(())?;
            let scanned = get!(duckdb_v2_expression_column_ref_get_index(operand)).ok()?;
            get!(duckdb_v2_table_function_filter_pushdown_get_column_index(self.info, scanned)).ok()?.try_into().ok()
        }
    }
}

fn node(expression: Expression) -> Option<(DUCKDB_V2_EXPRESSION_TYPE, Vec<Expression>)> {
    // SAFETY: See `Filters::condition`.
    unsafe {
        let places = 0..get!(duckdb_v2_expression_get_child_count(expression)).ok()?;
        let operands = places.map(|place| get!(duckdb_v2_expression_get_child(expression, place)).ok());
        Some((get!(duckdb_v2_expression_get_type(expression)).ok()?, operands.collect::<Option<_>>()?))
    }
}

fn kind_of(expression: Expression) -> Option<Kind> {
    // SAFETY: See `Filters::condition`.
    unsafe {
        let kind = Owned(get!(duckdb_v2_expression_get_return_type(expression)).ok()?, duckdb_v2_logical_type_destroy);
        get!(duckdb_v2_logical_type_get_id(kind.0)).ok()
    }
}

/// None for NULL, and for types without an order that [`Value`] has.
fn constant(expression: Expression) -> Option<Value> {
    let (DUCKDB_V2_EXPRESSION_TYPE_VALUE_CONSTANT, _) = node(expression)? else { return None };
    // SAFETY: See `Filters::condition`.
    unsafe {
        let value = Owned(get!(duckdb_v2_expression_constant_get_value(expression)).ok()?, duckdb_v2_value_destroy);
        if get!(duckdb_v2_value_is_null(value.0)).ok()? {
            return None;
        }
        let number = match kind_of(expression)? {
            DUCKDB_V2_LOGICAL_TYPE_ID_VARCHAR => return text_of(value.0).ok().map(Value::Text),
            DUCKDB_V2_LOGICAL_TYPE_ID_BOOLEAN => get!(duckdb_v2_value_get_bool(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_TINYINT => get!(duckdb_v2_value_get_tinyint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_SMALLINT => get!(duckdb_v2_value_get_smallint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_INTEGER => get!(duckdb_v2_value_get_int(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_BIGINT => get!(duckdb_v2_value_get_bigint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_UTINYINT => get!(duckdb_v2_value_get_utinyint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_USMALLINT => get!(duckdb_v2_value_get_usmallint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_UINTEGER => get!(duckdb_v2_value_get_uint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_UBIGINT => get!(duckdb_v2_value_get_ubigint(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_DATE => get!(duckdb_v2_value_get_date(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_TIMESTAMP => get!(duckdb_v2_value_get_timestamp(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_TIMESTAMP_NS => get!(duckdb_v2_value_get_timestamp_ns(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_TIMESTAMP_TZ => get!(duckdb_v2_value_get_timestamp_tz(value.0)).map(i128::from),
            DUCKDB_V2_LOGICAL_TYPE_ID_DECIMAL => {
                let (mut digits, mut width) = (duckdb_v2_hugeint_t { lower: 0, upper: 0 }, 0);
                let scale = get!(duckdb_v2_value_get_decimal(value.0, &raw mut digits, &raw mut width));
                scale.map(|_| i128::from(digits.upper) << 64 | i128::from(digits.lower))
            }
            _ => return None,
        };
        number.ok().map(Value::Int)
    }
}
