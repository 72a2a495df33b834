use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

#[test]
fn a_table_is_found_in_whatever_surrounds_it() {
    for (file, said) in [
        ("id,name\n1,Berg\n2,Lee", ""),
        ("Sales report,\n,\nid,name\n1,Berg\n2,Lee", "`skip=2`): \"Sales report"),
        ("# Exported 31 Jan, 2026\nid,name\n1,Berg\n2,Lee", "Exported"),
        ("Sales, by region\nid;name\n1;Berg\n2;Lee", "skip=1"),
        ("Account;7\nFrom;2026-01-01\n\nid;name\n1;Berg\n2;Lee", "skip=3"),
        ("id,name\n1,Berg\n,\n2,Lee\n,\n,", "without any value are skipped: 3"),
        ("id,name,\n1,Berg,\n2,Lee,", "column 3"),
        ("id,name\n1,Berg,\n2,Lee,", ""),
        ("id,name,\n1,Berg\n2,Lee", ""),
        ("id,name\r1,Berg\r   \r2,Lee", ""),
        ("id, name\n1, \"Berg\"\n2, Lee", ""),
        ("'id'|'name'\n1|'Berg'\n2|'Lee'", "single quotes"),
        ("\u{feff}sep=^\r\nid^name\r\n1^Berg\r\n2^Lee\r\n", ""),
        ("id,name\n1,Berg\n# checked\n2,Lee", "comment=#"),
        ("id,name\n1,Berg\n2,Lee\n\nPrinted on Monday\n", "Printed"),
        ("```csv\nid,name\n1,Berg\n2,Lee\n```\n", "skip_footer=1"),
        ("{\"count\":2,\"data\":[{\"id\":1,\"name\":\"Berg\"},\n{\"id\":2,\"name\":\"Lee\"}]}", "json_path=data"),
        ("// exported\n[{\"id\":1,\"name\":\"Berg\"},{\"id\":2,\"name\":\"Lee\"}]", "comment"),
    ] {
        let rows = format!("1|Berg / 2|Lee !{said}");
        check(&[
            (file, "id INTEGER, name VARCHAR", "", &rows),
            (file, "", "", &format!("id BIGINT, name VARCHAR: {rows}")),
        ]);
    }
}

#[test]
fn separators_and_headers_are_told_from_the_rows() {
    let headless = "1,2026-01-01,2.5\n2,2026-01-02,3.5";
    check(&[
        ("Artikel;Preis, netto\nTee;2,50", "", "", "Artikel VARCHAR, Preis, netto DOUBLE: Tee|2.5"),
        ("1;2,5", "", "header=id,v", "id BIGINT, v DOUBLE: 1|2.5"),
        ("Sales report,,\n,,\nid,v,w\n1,9,2", "", "", "id BIGINT, v BIGINT, w BIGINT: 1|9|2 !Sales report"),
        ("id,tags\n1,a;b;c\n2,d;e;f", "", "", "id BIGINT, tags VARCHAR: 1|a;b;c / 2|d;e;f"),
        (
            headless,
            "",
            "",
            "column0 BIGINT, column1 DATE, column2 DOUBLE: 1|2026-01-01|2.5 / 2|2026-01-02|3.5 !header=",
        ),
        (headless, "a INT, b DATE, c DOUBLE", "", "!header=NAMES"),
        (headless, "a INT, b DATE, c DOUBLE", "header_rows=0", "1|2026-01-01|2.5 / 2|2026-01-02|3.5"),
        ("land,2025,2026\nDE,7,9", "", "", "land VARCHAR, 2025 BIGINT, 2026 BIGINT: DE|7|9"),
        ("A1,5\n17,6\n18,7", "", "", "!header_rows="),
        ("Anna,Bonn\nBob,Bonn", "", "", "Anna VARCHAR, Bonn VARCHAR: Bob|Bonn !if it is a row"),
        ("Report,\nname,city\nAnna,Bonn", "", "", "!`skip=0` or `skip=1`"),
        ("Sales\nid;sales\n1;2", "id INT, sales INT", "", "1|2 !skip=1"),
        ("No;7;\nFrom;1.1.2026;on\n\nk;v;w\nx;1;2", "", "", "k VARCHAR, v BIGINT, w BIGINT: x|1|2 !skip=3"),
        ("a   b   c\n1   22  3", "", "", "a BIGINT, b BIGINT, c BIGINT: 1|22|3"),
        (
            "NC,W,A,7,9,09S\nNC,W,A,8,3,10\nNC,W,A,5,1,11",
            "",
            "exclude=column1&exclude=column2&exclude=column3&exclude=column4",
            "column0 VARCHAR, column5 VARCHAR: NC|09S / NC|10 / NC|11 !it has no header",
        ),
        ("0,1\n7,9", "", "", "!header_rows="),
        (",a,b\nx,y,z", "", "", "column0 VARCHAR, a VARCHAR, b VARCHAR: x|y|z"),
        ("a,a\n1,2", "", "", "a BIGINT, a_1 BIGINT: 1|2 !repeats"),
        ("name,mass\n,kg\nx,7", "", "", "!header_rows=2"),
        ("name,mass\n,kg\nx,7", "", "header_rows=2", "name VARCHAR, mass BIGINT: x|7"),
        ("Order Id,Remark,n\n1,x,2", "order_id INT, m INT", "exclude=remark&rename=n=m", "1|2 !order_id"),
        ("<!DOCTYPE html>\n<html><body>Sign in", "", "", "!web page"),
    ]);
}

#[test]
fn no_row_is_lost_without_a_word() {
    let albums = "id\ttitle\n1\t\"Heroes\n2\tLow\n3\tSingle 12\"\n4\tLodger";
    check(&[
        (albums, "", "", "!quote in line 2"),
        (albums, "", "quote=none", "id BIGINT, title VARCHAR: 1|\"Heroes / 2|Low / 3|Single 12\" / 4|Lodger"),
        (
            "1\t\"Heroes\t7\n2\tLow\t5",
            "",
            "",
            "column0 BIGINT, column1 VARCHAR, column2 BIGINT: 1|\"Heroes|7 / 2|Low|5 !quote=none",
        ),
        ("id\ttitle\n1\t\"Heroes\" live\n2\tLow", "id INT, title TEXT", "", "1|\"Heroes\" live / 2|Low !quote=none"),
        ("id\ttitle\n1\t\"a\nb\"", "id INT, title TEXT", "", "1|a\nb"),
        ("id,title\n1,\"a \\\"b\\\", c\"", "id INT, title TEXT", "", "1|a \"b\", c !escape="),
        ("id,title\n1,\"C:\\\"", "id INT, title TEXT", "", "1|C:\\"),
        ("k,v\na,1\nb", "", "", "!ragged=true"),
        ("k,v\na,1\nb", "k TEXT, v INT", "ragged=true", "a|1 / b|NULL"),
        ("k,v\na,1,,7", "k TEXT, v INT", "ragged=true", "!more cells"),
        ("k,v\n#a,1\nb,2", "k TEXT, v INT", "", "#a|1 / b|2"),
        ("k,v\na,1\nb,2\nTotal,3", "k TEXT, v INT", "", "!skip_footer=1"),
        ("k,v\n1,1\n2,2\nTotal,3", "k INT, v INT", "", "1|1 / 2|2 !Total"),
        ("k,v\r\n1,2\r\n,\r\n", "k INT, v INT", "", "1|2 / NULL|NULL !skip_empty=true"),
        ("id,k\n1,a\n2,b\n\nk,n,m\nx,1,2\ny,2,3", "", "", "!another table"),
        ("k,v\nBP,1\nShell,2\nTotal,7", "k TEXT, v INT", "", "BP|1 / Shell|2 / Total|7 !if it is a total"),
        (
            "{\"id\":1,\"items\":[{\"n\":2}]}",
            "",
            "",
            "id BIGINT, items STRUCT(n BIGINT)[]: 1|[{n: 2}] !json_path=items",
        ),
        ("{\"a\":[{\"n\":1}],\"b\":{\"c\":[{\"n\":2}]}}", "", "", "!json_path=b.c"),
        ("{\"a\":[{\"n\":1}],\"b\":{\"c\":[{\"n\":2}]}}", "", "json_path=$.b.c[*]", "n BIGINT: 2"),
        ("{\"a\":[{\"n\":1}]", "", "json_path=a", "!cut off"),
    ]);
    let wrapped =
        format!("{{\"source\":\"x\",\"data\":[{}]}}", vec!["{\"n\":1,\"text\":\"some words\"}"; 60_000].join(","));
    assert_eq!(load(wrapped.as_bytes(), "", "").unwrap().0.split(" / ").count(), 60_000);
}

#[test]
fn csv_that_a_program_sends_keeps_its_standard_meaning() {
    for (file, rows) in [
        ("a,b\nx,1\n,\n,\n", "x|1 / NULL|NULL / NULL|NULL"),
        ("a,b\nx,1\ny,2\nTotal,3", "x|1 / y|2 / Total|3"),
        ("a;b\n1,5;1.234", "1.5|1.234"),
        ("a,b,c\n13/02/2026,\"1,234\",NA\n01/02/2026,5,7", "13/02/2026|1,234|NA / 01/02/2026|5|7"),
        ("a, b\n1, x", "1| x"),
        ("0,1\n7,9", "7|9"),
    ] {
        let body = || {
            Body::new(vec![DataFile::new(Input::Memory(file.into()), Content::Text)], Some(Format::Csv), options(""))
        };
        let first = body();
        let table = first.new_table().unwrap();
        for body in [first, body()] {
            assert_eq!(texts(&body.read(&table, MESSAGE_BYTES, &room()).unwrap().0).join(" / "), rows);
        }
    }
}

#[test]
fn encodings_are_told_from_the_bytes() {
    use encoding_rs::{GBK, SHIFT_JIS, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};
    for (encoding, text) in [
        (WINDOWS_1252, "Müller"),
        (WINDOWS_1252, "a £5"),
        (WINDOWS_1252, "Crème brûlée"),
        (WINDOWS_1250, "Příliš žluťoučký kůň"),
        (WINDOWS_1251, "Нижний Новгород"),
        (SHIFT_JIS, "東京の表示です"),
        (GBK, "北京市朝阳区"),
    ] {
        let (file, rows) = (format!("id;name\r\n1;{text}\r\n"), format!("id BIGINT, name VARCHAR: 1|{text}"));
        let little = format!("\u{feff}{file}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = file.encode_utf16().flat_map(u16::to_be_bytes).collect();
        check(&[encoding.encode(&file).0.into_owned(), little, big].map(|file| (file, "", "", &*rows)));
    }
    check(&[(b"name\nK\xc3\xb6ln\nK\xf6ln", "", "", "!row 2: the body is not UTF-8")]);
}

#[test]
fn a_beginning_that_is_cut_anywhere_shows_the_dialect() {
    let file = "Report\n\nid;name;v\n1;\"Kö;ln\";1,5\n2;\"Kö\nln\";22,5\n".as_bytes();
    for end in 33..file.len() {
        let head = DataFile::new(Input::Memory(file[..end].into()), Content::Text);
        let found = detect(&head, Request { is_partial: true, ..Request::new(&options(""), None) }).unwrap();
        assert_eq!(found.options, options("separator=;&skip=2&decimal=,&skip_empty=1"), "{end}");
        assert!(found.malformed.is_none() && found.header_lines == 3);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 3_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// `load` compares them.
    #[test]
    fn chunks_have_the_rows_of_the_whole_file(rows in "([a-b1,;\t\"\\\\#ö .]{0,4},[a-b1\" ö]{0,3}(\n|\r\n|\n\n)){1,4}") {
        let _ = load(format!("k,v\n{rows}").as_bytes(), "k TEXT, v TEXT", "");
    }
}

#[test]
fn joined_files_are_read_like_one() {
    for file in [
        "id,v\n1,9\nid,v\n2,10",
        "id,v\r\n1,9\r\n\u{feff}id,v\r\n2,10\r\n",
        "\u{feff}\"id\",\"v\"\n1,9\n\u{feff}\"id\",\"v\"\n2,10\n",
        "id,v\n1,9\n\"ID\",\"V\"\n2,10\n",
        "id,v\nid,v\nid,v\n1,9\n2,10\n",
        "id,v\n1,9\n2,10\nid,v",
        "id,v\n1,9\n\nid,v\n2,10\n",
        "id;v\n1;9\nid;v\n2;10\n",
        "id\tv\n1\t9\nid\tv\n2\t10\n",
        "Sales report\n\nid,v\n1,9\nid,v\n2,10\n",
    ] {
        let rows = "1|9 / 2|10 !lines that repeat the header are skipped";
        check(&[
            (file, "", "", &*format!("id BIGINT, v BIGINT: {rows}")),
            (file, "id INTEGER, v INTEGER", "", rows),
            (file, "id VARCHAR, v VARCHAR", "", rows),
        ]);
    }
    check(&[
        (",v\n0,9\n,v\n0,10", "", "", "column0 BIGINT, v BIGINT: 0|9 / 0|10 !are skipped: 1"),
        ("id,v\n,kg\n1,9\nid,v\n,kg\n2,10", "", "header_rows=2", "id BIGINT, v BIGINT: 1|9 / 2|10 !are skipped: 2"),
        ("id\n1\nid\n2", "", "", "id BIGINT: 1 / 2 !are skipped: 1"),
        ("id,v\n1,\"x\nid,v\ny\"", "", "", "id BIGINT, v VARCHAR: 1|x\nid,v\ny"),
        ("id,v\n1,9\nid,v", "", "skip_headers=false&header_rows=1", "id VARCHAR, v VARCHAR: 1|9 / id|v"),
        ("id,v\n1,9\nv,id\n10,2", "id INT, v INT", "", "!in another order"),
        ("word\nan\nword", "", "", "!`skip_headers=true` or `skip_headers=false`"),
        ("word\nan\nword", "", "skip_headers=true", "word VARCHAR: an"),
        ("word\nan\nword", "word VARCHAR", "skip_headers=false", "an / word"),
    ]);
}

#[test]
fn a_header_is_skipped_in_any_chunk() {
    let part = format!("id,v\n{}", format!("1,{}\n", "x".repeat(1_000)).repeat(1_500));
    let (rows, notes) = load(part.repeat(3).as_bytes(), "", "").unwrap();
    assert!(rows.starts_with("id BIGINT, v VARCHAR") && notes.contains("are skipped: 2"), "{notes}");
    assert_eq!(rows.matches("1|x").count(), 4_500);
}

#[test]
fn a_program_that_sends_one_text_column_keeps_its_rows() {
    let file = DataFile::new(Input::Memory("word\nan\nword\n".into()), Content::Text);
    let body = Body::new(vec![file], Some(Format::Csv), options(""));
    let (rows, notes) = body.read(&table(&[("word", "VARCHAR")]), MESSAGE_BYTES, &room()).unwrap();
    assert_eq!(texts(&rows), ["an", "word"]);
    assert!(notes.concat().contains("`skip_headers=true` skips them"), "{notes:?}");
}
