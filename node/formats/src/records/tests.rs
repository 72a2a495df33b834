use super::*;

const CSV: TextFormat = TextFormat::Csv(Syntax::standard(b','));

fn chunks(text: TextFormat, input: &str) -> Vec<Records> {
    let separator = syntax::separator(input.trim_start_matches('\u{feff}').as_bytes()).0;
    let text = if text == CSV { TextFormat::Csv(Syntax::standard(separator)) } else { text };
    let mut reader = ChunkReader::new(input.as_bytes(), text, ReadOptions::default());
    std::iter::from_fn(|| reader.next_chunk().unwrap()).collect()
}

#[test]
fn a_piece_ends_with_a_record_and_holds_about_four_mebibytes() {
    let record = format!("{},\"a\n\"\"b\"\"\"\n", "x".repeat(100));
    let input = format!("one,two\n{}", record.repeat(100_000));
    let chunks = chunks(CSV, &input);
    assert_eq!(chunks.len(), 3);
    let mut rows = 0;
    for chunk in &chunks {
        assert_eq!(chunk.header, "one,two\n");
        assert_eq!(chunk.line, 2 + 2 * rows);
        assert!(chunk.record_ranges().all(|place| chunk.data[place] == *record.as_bytes()));
        rows += chunk.record_ranges().count() as u64;
    }
    assert_eq!(rows, 100_000);
}

#[test]
fn the_last_record_needs_no_line_end_and_blank_lines_are_no_records() {
    let chunks = chunks(TextFormat::Ndjson, "{\"a\":1}\n\n{\"a\":2}");
    let [chunk] = &chunks[..] else { unreachable!("{chunks:?}") };
    let record_ranges: Vec<_> = chunk.record_ranges().collect();
    assert_eq!(record_ranges, [0..8, 9..16]);
    assert_eq!(chunk.slice(record_ranges[1].clone()).line, 3);
    let marked = self::chunks(TextFormat::Ndjson, "\u{feff}\n{\"a\":1}");
    assert!(marked[0].record_ranges().eq(std::iter::once(4..11)));
}

#[test]
fn a_file_without_a_header_gets_the_given_one() {
    let options = ReadOptions { header: Some("name;n".to_owned()), ..ReadOptions::default() };
    let mut reader =
        ChunkReader::new("\u{feff}a;1\nb;2\n".as_bytes(), TextFormat::Csv(Syntax::standard(b';')), options);
    let chunk = reader.next_chunk().unwrap().unwrap();
    assert_eq!((&chunk.header[..], &chunk.data[..], chunk.line), (&b"name;n\n"[..], &b"a;1\nb;2\n"[..], 1));
    assert_eq!(chunk.record_ranges().count(), 2);
}

#[test]
fn in_a_file_of_one_column_an_empty_line_is_a_row() {
    let chunks = chunks(CSV, "v\n1\n\n3\n");
    assert_eq!(chunks[0].record_ranges().count(), 3);
}

#[test]
fn lines_end_as_for_the_server_and_its_blank_ones_are_none() {
    let rows = |input| {
        let chunks = chunks(CSV, input);
        let texts = |chunk: &Records| {
            let text = |place: Range<usize>| String::from_utf8(chunk.data[place].to_vec()).unwrap();
            (chunk.header.clone(), chunk.line, chunk.record_ranges().map(text).collect::<Vec<_>>())
        };
        chunks.iter().map(texts).collect::<Vec<_>>()
    };
    let read = |header: &'static str, line, rows: &[&str]| {
        vec![(Bytes::from(header), line, rows.iter().map(ToString::to_string).collect::<Vec<_>>())]
    };
    assert_eq!(rows("a,b\r1,2\r3,4\r"), read("a,b\r", 2, &["1,2\r", "3,4\r"]));
    assert_eq!(rows("a,b\r\n1,2\r\n\r\n3,4"), read("a,b\r\n", 2, &["1,2\r\n", "3,4"]));
    assert_eq!(rows("\u{feff}\r\n\na,b\n1,2\n"), read("a,b\n", 4, &["1,2\n"]));
    assert_eq!(rows("a,b\n  \n3,4\n"), read("a,b\n", 2, &["3,4\n"]));
    assert_eq!(rows("a;b\n\"x\ny\";2\n3;4"), read("a;b\n", 2, &["\"x\ny\";2\n", "3;4"]));
    assert_eq!(rows("\u{feff}sep=|\r\na,b|c\r\n1|2"), read("\u{feff}sep=|\r\na,b|c\r\n", 3, &["1|2"]));
    assert_eq!(rows("sep=;\nv\n\n3\n"), read("sep=;\nv\n", 3, &["\n", "3\n"]));
    assert_eq!(rows("\n\n"), []);
}

#[test]
fn a_quote_within_a_cell_is_only_a_quote() {
    let chunks = chunks(CSV, "a,b\n5\" pipe,1\n6\" pipe,2\n");
    assert_eq!(chunks[0].record_ranges().count(), 2);
}

/// Spreadsheets write a byte order mark before the first name, which may contain commas and several lines.
#[test]
fn a_quoted_header_is_one_record_and_has_to_end() {
    for (header, line, rows) in [("\u{feff}\"a\nb\",c\n", 3, 1), ("\u{feff}\"a,b\"\n", 2, 2)] {
        let chunks = chunks(CSV, &format!("{header}\n1\n"));
        assert_eq!((&chunks[0].header[..], chunks[0].line), (header.as_bytes(), line));
        assert_eq!(chunks[0].record_ranges().count(), rows);
    }
    let mut reader = ChunkReader::new("\"a,b\n1,2\n".as_bytes(), CSV, ReadOptions::default());
    assert!(reader.next_chunk().unwrap_err().to_string().starts_with("line 1:"));
}

#[test]
fn a_quote_that_is_never_closed_is_an_error_with_its_line() {
    let input = format!("a\n1\n\"{}", "x\n".repeat(RECORD_BYTES));
    let mut reader = ChunkReader::new(input.as_bytes(), CSV, ReadOptions::default());
    // The rows before it may be sent.
    let first = reader.next_chunk().unwrap().unwrap();
    assert_eq!(first.data, "1\n");
    assert!(reader.next_chunk().unwrap_err().to_string().starts_with("line 3:"));
}
