use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, pipe};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use flate2::read::GzDecoder;
use raftduck_formats::{Records, Syntax, TextFormat};
use raftduck_wire::client::ClientConfig;

use super::chunk::Chunk;
use super::*;
use crate::cli::ServerOptions;

/// The keys of all chunks of the files, with or without `--load`.
fn keys(files: &[PathBuf], load: Option<&str>) -> Vec<String> {
    let (sender, mut chunks) = mpsc::channel(9);
    let plan = Planner::default().plan(&expand(files).unwrap()).unwrap();
    read_files(plan.parts, load, &ProgressBar::hidden(), &sender).unwrap();
    std::iter::from_fn(|| chunks.try_recv().ok()).map(|upload| upload.unwrap().key).collect()
}

#[test]
fn files_that_differ_only_in_their_folder_are_all_loaded_and_each_once() {
    let folder = tempfile::tempdir().unwrap();
    let files = ["a", "b"].map(|below| folder.path().join(below).join("rows.csv"));
    for file in &files {
        std::fs::create_dir(file.parent().unwrap()).unwrap();
        std::fs::write(file, "n\n1\n").unwrap();
    }
    let known = keys(&files, Some("load"));
    assert!(known.len() == 2 && known[0] != known[1], "{known:?}");
    // The same load again, with a file that is named twice.
    assert_eq!(keys(&[folder.path().join("*/rows.csv"), files[0].clone()], Some("load")), known);
}

#[test]
fn a_file_is_known_beside_whichever_others_it_is_loaded() {
    let folder = tempfile::tempdir().unwrap();
    let files = ["a.csv", "b.csv"].map(|name| folder.path().join(name));
    files.iter().for_each(|file| std::fs::write(file, "n\n1\n").unwrap());
    let alone = keys(&files[..1], Some("load"));
    let both = keys(&files, Some("load"));
    assert!(alone == both[..1] && both[0] != both[1], "{alone:?} {both:?}");
}

#[test]
fn files_whose_names_are_no_text_are_different_loads() {
    let folder = tempfile::tempdir().unwrap();
    let files = [b"M\xfcller.csv", b"M\xf6ller.csv"].map(|name| folder.path().join(OsStr::from_bytes(name)));
    for file in &files {
        std::fs::write(file, "n\n1\n").unwrap();
    }
    let known = files.map(|file| keys(&[file], None));
    assert!(known[0].len() == 1 && known[0] != known[1], "{known:?}");
}

#[test]
fn what_a_pipe_brings_is_new_each_time() {
    let (input, output) = pipe().unwrap();
    drop(output);
    // Like a shell's `<(…)`, whose name is the same each time.
    let name = PathBuf::from("/dev/fd").join(input.as_raw_fd().to_string());
    let piped = || {
        File::options().write(true).open(&name).unwrap().write_all(b"n\n1\n").unwrap();
        keys(std::slice::from_ref(&name), None)
    };
    let (first, second) = (piped(), piped());
    assert!(first.len() == 1 && first != second, "{first:?} {second:?}");
}

#[test]
fn a_pipe_is_known_by_its_load_whatever_its_number_is() {
    let pipes = [(); 2].map(|()| {
        let (input, mut output) = pipe().unwrap();
        output.write_all(b"n\n1\n").unwrap();
        input
    });
    let known = pipes.each_ref().map(|input| {
        let name = PathBuf::from("/dev/fd").join(input.as_raw_fd().to_string());
        keys(&[name], Some("load"))
    });
    assert!(known[0].len() == 1 && known[0] == known[1], "{known:?}");
}

#[test]
fn what_failed_is_said_while_more_input_may_come() {
    let (input, mut output) = pipe().unwrap();
    let options = IngestOptions {
        evolve: false,
        atomic: false,
        replace: false,
        on_conflict: Default::default(),
        files: vec![format!("/proc/self/fd/{}", input.as_raw_fd()).into()],
        table: Some("t".to_owned()),
        create: true,
        // This is refused before any rows are sent.
        partition_key: Some("other".to_owned()),
        dry_run: false,
        max_unpacked: None,
        read: Box::default(),
        skip_bad: None,
        load: None,
        clients: 1,
        server: ServerOptions { url: String::new(), token: None, token_file: None },
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let (told, ended) = channel();
    thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let client = Client::new(&server, ClientConfig::default()).unwrap();
        let outcome = runtime.block_on(run(options, client));
        // Like the program's runtime at its end.
        drop(runtime);
        told.send(outcome).unwrap();
    });
    answer(&listener, "200 OK");
    // One chunk, and the beginning of another.
    output.write_all(format!("n\n{}", format!("{}\n", "x".repeat(1_023)).repeat(5 << 10)).as_bytes()).unwrap();
    let outcome = ended.recv_timeout(Duration::from_secs(30)).unwrap();
    assert!(format!("{:#}", outcome.unwrap_err()).contains("which no row has"));
}

fn loader(server: &str, loaded: u64, created: bool) -> Loader {
    let mut tally = Tally::default();
    tally.written = loaded;
    Loader {
        transaction: OnceLock::new(),
        evolves: false,
        on_conflict: Default::default(),
        client: Client::new(server, ClientConfig::default()).unwrap(),
        table: "t".to_owned(),
        bad: None,
        notes: Arc::default(),
        id: Uuid::nil(),
        tally: Mutex::new(tally),
        is_new: created,
        created: AtomicBool::new(created),
        is_slow: AtomicBool::new(false),
        repetition: Repetition::of(&[], None).1,
        bar: ProgressBar::hidden(),
    }
}

/// Accepts one request and answers it. Returns the lines of its head, and its body.
fn answer(listener: &TcpListener, status: &str) -> (Vec<String>, Vec<u8>) {
    let (mut socket, _) = listener.accept().unwrap();
    let mut input = BufReader::new(socket.try_clone().unwrap());
    let lines = input.by_ref().lines().map(Result::unwrap);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
    let mut body = vec![0; length.parse().unwrap()];
    input.read_exact(&mut body).unwrap();
    // This text is valid as a problem, as a list of tables and as the answer to written rows.
    let text =
        r#"{"status":408,"code":"request_timeout","tables":[],"table":"t","rows":1,"duplicate":false,"elapsed_ms":1}"#;
    let length = text.len();
    write!(socket, "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{text}").unwrap();
    (head, body)
}

#[tokio::test]
async fn rows_that_come_too_late_are_sent_again_compressed() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let loader = loader(&format!("http://{}", listener.local_addr().unwrap()), 0, false);
    let server = thread::spawn(move || ["408 Request Timeout", "200 OK"].map(|status| answer(&listener, status)));
    let rows = Records {
        text: TextFormat::Csv(Syntax::standard(b',')),
        has_one_column: true,
        skips_headers: false,
        header: "n\n".into(),
        data: "1\n".into(),
        line: 2,
    };
    let upload = Upload { file: Arc::default(), key: "key".to_owned(), chunk: Chunk::Text(rows) };
    loader.send(upload).await.unwrap();
    let [(_, first), (head, second)] = server.join().unwrap();
    assert!(head.iter().any(|line| line == "content-encoding: gzip"), "{head:?}");
    let mut text = Vec::new();
    GzDecoder::new(&second[..]).read_to_end(&mut text).unwrap();
    assert_eq!((&first[..], &text[..]), (&b"n\n1\n"[..], &b"n\n1\n"[..]));
}

#[test]
fn a_value_may_be_right_where_the_load_has_guessed_its_type() {
    let advice = |created, code: &str| {
        let loader = loader("http://127.0.0.1:1", 330_000, created);
        loader.advice(&Problem { code: code.to_owned(), column: Some("a b".to_owned()), ..Problem::default() })
    };
    let said = advice(true, BAD_VALUE);
    assert!(said.contains("types=a b=VARCHAR"), "{said}");
    assert_eq!((advice(false, BAD_VALUE), advice(true, "no_such_column")), (String::new(), String::new()));
}

#[test]
fn an_interrupted_load_says_how_to_repeat_it() {
    let folder = tempfile::tempdir().unwrap();
    let (file, pipe) = (folder.path().join("a.csv"), PathBuf::from("-"));
    std::fs::write(&file, "n\n1\n").unwrap();
    for (files, load, is_safe) in [
        (vec![file.clone()], None, true),
        (vec![pipe.clone()], Some("mine"), true),
        (vec![pipe.clone()], None, false),
        (vec![pipe, file], None, false),
    ] {
        let (name, repetition) = Repetition::of(&files, load.map(str::to_owned));
        let told = name.filter(|_| load.is_none()).map(|name| format!("`--load {name}`"));
        assert_eq!((repetition.is_safe, told.is_some()), (is_safe, !is_safe && files.len() == 1));
        let interrupted = Loader { repetition, ..loader("http://127.0.0.1:1", 5, false) };
        let said = interrupted.interrupted(anyhow!("no")).to_string();
        assert!(said.contains("5 rows are written") && said.contains(&told.unwrap_or_default()), "{said}");
    }
    assert_eq!(loader("http://127.0.0.1:1", 0, false).interrupted(anyhow!("no")).to_string(), "no");
}
