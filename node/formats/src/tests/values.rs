use super::*;

#[test]
fn a_file_has_one_way_to_write_numbers() {
    let german = "k;n\na;2.000\nb;15.000\nc;980";
    check(&[
        (german, "k VARCHAR, n INTEGER", "", "!`decimal=.` or `decimal=,`"),
        (german, "", "", "!decimal="),
        (german, "k VARCHAR, n INTEGER", "decimal=,", "a|2000 / b|15000 / c|980"),
        ("n\n2.000\n980", "", "", "!decimal="),
        ("price;n\n1.234,50;3\n19,99;1.200", "", "", "price DOUBLE, n BIGINT: 1234.5|3 / 19.99|1200 !decimal=,"),
        ("k;v\na;12,50\nb;1.234", "k VARCHAR, v DECIMAL(12,2)", "", "a|12.50 / b|1234.00"),
        ("a;b\n1.234;0.5", "", "", "a DOUBLE, b DOUBLE: 1.234|0.5"),
        ("a,b\n1.234,7", "", "", "a DOUBLE, b BIGINT: 1.234|7"),
        ("a,b\n\"1,50\",2.5", "", "", "a DOUBLE, b DOUBLE: 1.5|2.5"),
        ("{\"v\":\"1.5\"}", "", "", "v VARCHAR: 1.5 !types=v=DOUBLE"),
        ("a;b\n1,5;2.5", "", "", "a DOUBLE, b DOUBLE: 1.5|2.5"),
        ("a;b;c\n1,5;2.5;1.200", "", "", "!decimal="),
        ("a;b;c\n -0,5 ;37,02;[1.5]", "a FLOAT, b VARCHAR, c DOUBLE[]", "", "-0.5|37,02|[1.5]"),
        ("a;b\n1,5;x", "a INTEGER, b VARCHAR", "", "!is not INTEGER"),
        ("a,b\n\"1,234.50\",(7.5)\n\"2,000\",8.5-", "", "", "a DOUBLE, b DOUBLE: 1234.5|-7.5 / 2000.0|-8.5"),
        ("a,b\n42.1-,1234-", "a DECIMAL(9,2), b INTEGER", "", "-42.10|-1234"),
        ("a,b\n\"1,234\",x", "", "", "!decimal="),
        ("a,b\n\"1,234\",$5", "a INTEGER, b DOUBLE", "", "1234|5.0 !loses its currency"),
        ("a;lat\n1,5;52.123", "", "", "!decimal=both"),
        ("id,list\n1,\"1,2\"", "", "", "!is text with a decimal point"),
        ("v\n1.239", "v DECIMAL(9,2)", "lossless=1", "!would lose a digit"),
        ("v\n1,5\n2,25", "", "", "v DOUBLE: 1.5 / 2.25"),
        (
            "a;b;c;d\n192.168.100.200;+4930123;123 456 789;1,5",
            "",
            "",
            "a VARCHAR, b VARCHAR, c VARCHAR, d DOUBLE: 192.168.100.200|+4930123|123 456 789|1.5",
        ),
    ]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
fn a_guessed_type_costs_no_digit() {
    let late = format!("zip,town\n{}01067,Dresden\n", "80331,München\n".repeat(400_000));
    let (rows, _) = load(late.as_bytes(), "", "").unwrap();
    assert!(rows.starts_with("zip VARCHAR") && rows.ends_with("01067|Dresden"));
    check(&[
        ("v\n12345678901234567.89\n1", "", "", "v DECIMAL(38,2): 12345678901234567.89 / 1.00"),
        ("v\n0.30000000000000004", "", "", "v DOUBLE: 0.30000000000000004"),
        ("zip\n01067", "zip BIGINT", "", "1067 !loses its leading zero"),
        ("zip\n01067", "zip BIGINT", "lossless=true", "!would lose a digit"),
        ("zip,v\n80331,1.5", "", "types=v=DECIMAL(4,2),zip=TEXT", "zip VARCHAR, v DECIMAL(4,2): 80331|1.50"),
        ("zip\n80331", "", "types=zap=TEXT", "!no file has"),
    ]);
}

#[test]
fn truth_values_and_missing_values_have_several_words() {
    check(&[
        ("ok\nt\nf\nYes\n0", "ok BOOLEAN", "", "true / false / true / false"),
        ("ok\nWAHR\nFALSCH", "", "", "ok BOOLEAN: true / false"),
        ("v,land\nNA,NA\n1.5,DE", "v DOUBLE, land VARCHAR", "", "NULL|NA / 1.5|DE !missing=NA"),
        ("v,land\nNA,NA\n1.5,DE", "", "", "v DOUBLE, land VARCHAR: NULL|NA / 1.5|DE !missing=NA"),
        ("v\tw\n\\N\t\\N\n1\tx", "", "", "v BIGINT, w VARCHAR: NULL|NULL / 1|x"),
        ("v,w\n-999,-999\n1,x", "", "null=-999", "v BIGINT, w VARCHAR: NULL|NULL / 1|x"),
        ("v\n1\n2\nabout 3", "", "", "v VARCHAR: 1 / 2 / about 3 !is text because of \"about 3\""),
        ("{\"v\":\"n/a\"}", "v DOUBLE", "", "NULL !missing=n/a"),
    ]);
}

#[test]
fn dates_are_read_in_the_order_that_the_file_shows() {
    check(&[
        (
            "at\n2026-01-31 11:00:00 +0100\n2026/01/31 10:00:00",
            "at TIMESTAMP",
            "",
            "2026-01-31T10:00:00 / 2026-01-31T10:00:00",
        ),
        ("day\n2026-01-31 00:00:00", "day DATE", "", "2026-01-31"),
        ("day\n2026-01-31 00:00:01", "day DATE", "", "!time of day"),
        ("day\n31.01.2026", "day DATE", "", "2026-01-31"),
        ("day\n01.02.26", "", "", "day DATE: 2026-02-01 !date_format=dmy"),
        ("day\n01/02/2026", "day DATE", "", "!`date_format=dmy` or `date_format=mdy`"),
        ("day\n01/02/2026", "", "", "!date_format="),
        ("day\n01/02/2026", "", "date_format=%m/%d/%Y", "day DATE: 2026-01-02"),
        ("a,b\n1/2/2026,1/31/2026 3:05 PM", "", "", "a DATE, b TIMESTAMP: 2026-01-02|2026-01-31T15:05:00"),
        ("day\n31/01/2026\n01/31/2026", "day DATE", "", "!same order"),
        ("day\n1-12-2026\n13-1-2026", "day DATE", "", "2026-12-01 / 2026-01-13"),
        ("day\n1-12-2026", "day DATE", "", "!`date_format=dmy` or `date_format=mdy`"),
        ("day\n10-Feb-18", "", "", "day DATE: 2018-02-10"),
        ("version\n1.2.10", "", "", "version VARCHAR: 1.2.10"),
        ("{\"day\":\"31/01/2026\"}", "", "", "day VARCHAR: 31/01/2026 !date_format="),
        ("{\"day\":\"31/01/2026\"}", "day DATE", "", "2026-01-31"),
        (
            "day,clock\n20260131,9h05",
            "",
            "date_format=%Y%m%d&time_format=%Hh%M",
            "day DATE, clock TIME: 2026-01-31|09:05:00",
        ),
        ("{\"ts\":1769853600500,\"n\":7}", "", "epoch=ms", "ts TIMESTAMP, n BIGINT: 2026-01-31T10:00:00.500|7"),
        ("day\n46053", "day DATE", "", "!epoch="),
        ("day\n46053", "day DATE", "epoch=excel", "2026-01-31"),
        (
            "at\n2026-01-31 11:00\n2026-01-31 11:00Z",
            "at TIMESTAMP",
            "time_zone=+01:00",
            "2026-01-31T10:00:00 / 2026-01-31T11:00:00",
        ),
    ]);
}

#[test]
fn nested_times_have_the_notation_of_the_file() {
    let (columns, zoned) = (
        "s STRUCT(t TIMESTAMP), l TIMESTAMP[]",
        r#"{"s": {"t": "2026-01-02T10:00:00"}, "l": ["2026-01-02T10:00:00Z"]}"#,
    );
    check(&[
        (zoned, columns, "time_zone=Europe/Berlin", "{t: 2026-01-02T09:00:00}|[2026-01-02T10:00:00]"),
        (r#"{"m": {"a": ["2026-01-02"]}}"#, "m MAP(VARCHAR,DATE[])", "date_format=%Y-%d-%m", "{a: [2026-02-01]}"),
    ]);
}
