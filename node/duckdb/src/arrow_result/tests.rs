use arrow::array::AsArray;
use arrow::datatypes::DataType;

use super::*;

/// All types for which this DuckDB has an example value, each alone and in a list.
#[test]
fn every_type_keeps_its_name_and_its_nulls() {
    let connection = Connection::open_in_memory().unwrap();
    let mut described = connection.prepare("DESCRIBE FROM test_all_types()").unwrap();
    let columns = described.query_map([], |row| Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?))).unwrap();
    let columns: Vec<(String, String)> = columns.collect::<Result<_, _>>().unwrap();
    assert!(columns.len() > 50);
    for (name, kind) in columns {
        for (value, kind) in [(format!("\"{name}\""), kind.clone()), (format!("[\"{name}\"]"), format!("{kind}[]"))] {
            let sql = format!("SELECT {value} AS \"{name}\" FROM test_all_types()");
            let rows = answer(&connection, &sql).unwrap_or_else(|error| panic!("{kind}: {error}"));
            let schema = rows.schema();
            let field = schema.field(0);
            assert_eq!((field.name(), field.metadata().get(TYPE_KEY)), (&name, Some(&kind)));
            assert_eq!(rows.num_rows(), 3, "{kind}");
        }
    }
}

#[test]
fn types_that_arrow_lacks_are_exported_as_text() {
    let connection = Connection::open_in_memory().unwrap();
    for (value, text) in [
        ("340282366920938463463374607431768211455::UHUGEINT", "340282366920938463463374607431768211455"),
        ("'0101'::BIT", "0101"),
        ("(-123456789012345678901234567890123456789012)::BIGNUM", "-123456789012345678901234567890123456789012"),
        ("'12:00:00+02'::TIMETZ", "12:00:00+02"),
        ("'12:00:00.123456789'::TIME_NS", "12:00:00.123456789"),
        ("{'a': 1}::VARIANT", "{'a': 1}"),
        ("'b'::ENUM('a', 'b')", "b"),
        ("union_value(a := 1)", "1"),
        ("row(1, 'x')", "(1, x)"),
        ("'POINT(1 2)'::GEOMETRY", "POINT (1 2)"),
    ] {
        let rows = answer(&connection, &format!("SELECT {value}, [{value}], {{'f': {value}}}")).unwrap();
        assert_eq!(rows.column(0).as_string::<i32>().value(0), text, "{value}");
        assert_eq!(rows.column(1).as_list::<i32>().values().as_string::<i32>().value(0), text, "{value}");
        assert_eq!(rows.column(2).as_struct().column(0).as_string::<i32>().value(0), text, "{value}");
    }
}

#[test]
fn a_result_with_converted_types_keeps_its_order_and_names() {
    let connection = Connection::open_in_memory().unwrap();
    let sql = "SELECT range::UHUGEINT, range AS \"a \"\"b\", 1 AS x, 2 AS x FROM range(9000) ORDER BY range * 7919 % 9001 -- end";
    let rows = answer(&connection, sql).unwrap();
    let names: Vec<String> = rows.schema().fields().iter().map(|field| field.name().clone()).collect();
    assert_eq!(names, ["CAST(\"range\" AS UHUGEINT)", "a \"b", "x", "x"]);
    let order = rows.column(1).as_primitive::<arrow::datatypes::Int64Type>().values();
    assert!(order.windows(2).all(|pair| pair[0] * 7919 % 9001 < pair[1] * 7919 % 9001));
}

#[test]
fn an_interval_beyond_arrows_nanoseconds_is_an_error() {
    let connection = Connection::open_in_memory().unwrap();
    let rows = answer(&connection, "SELECT INTERVAL '2562046:59:59'").unwrap();
    assert!(matches!(rows.column(0).data_type(), DataType::Interval(_)));
    assert!(answer(&connection, "SELECT [INTERVAL '-2562046:59:59', INTERVAL '1999999:00:00']").is_ok());
    for text in ["order 12345678: late", "20260131:12:30:45", "3000000:"] {
        assert!(answer(&connection, &format!("SELECT {{'i': INTERVAL '1 day', 'text': '{text}'}}")).is_ok(), "{text}");
    }
    for value in ["X", "-X", "[X]", "{'i': X, 'bit': '1'::BIT}", "MAP {1: X}"] {
        let sql = format!("SELECT {}", value.replace('X', "INTERVAL '2562047 hours'"));
        let error = answer(&connection, &sql).unwrap_err().to_string();
        assert!(error.contains("INTERVAL"), "{value}: {error}");
        for hours in ["2562050", "2562100", "2563000", "2570000", "2600000", "3000000", "10000000", "2500000000"] {
            let sql = format!("SELECT [{}]", value.replace('X', &format!("INTERVAL '{hours} hours'")));
            assert!(answer(&connection, &sql).is_err(), "{sql}");
        }
    }
}
