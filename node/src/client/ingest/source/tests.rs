use std::io::Write;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::{
    ArrayRef, BinaryArray, DictionaryArray, DurationSecondArray, Float64Array, Int8Array, Int64Array, LargeStringArray,
    RecordBatch, TimestampMillisecondArray,
};
use arrow::datatypes::{DataType, Field, Schema};
use arrow::ipc::writer::{FileWriter, StreamWriter};
use bytes::Bytes;
use parquet::arrow::ArrowWriter;
use raftduck_wire::http::{Problem, media};

use super::super::plan::Planner;
use super::*;

fn open(path: &std::path::Path, on_read: impl Fn(u64) + 'static) -> anyhow::Result<Source> {
    Planner::default().plan(&[path.to_owned()])?.parts[0].source(on_read)
}

fn batch(rows: std::ops::Range<i64>) -> RecordBatch {
    let schema = Schema::new(vec![Field::new("n", DataType::Int64, true)]);
    RecordBatch::try_new(Arc::new(schema), vec![Arc::new(Int64Array::from_iter_values(rows))]).unwrap()
}

/// Opens a file with this content.
fn source(content: &[u8]) -> anyhow::Result<Source> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(content).unwrap();
    open(file.path(), |_| ())
}

fn stream(batches: &[RecordBatch]) -> Vec<u8> {
    let mut stream = StreamWriter::try_new(Vec::new(), &batch(0..1).schema()).unwrap();
    batches.iter().for_each(|batch| stream.write(batch).unwrap());
    stream.into_inner().unwrap()
}

/// The request bodies for a file's rows, without the first one.
fn later_bodies(content: &[u8]) -> Vec<Bytes> {
    let mut source = source(content).unwrap();
    let chunks = std::iter::from_fn(|| source.next().unwrap());
    chunks.skip(1).map(|chunk| chunk.body().unwrap().body).collect()
}

/// Writes the bytes to a file, reads it, and returns the number of rows in each chunk.
fn read(bytes: &[u8]) -> Vec<u64> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    let seen = Arc::new(AtomicU64::new(0));
    let count = seen.clone();
    let mut plan = Planner::default().plan(&[file.path().to_owned()]).unwrap();
    let mut source = plan.parts[0].source(move |bytes| _ = count.fetch_add(bytes, Ordering::Relaxed)).unwrap();
    let chunks = std::iter::from_fn(|| source.next().unwrap());
    let rows = chunks.map(|chunk| chunk.count()).collect();
    assert_eq!(seen.load(Ordering::Relaxed), plan.parts[0].file.input.size());
    rows
}

#[test]
fn formats_and_compressions_are_told_from_the_content() {
    let batches = [batch(0..30), batch(30..100)];
    let mut file = FileWriter::try_new(Vec::new(), &batches[0].schema()).unwrap();
    let mut parquet = ArrowWriter::try_new(Vec::new(), batches[0].schema(), None).unwrap();
    for batch in &batches {
        file.write(batch).unwrap();
        parquet.write(batch).unwrap();
    }
    let csv = format!("n\n{}", (0..100).map(|n| format!("{n}\n")).collect::<String>()).into_bytes();
    let ndjson = (0..100).map(|n| format!("{{\"n\":{n}}}\n")).collect::<String>().into_bytes();
    let array =
        format!("[{}]", (0..100).map(|n| format!("{{\"n\":{n}}}")).collect::<Vec<_>>().join(",\n")).into_bytes();
    let binary = [stream(&batches), file.into_inner().unwrap(), parquet.into_inner().unwrap()];
    for plain in binary.into_iter().chain([csv, ndjson, array]) {
        assert_eq!(read(&plain), [100]);
        assert_eq!(read(&zstd::encode_all(&plain[..], 1).unwrap()), [100]);
        // Two gzip members, as from `cat a.gz b.gz`.
        let (one, two) = plain.split_at(plain.len() / 2);
        let member = |bytes: &[u8]| {
            let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            gzip.write_all(bytes).unwrap();
            gzip.finish().unwrap()
        };
        assert_eq!(read(&[member(one), member(two)].concat()), [100]);
    }
}

#[test]
fn files_that_cannot_be_read_are_refused_with_advice() {
    for (bytes, said) in [
        (&b"BZh91AY&SY\x0d\xfe"[..], "bunzip2"),
        (&b"\xfd7zXZ\0\0\x04"[..], "unxz"),
        (&b"PK\x03\x04\x14\0"[..], "archive"),
    ] {
        let read = source(bytes).and_then(|mut source| source.next());
        let error = read.map(|chunk| chunk.is_some()).unwrap_err();
        assert!(format!("{error:#}").contains(said), "{error:#}");
    }
}

/// Some programs write the byte order mark separately, and a reader that waits only for the first write gets nothing
/// else.
#[test]
fn a_format_is_told_however_a_pipe_brings_it() {
    let (input, mut output) = io::pipe().unwrap();
    output.write_all("\u{feff}".as_bytes()).unwrap();
    let unread = input.try_clone().unwrap();
    std::thread::spawn(move || {
        while rustix::io::ioctl_fionread(&unread).unwrap() > 0 {
            std::thread::yield_now();
        }
        output.write_all(b"{\"n\":1}\n").unwrap();
    });
    let mut source = open(format!("/dev/fd/{}", input.as_raw_fd()).as_ref(), |_| ()).unwrap();
    let chunk = source.next().unwrap().unwrap();
    assert_eq!(chunk.body().unwrap().content_type, media::NDJSON);
}

#[test]
fn a_row_of_an_array_is_named_by_its_number() {
    let chunk = source(b"[\n  {\n    \"n\": 1\n  },\n  {\n    \"n\": 2\n  }\n]\n").unwrap().next().unwrap().unwrap();
    let problem = Problem { row: Some(2), ..Problem::default() };
    assert_eq!(chunk.without(&problem).unwrap().0.place(), "row 2");
}

/// Objects as `jq` writes them, and results of `raftduck sql --format json`, with and without `jq`.
#[test]
fn json_over_several_lines_has_its_objects_as_rows_and_an_answer_is_sent_whole() {
    let answer = r#"{"columns":[{"name":"n","type":"BIGINT"}],"rows":[[1],[2]],"row_count":2}"#;
    let pretty = answer.replace(',', ",\n ");
    let columns: Vec<String> = (0..500).map(|place| format!(r#"{{"name":"c{place}","type":"BIGINT"}}"#)).collect();
    let wide = format!(r#"{{"columns":[{}],"rows":[],"row_count":0}}"#, columns.join(","));
    let cases = [
        ("{\n  \"n\": 1\n}\n{\n  \"n\": 2\n}\n", media::NDJSON, 2),
        ("{\"n\":\"}{\"}{\"n\":2}", media::NDJSON, 2),
        ("{\"columns\":[1],\"n\":1}\n{\"columns\":[],\"n\":2}\n", media::NDJSON, 2),
        (answer, media::JSON, 1),
        (pretty.as_str(), media::JSON, 1),
        (wide.as_str(), media::JSON, 1),
    ];
    for (text, content_type, count) in cases {
        let chunk = source(text.as_bytes()).unwrap().next().unwrap().unwrap();
        assert_eq!((chunk.body().unwrap().content_type, chunk.count()), (content_type, count), "{text}");
    }
}

/// A load stops at a bad row when some of the chunks behind it are already written.
#[test]
fn rows_behind_one_that_is_mended_or_taken_out_are_known_again() {
    let rest: String = (0..300_000).map(|row| format!("{row},{}\n", "x".repeat(40))).collect();
    let behind = |first: &str| later_bodies(format!("n,text\n{first}{rest}").as_bytes());
    let before = behind("bad,\n");
    assert!(before.len() > 2);
    assert!(before == behind("7,mended\n") && before == behind(""));
}

/// The same for a binary file.
#[test]
fn rows_behind_one_that_is_taken_out_of_batches_are_known_again() {
    let before = later_bodies(&stream(&[batch(0..200_000)]));
    assert!(before.len() > 2 && before == later_bodies(&stream(&[batch(1..200_000)])));
}

#[test]
fn refused_rows_are_written_as_loading_reads_them() {
    let words = DictionaryArray::new(Int8Array::from(vec![0]), Arc::new(LargeStringArray::from(vec!["a"])));
    let columns: Vec<(&str, ArrayRef)> = vec![
        ("blob", Arc::new(BinaryArray::from_vec(vec![b"foo".as_slice()]))),
        ("double", Arc::new(Float64Array::from(vec![f64::NAN]))),
        ("word", Arc::new(words)),
        ("took", Arc::new(DurationSecondArray::from(vec![60]))),
        // Too large for a TIMESTAMP, which may be why the row was refused.
        ("at", Arc::new(TimestampMillisecondArray::from(vec![9_999_999_999_999_000]))),
    ];
    let chunk = Chunk::Batch { batch: RecordBatch::try_from_iter(columns).unwrap(), first: 0 };
    let text = String::from_utf8(chunk.to_text().unwrap()).unwrap();
    let (values, at) = text.split_once(",\"at\":").unwrap();
    assert_eq!(values, "{\"blob\":\"Zm9v\",\"double\":\"NaN\",\"word\":\"a\",\"took\":\"00:01:00.000000\"");
    assert_eq!(at, "\"318857-05-20T17:46:39.000000Z\"}\n");
}

#[test]
fn what_follows_a_stream_is_not_lost_without_a_word() {
    let error = source(&stream(&[batch(0..3)]).repeat(2)).unwrap().next().unwrap_err();
    assert!(format!("{error:#}").contains("more follows"), "{error:#}");
}

#[test]
fn rows_are_gathered_however_the_batches_are_cut() {
    let tiny: Vec<_> = (0..1200).map(|part| batch(part * 100..(part + 1) * 100)).collect();
    let chunks = read(&stream(&tiny));
    assert_eq!(chunks, read(&stream(&[batch(0..120_000)])));
    assert!(chunks.len() < 6 && chunks.iter().all(|rows| *rows <= 50_000), "{chunks:?}");
    assert_eq!(chunks.iter().sum::<u64>(), 120_000);
}
