//! Tests the option `ignore_unknown`.

use arrow::array::{Int32Array, ListArray, StringArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::Field;
use arrow::ipc::writer::StreamWriter;

use super::*;

const ON: &str = "ignore_unknown=true";

/// Reads a body whose format a client has stated.
fn stated(format: Format, body: &[u8], kind: &str, query: &str) -> Result<Vec<String>, IngestError> {
    let mut storage = Storage::in_memory(16 << 20, room());
    let files = unpack(Input::Memory(body.to_vec().into()), &options(query), &mut storage)?;
    let body = Body::new(files, Some(format), options(query));
    body.read(&table(&[("a", kind)]), MESSAGE_BYTES, &room()).map(|(rows, _)| texts(&rows))
}

fn number() -> ArrayRef {
    Arc::new(Int32Array::from(vec![1]))
}

fn stream(rows: &RecordBatch) -> Vec<u8> {
    let mut writer = StreamWriter::try_new(Vec::new(), &rows.schema()).unwrap();
    writer.write(rows).unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn texts_lose_the_columns_that_the_table_lacks() {
    check(&[
        ("x,a,y\nu,1,v", "a INT, b INT", ON, "1|NULL"),
        ("x,a,y\nu,1,v", "a INT, b INT", "ignore_unknown=false", "!has no column"),
        ("Order Id,x,n\n1,u,2", "order_id INT, m INT", "ignore_unknown=true&rename=n=m", "1|2"),
        ("x,y\n1,2", "a INT, b INT", ON, "!none of the file's columns"),
        ("{\"a\":1,\"x\":[2]}\n{\"y\":3}", "a INT", ON, "1 / NULL"),
        ("[{\"x\":2,\"A\":1}]", "a INT", ON, "1"),
        ("[{\"x\":2,\"a\":\"u\"}]", "a INT", ON, "!is not INTEGER"),
    ]);
}

#[test]
fn structs_lose_the_fields_that_they_lack() {
    for (kind, wide, narrow) in [
        ("STRUCT(n INT)", r#"{"x":2,"N":1}"#, r#"{"n":1}"#),
        ("STRUCT(n INT)[]", r#"[{"n":1,"x":2},null]"#, r#"[{"n":1},null]"#),
        ("STRUCT(n INT)[1]", r#"[{"n":1,"x":2}]"#, r#"[{"n":1}]"#),
        ("MAP(VARCHAR, STRUCT(n INT))", r#"{"k":{"n":1,"x":2}}"#, r#"{"k":{"n":1}}"#),
        ("STRUCT(j JSON)", r#"{"j":{"x":2},"x":2}"#, r#"{"j":{"x":2}}"#),
    ] {
        let read =
            |value: &str, query: &str| stated(Format::Ndjson, format!("{{\"a\":{value}}}").as_bytes(), kind, query);
        assert_eq!(read(wide, ON).unwrap(), read(narrow, "").unwrap(), "{kind}");
        assert!(read(wide, "").unwrap_err().to_string().contains(ON), "{kind}");
    }
}

#[test]
fn an_object_around_the_rows_is_no_row() {
    assert_eq!(stated(Format::Json, br#"{"data":[{"a":1,"x":2},{"a":3}]}"#, "INT", ON).unwrap(), ["1", "3"]);
    assert_eq!(stated(Format::Json, br#"{"a":1,"data":[{"x":2}]}"#, "INT", ON).unwrap(), ["1"]);
    check(&[(r#"{"status":1,"data":[{"x":2}]}"#, "status INT", ON, "!`json_path=data` or `json_path=.`")]);
}

#[test]
fn an_answer_needs_one_of_the_columns() {
    let answer = br#"{"columns":[{"name":"x","type":"INTEGER"}],"rows":[[1]],"row_count":1}"#;
    let error = stated(Format::Json, answer, "INT", ON).unwrap_err().to_string();
    assert!(error.contains("none of the file's columns"), "{error}");
}

#[test]
fn arrow_loses_columns_and_fields() {
    let item: ArrayRef = Arc::new(StructArray::try_from(vec![("x", number()), ("n", number())]).unwrap());
    let field = Arc::new(Field::new_list_field(item.data_type().clone(), true));
    let list: ArrayRef = Arc::new(ListArray::new(field, OffsetBuffer::from_lengths([1]), item.clone(), None));
    let text: ArrayRef = Arc::new(StringArray::from(vec![r#"{"x":1,"n":1}"#]));
    for (array, kind, expected) in [
        (number(), "INT", "1"),
        (item, "STRUCT(n INT)", "{n: 1}"),
        (list, "STRUCT(n INT)[]", "[{n: 1}]"),
        (text, "STRUCT(n INT)", "{n: 1}"),
    ] {
        let rows = RecordBatch::try_from_iter([("x", number()), ("a", array)]).unwrap();
        let table = table(&[("a", kind)]);
        let read = |bytes: Vec<u8>, query: &str| {
            read_within(Format::Arrow, &Bytes::from(bytes), &options(query), &table, MESSAGE_BYTES, &room())
        };
        assert_eq!(texts(&read(stream(&rows), ON).unwrap()), [expected]);
        assert_eq!(read(stream(&rows.slice(0, 0)), ON).unwrap().num_rows(), 0);
        assert_eq!(read(stream(&rows), "exclude=x").is_ok(), kind == "INT");
        let error = read(stream(&rows.project(&[0]).unwrap()), ON).unwrap_err().to_string();
        assert!(error.contains("none of the file's columns"), "{error}");
    }
}
