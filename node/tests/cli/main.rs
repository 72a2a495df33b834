//! Tests of the program as a whole: errors are reported before anything is done.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader, PipeWriter, Read, Write, pipe};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use arrow::ipc::writer::FileWriter;
use parquet::arrow::ArrowWriter;
use raftduck_wire::http::LOCAL_TOKEN;
use rustix::process::{Pid, Signal, kill_process};

mod statements;

fn command(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftduck"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("RAFTDUCK_")) {
        command.env_remove(name);
    }
    command.args(args);
    command
}

fn raftduck(args: &[&str]) -> Output {
    command(args).output().unwrap()
}

fn error_of(args: &[&str]) -> String {
    let output = raftduck(args);
    assert!(!output.status.success(), "{args:?} succeeded");
    String::from_utf8(output.stderr).unwrap()
}

#[cfg(target_os = "linux")]
#[test]
fn a_duckdb_library_of_another_version_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let [source, library] = ["other.c", "other.so"].map(|name| folder.path().join(name));
    std::fs::write(&source, r#"const char *duckdb_library_version(void) { return "v9.9.9"; }"#).unwrap();
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status().unwrap().success());
    let output = command(&["query-process"]).env("LD_PRELOAD", library).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(error.contains("has loaded the library of DuckDB 9.9.9"), "{error}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn help_names_every_command_and_hides_the_internal_one() {
    let help = String::from_utf8(raftduck(&["--help"]).stdout).unwrap();
    for command in ["demo", "dev", "worker", "control", "bootstrap", "sql", "status", "recover", "bench"] {
        assert!(help.contains(&format!("  {command} ")), "{command} is missing in {help}");
    }
    assert!(!help.contains("query-process"), "{help}");
    assert_eq!(raftduck(&["help", "sql"]).stdout, raftduck(&["sql", "--help"]).stdout);
}

#[test]
fn a_busy_port_is_named_before_anything_is_started() {
    let busy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = busy.local_addr().unwrap().port();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let error = error_of(&["dev", "--data", data.to_str().unwrap(), "--base-port", &port.to_string()]);
    assert!(error.contains(&format!("port {port} is in use")) && error.contains("--base-port"), "{error}");
    assert!(!data.exists());
}

#[test]
fn a_chart_of_what_is_not_drawn_is_refused_before_anything_is_started() {
    let error = error_of(&["bench", "ingest", "--chart", "/no/such/folder/chart.svg"]);
    assert!(error.contains("leave out --chart"), "{error}");
}

#[test]
fn a_serving_role_without_a_token_refuses_to_start_and_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let worker = ["worker", "--listen", "127.0.0.1:1", "--data", data.to_str().unwrap()];
    for args in [&worker[..], &["control", "--listen", "127.0.0.1:1", "--stores", "127.0.0.1:2"]] {
        let error = error_of(args);
        assert!(error.contains("token-file") && error.contains("--insecure"), "{error}");
    }
    assert!(!data.exists());
}

#[test]
fn a_misspelt_setting_in_the_file_is_named_with_the_nearest_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "memroy = \"1GiB\"\n").unwrap();
    let error = error_of(&["control", "--stores", "127.0.0.1:2", "--config", file.path().to_str().unwrap()]);
    assert!(error.contains("memroy") && error.contains("\"memory\""), "{error}");
}

/// Runs `ingest` on a file that has `bytes` bytes and begins with `begin`, for a table with an invalid name. Returns
/// the error output.
fn ingest_errors(begin: &[u8], bytes: u64, temporary: &str) -> String {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(begin).unwrap();
    file.as_file().set_len(bytes).unwrap();
    let args = ["ingest", file.path().to_str().unwrap(), "--table", "..", "--url", "http://127.0.0.1:1"];
    let said = String::from_utf8(command(&args).env("TMPDIR", temporary).output().unwrap().stderr).unwrap();
    assert!(said.contains("cannot be used as a name"), "{said}");
    said
}

#[test]
fn a_load_that_is_too_long_to_be_repeated_says_so() {
    for (bytes, is_long) in [(4, false), (50_000_000_001, true)] {
        let said = ingest_errors(b"n\n1\n", bytes, "/tmp");
        assert_eq!(said.contains("do not retry it"), is_long, "{said}");
    }
}

#[test]
fn a_file_with_its_index_at_the_end_is_not_copied() {
    let rows = RecordBatch::try_from_iter([("n", Arc::new(Int64Array::from(vec![1])) as ArrayRef)]).unwrap();
    let mut arrow = FileWriter::try_new(Vec::new(), &rows.schema()).unwrap();
    let mut parquet = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
    arrow.write(&rows).unwrap();
    parquet.write(&rows).unwrap();
    for file in [arrow.into_inner().unwrap(), parquet.into_inner().unwrap()] {
        ingest_errors(&file, file.len() as u64, "/no/such/folder");
    }
}

/// Starts a server that answers every request with the request itself, and returns its port.
fn server() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let (mut socket, mut request) = (socket.unwrap(), [0; 4096]);
            let length = socket.read(&mut request).unwrap();
            assert_ne!(length, 0);
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n");
            socket.write_all(&[head.as_bytes(), &request[..length]].concat()).unwrap();
        }
    });
    port
}

fn closed_pipe() -> PipeWriter {
    pipe().unwrap().1
}

#[test]
fn a_closed_output_ends_a_command_quietly() {
    let url = format!("http://127.0.0.1:{}", server());
    for args in [["openapi"].as_slice(), &["completions", "bash"], &["queue", "cancel", "q", "1", "--url", &*url]] {
        let output = command(args).stdout(closed_pipe()).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), &*said), (Some(141), ""), "{args:?}");
    }
    // The error message is lost, but the exit code is not.
    assert_eq!(command(&["health", "--port", "1"]).stderr(closed_pipe()).status().unwrap().code(), Some(1));
}

/// An unused address for one test. The port after it is unused too. Both are below the ports of outgoing connections,
/// since each check whether the worker is up could otherwise take one.
fn free_address() -> SocketAddr {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let next = || 12_000 + (std::process::id() * 64 + GIVEN.fetch_add(2, Ordering::Relaxed)) % 20_000;
    let mut addresses = std::iter::repeat_with(|| SocketAddr::from((Ipv4Addr::LOCALHOST, next() as u16)));
    let is_free =
        |address: &SocketAddr| (0..2).all(|next| TcpListener::bind((address.ip(), address.port() + next)).is_ok());
    addresses.find(is_free).unwrap()
}

fn kill(mut worker: Child) {
    worker.kill().unwrap();
    worker.wait().unwrap();
}

#[test]
fn a_closed_log_does_not_stop_a_worker() {
    let folder = tempfile::tempdir().unwrap();
    let address = free_address();
    let (data, listen, port) = (folder.path().to_str().unwrap(), address.to_string(), address.port().to_string());
    let mut worker = command(&["worker", "--insecure", "--end-with-stdin", "--data", data, "--listen", &listen]);
    let mut worker = worker.stdin(Stdio::piped()).stderr(closed_pipe()).spawn().unwrap();
    while !raftduck(&["health", "/livez", "--port", &port]).status.success() {
        assert_eq!(worker.try_wait().unwrap(), None, "it ended");
    }
    kill(worker);
}

#[test]
fn a_second_signal_is_heard_while_the_process_waits_for_its_end() {
    let folder = tempfile::tempdir().unwrap();
    let address = free_address();
    let (listen, port) = (address.to_string(), address.port().to_string());
    let [data, secret, next] = ["data", "secret", "next"].map(|name| folder.path().join(name));
    std::fs::write(&secret, "secret").unwrap();
    let mut worker = command(&["worker", "--insecure", "--listen", &listen]);
    worker.arg("--data").arg(&data).arg("--cluster-token-file").arg(&secret);
    let mut worker = worker.stderr(Stdio::piped()).spawn().unwrap();
    while !raftduck(&["health", "/livez", "--port", &port]).status.success() {
        assert_eq!(worker.try_wait().unwrap(), None, "it ended");
    }
    // The worker reads this file again and again. This read blocks for as long as the pipe is open.
    assert!(Command::new("mkfifo").arg(&next).status().unwrap().success());
    std::fs::rename(&next, &secret).unwrap();
    let _open = OpenOptions::new().write(true).open(&secret).unwrap();
    let pid = Pid::from_child(&worker);
    kill_process(pid, Signal::TERM).unwrap();
    let mut log = BufReader::new(worker.stderr.take().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("worker ended")));
    kill_process(pid, Signal::TERM).unwrap();
    let (told, ended) = channel();
    std::thread::spawn(move || told.send(worker.wait()));
    assert_eq!(ended.recv_timeout(Duration::from_secs(30)).unwrap().unwrap().code(), Some(130));
}

/// On other systems, `SSL_CERT_FILE` has no effect.
#[cfg(target_os = "linux")]
#[test]
fn a_gateway_with_a_certificate_is_used_with_tls_and_probed_without() {
    let (address, pair) = (free_address(), "wire/src/certificate/first.pem");
    let (listen, port) = (address.to_string(), address.port().to_string());
    let mut control = command(&["control", "--end-with-stdin", "--listen", &listen, "--stores", "127.0.0.1:1"]);
    control.args(["--token", "one", "--cluster-token", "two", "--tls-cert", pair, "--tls-key", pair]);
    let mut control = control.stdin(Stdio::piped()).spawn().unwrap();
    while !raftduck(&["health", "/livez", "--port", &port]).status.success() {
        assert_eq!(control.try_wait().unwrap(), None, "it ended");
    }
    for (scheme, answer) in [("https", "the token is not known"), ("http", "this port requires TLS")] {
        let url = format!("{scheme}://localhost:{port}");
        let output = command(&["kv", "get", "key", "--url", &url]).env("SSL_CERT_FILE", pair).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains(answer), "{error}");
    }
    kill(control);
}

/// Starts a worker, and returns it with the lines of its log.
fn worker(data: &Path, listen: &str, more: &[&str]) -> (Child, impl Iterator<Item = String> + use<>) {
    let mut worker = command(&["worker", "--insecure", "--end-with-stdin", "--listen", listen]);
    worker.arg("--data").arg(data).args(more).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut worker = worker.spawn().unwrap();
    let log = BufReader::new(worker.stderr.take().unwrap()).lines().map(Result::unwrap);
    (worker, log)
}

#[test]
fn a_store_that_cannot_join_logs_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second] = [free_address(), free_address()].map(|address| address.to_string());
    let (other, mut log) = worker(&folder.path().join("first"), &first, &["--cluster-token", "one"]);
    assert!(log.any(|line| line.contains("worker starts")));
    let through = format!("{first},127.0.0.1:1");
    let flags = ["--cluster-token", "two", "--join", &*through];
    let (worker, mut log) = worker(&folder.path().join("second"), &second, &flags);
    for (address, reason) in [(&*first, "wrong cluster token"), ("127.0.0.1:1", "refused")] {
        assert!(log.any(|line| line.contains("WARN") && line.contains(address) && line.contains(reason)));
    }
    kill(other);
    kill(worker);
}

#[test]
fn a_second_bootstrap_reports_the_partitions_that_the_cluster_has() {
    let (folder, store) = (tempfile::tempdir().unwrap(), free_address().to_string());
    let (worker, _log) = worker(folder.path(), &store, &[]);
    let cluster = "00000000-0000-4000-8000-000000000001";
    for (partitions, warns) in [("2", false), ("2", false), ("3", true)] {
        let mut bootstrap = command(&["bootstrap", "--cluster-uuid", cluster, "--stores", &store]);
        let made = bootstrap.args(["--partitions", partitions, "--replication", "1"]).output().unwrap();
        let [output, errors] = [&made.stdout, &made.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(made.status.success() && output.ends_with(", 2 partitions\n"), "{output}{errors}");
        assert_eq!(errors.contains("already exists with --partitions 2"), warns, "{errors}");
    }
    kill(worker);
}

#[test]
fn joining_another_cluster_is_refused_with_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let clusters = ["00000000-0000-4000-8000-000000000001", "00000000-0000-4000-8000-000000000002"];
    let [first, second] = [free_address(), free_address()].map(|address| address.to_string());
    let [data, moved] = clusters.map(|cluster| folder.path().join(cluster));
    let (other, _other_log) = worker(&data, &first, &[]);
    let (before, _before_log) = worker(&moved, &second, &[]);
    for (cluster, store) in clusters.iter().zip([&first, &second]) {
        let one = ["--partitions", "1", "--replication", "1"];
        let made = command(&["bootstrap", "--cluster-uuid", cluster, "--stores", store]).args(one).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    kill(before);
    let (worker, mut log) = worker(&moved, &second, &["--join", &first]);
    assert!(log.any(|line| line.contains("another cluster") && clusters.iter().all(|cluster| line.contains(cluster))));
    kill(other);
    kill(worker);
}

#[test]
fn a_cluster_that_is_stopped_while_it_starts_ends_its_workers_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let (data, port) = (folder.path().to_str().unwrap(), free_address().port().to_string());
    let mut dev = command(&["dev", "--workers", "1", "--data", data, "--base-port", &port]).spawn().unwrap();
    let log = || std::fs::read_to_string(folder.path().join("worker-1.log")).unwrap_or_default();
    while !log().contains("worker starts") {
        assert_eq!(dev.try_wait().unwrap(), None, "it ended");
        std::thread::yield_now();
    }
    kill_process(Pid::from_child(&dev), Signal::TERM).unwrap();
    dev.wait().unwrap();
    assert!(log().contains("worker ended"), "{}", log());
}

#[test]
fn an_empty_port_in_the_environment_says_nothing() {
    let output = command(&["health", "/no-such-page"]).env("PORT", "").output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && said.contains("8080"), "{said}");
}

#[test]
fn the_environments_proxy_is_not_used_for_this_machine() {
    let port = server();
    let (number, url) = (port.to_string(), format!("http://127.0.0.1:{port}"));
    for args in [["health", "--port", &*number].as_slice(), &["kv", "get", "key", "--url", &*url]] {
        // Nothing listens on the proxy's address.
        let output = command(args).env("HTTP_PROXY", "http://127.0.0.1:1").env_remove("NO_PROXY").output().unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_token_in_a_flag_wins_over_both_variables_and_a_file_over_a_token() {
    let url = format!("http://127.0.0.1:{}", server());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "in-file read\n").unwrap();
    let path = file.path().to_str().unwrap();
    for (flag, value, sent) in
        [("--token-file", path, "in-file"), ("--token", LOCAL_TOKEN, LOCAL_TOKEN), ("--url", &*url, "in-file")]
    {
        let mut get = command(&["kv", "get", "key", flag, value]);
        get.env("RAFTDUCK_URL", &url).env("RAFTDUCK_TOKEN", "in-variable").env("RAFTDUCK_TOKEN_FILE", path);
        let request = String::from_utf8(get.output().unwrap().stdout).unwrap();
        assert!(request.contains(&format!("Bearer {sent}\r\n")), "{flag}: {request}");
    }
}

#[test]
fn a_flag_is_accepted_beside_the_variable_that_it_replaces() {
    for (verb, flag) in [("finalise", "--cluster-token-file"), ("control", "--token-file")] {
        let mut command = command(&[verb, flag, "/no/such/file"]);
        command.env("RAFTDUCK_STORES", "127.0.0.1:2").env("RAFTDUCK_TOKEN", "a").env("RAFTDUCK_CLUSTER_TOKEN", "b");
        let said = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert!(said.contains(&format!("cannot read {flag}")), "{said}");
    }
}

/// The generated part of a page. `cargo xtask docs` writes it.
fn generated(page: &str, part: &str) -> String {
    // Cargo runs tests in their package's folder.
    let page = std::fs::read_to_string(format!("../docs/{page}")).unwrap();
    let (_, after) = page.split_once(&format!("<!-- generated: {part} -->\n")).unwrap();
    after.split_once("<!-- end -->").unwrap().0.to_owned()
}

#[test]
fn the_tables_in_the_documentation_match_the_code() {
    for (page, part, command) in
        [("reference/metrics.md", "metrics", "metrics"), ("reference/errors.md", "error codes", "errors")]
    {
        let table = String::from_utf8(raftduck(&[command]).stdout).unwrap();
        assert_eq!(generated(page, part), table, "run `cargo xtask docs`");
    }
}

#[test]
fn recovery_of_a_folder_without_a_store_is_refused_and_makes_none() {
    let folder = tempfile::tempdir().unwrap();
    let error = error_of(&["recover", "--data", folder.path().to_str().unwrap()]);
    assert!(error.contains("holds no store"), "{error}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn health_takes_an_address_and_a_port_wins_over_the_variable() {
    let asked = |args: &[&str]| {
        let output = command(args).env("RAFTDUCK_URL", "http://127.0.0.1:1/").env_remove("PORT").output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        (1..=3).filter(|port| error.contains(&format!("127.0.0.1:{port}"))).collect::<Vec<_>>()
    };
    assert_eq!(asked(&["health"]), [1]);
    assert_eq!(asked(&["health", "--address", "http://127.0.0.1:2"]), [2]);
    assert_eq!(asked(&["health", "--port", "3"]), [3]);
    assert_eq!(asked(&["status", "--address", "http://127.0.0.1:2"]), [2]);
}

/// `cargo install` keeps only the program.
#[test]
fn the_program_starts_outside_the_target_directory() {
    let folder = tempfile::tempdir().unwrap();
    // A file that this process wrote could still be open in another test's child, and would then not run.
    assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_raftduck")).arg(folder.path()).status().unwrap().success());
    let output = Command::new(folder.path().join("raftduck")).arg("--version").env_clear().output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
