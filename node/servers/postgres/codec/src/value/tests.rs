use super::*;

fn encoded(format: Format, value: &Value<'_>, ty: &Type, zone: &TimeZone) -> Vec<u8> {
    let mut out = BytesMut::new();
    format.encode(value, ty, zone, &mut out).unwrap();
    out[4..].to_vec()
}

fn berlin() -> TimeZone {
    TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
}

#[test]
fn values_have_postgresqls_text_and_survive_the_binary_format() {
    let text = |text: &'static str| Value::Text(text.into());
    for (value, ty, expected) in [
        (Value::Float8(1e15), Type::FLOAT8, "1e+15"),
        (Value::Float8(-1.5e-7), Type::FLOAT8, "-1.5e-07"),
        (Value::Float4(0.1), Type::FLOAT4, "0.1"),
        (text("-0.000050"), Type::NUMERIC, "-0.000050"),
        (text("100000000"), Type::NUMERIC, "100000000"),
        (text("0.00"), Type::NUMERIC, "0.00"),
        (Value::Date { days: -719_163 }, Type::DATE, "0001-12-31 BC"),
        (Value::Date { days: -i32::MAX }, Type::DATE, "-infinity"),
        (Value::Timestamp { micros: -500_000 }, Type::TIMESTAMP, "1969-12-31 23:59:59.5"),
        (Value::TimestampTz { micros: 0 }, Type::TIMESTAMPTZ, "1970-01-01 01:00:00+01"),
        (Value::Interval { months: 14, days: -1, micros: 1 }, Type::INTERVAL, "1 year 2 mons -1 days +00:00:00.000001"),
        (Value::List(vec![]), Type::INT4_ARRAY, "{}"),
        (
            Value::List(vec![text("null"), Value::Null, text(""), text("a\"")]),
            Type::TEXT_ARRAY,
            r#"{"null",NULL,"","a\""}"#,
        ),
        (Value::List(vec![Value::Bytes(vec![0, 255].into())]), Type::BYTEA_ARRAY, r#"{"\\x00ff"}"#),
    ] {
        assert_eq!(utf8(&encoded(Format::Text, &value, &ty, &berlin())).unwrap(), expected);
        let binary = encoded(Format::Binary, &value, &ty, &berlin());
        assert_eq!(Format::Binary.decode(&binary, &ty, &berlin()).unwrap(), value);
    }
}

#[test]
fn a_numeric_has_digits_of_base_ten_thousand() {
    let bytes = encoded(Format::Binary, &Value::Decimal { unscaled: -123_456, scale: 1 }, &Type::NUMERIC, &berlin());
    assert_eq!(bytes, [3_u16, 1, 0x4000, 1, 1, 2_345, 6_000].map(u16::to_be_bytes).concat());
}

#[test]
fn text_means_what_it_does_in_postgresql() {
    for (sent, ty, expected) in [
        (r"\x615c00", Type::BYTEA, r"a\x5C\x00"),
        (r"a\\\000", Type::BYTEA, r"a\x5C\x00"),
        ("2026-01-31 +02", Type::DATE, "2026-01-31"),
        ("2026-01-31", Type::DATE, "2026-01-31"),
        ("0044-03-15 12:00:00-05:30 BC", Type::TIMESTAMP, "0044-03-15 (BC) 12:00:00"),
        ("2026-10-25 02:30", Type::TIMESTAMPTZ, "2026-10-25 01:30:00+00"),
        (r#"{ a b , "NULL",null,\,}"#, Type::TEXT_ARRAY, r#"["a b","NULL",null,","]"#),
        ("{{1},{2}}", Type::INT4_ARRAY, "[[1],[2]]"),
    ] {
        let mut out = BytesMut::new();
        native::literal(&text::decode(sent, &ty, &berlin()).unwrap(), &mut out);
        assert_eq!(out, expected);
    }
    for sent in ["{1", "{1,}", "{1}x", "{1.5}", "{{{{{{{1}}}}}}}"] {
        assert!(text::decode(sent, &Type::INT4_ARRAY, &berlin()).is_err(), "{sent}");
    }
}
