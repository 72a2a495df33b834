use super::*;

fn parse_with(file: &str, args: &[&str]) -> Result<Cli, clap::Error> {
    let path = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(path.path(), file).unwrap();
    let config: OsString = path.path().into();
    let head = [OsString::from("raftduck"), OsString::from("--config"), config];
    parse_from(head.into_iter().chain(args.iter().map(OsString::from)).collect())
}

fn control(cli: Cli) -> ControlOptions {
    match cli.command {
        Command::Control(options) => *options,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_command_line_holds_together() {
    Cli::command().debug_assert();
}

#[test]
fn the_file_gives_what_is_required_and_lists() {
    let cli = parse_with("stores = [\"a:1\", \"b:2\"]\ninsecure = true\nlog_level = \"warn\"", &["control"]).unwrap();
    assert_eq!(cli.log.log_level, "warn");
    let options = control(cli);
    assert_eq!(options.stores, ["a:1", "b:2"]);
    assert!(options.insecure);
}

#[test]
fn a_flag_wins_over_the_file() {
    let file = "stores = \"a:1\"\nmemory = \"1GiB\"\nthreads = 3";
    let options = control(parse_with(file, &["control", "--memory", "2GiB"]).unwrap());
    assert_eq!(options.resources.memory, Some(ByteSize(2 << 30)));
    assert_eq!(options.resources.threads.map(u16::from), Some(3));
    assert_eq!(options.stores, ["a:1"]);
}

#[test]
fn a_flag_wins_over_what_cannot_stand_beside_it_in_the_file() {
    let file = "stores = \"a:1\"\ntoken = \"old\"\ncluster_token_file = \"old\"";
    let options = control(parse_with(file, &["control", "--token-file", "new", "--cluster-token", "new"]).unwrap());
    assert_eq!((options.token, options.token_file), (None, Some("new".into())));
    assert_eq!((options.secret.cluster_token, options.secret.cluster_token_file), (Some("new".into()), None));
    let options = control(parse_with(&format!("{file}\ntoken_file = \"old\""), &["control"]).unwrap());
    assert!(options.token.is_some() && options.token_file.is_some());
    let cli = parse_with("token_file = \"old\"", &["status", "--token", LOCAL_TOKEN]).unwrap();
    let Command::Status(status) = cli.command else { panic!("another command") };
    assert_eq!(status.server.token_file, None);
}

#[test]
fn a_value_in_the_file_is_checked_like_a_flag() {
    let error = parse_with("stores = \"a:1\"\nmemory = \"lots\"", &["control"]).unwrap_err().to_string();
    assert!(error.contains("512MiB"), "{error}");
    let error = parse_with("memory = {}", &["control"]).unwrap_err().to_string();
    assert!(error.contains("memory"), "{error}");
}

#[test]
fn a_store_is_named_by_host_and_port() {
    for good in ["worker-1:8081", "10.0.0.1:8081", "[::1]:8081", " a_b.svc:1 "] {
        assert_eq!(address(good).unwrap(), good.trim());
    }
    assert_eq!(without_empty(&["a:1", "", " "].map(|text| address(text).unwrap())), ["a:1"]);
    for bad in ["worker", "worker:", ":8081", "http://worker:8081", "worker:8081/", "::1", "[::1]", "a:99999"] {
        let join = format!("a:1,{bad}");
        let error = parse_with("", &["worker", "--data", "d", "--join", &join]).unwrap_err().to_string();
        assert!(error.contains("--join") && error.contains("host:port"), "{bad:?}: {error}");
    }
}

#[test]
fn the_server_is_named_before_or_after_what_is_done_with_keys() {
    let file = "url = \"http://h:1\"";
    for args in [["kv", "get", "a", "--url", "http://h:2"], ["kv", "--url", "http://h:2", "get", "a"]] {
        let Command::Kv { server, .. } = parse_with(file, &args).unwrap().command else { panic!("another command") };
        assert_eq!(server.url, "http://h:2");
    }
    let mut command = Cli::command();
    command.build();
    let set = command.find_subcommand("kv").and_then(|kv| kv.find_subcommand("set")).unwrap();
    let order = |flag: &str| set.get_arguments().find(|arg| arg.get_id() == flag).map(clap::Arg::get_display_order);
    assert!(order("revision") < order("url"));
}

#[test]
fn a_value_that_ends_may_have_a_condition() {
    for condition in ["--absent", "--revision=7"] {
        parse_with("", &["kv", "set", "lk/a", "me", "--ttl", "30s", condition]).unwrap();
    }
}

#[test]
fn a_statement_may_begin_with_a_comment_and_a_misspelt_flag_is_none() {
    let sql = "-- a = b, hourly\nDELETE FROM t WHERE true";
    for args in [&["sql", "--timing", sql][..], &["export", sql, "a.csv"], &["schedule", "a", "--every", "1h", sql]] {
        let found = format!("{:?}", parse_with("", args).unwrap());
        assert!(found.contains(&format!("{sql:?}")), "{found}");
    }
    let error = parse_with("", &["sql", "--fromat", "csv", "SELECT 1"]).unwrap_err().to_string();
    assert!(error.contains("--format"), "{error}");
}

#[test]
fn an_idempotency_key_fits_into_a_header() {
    let too_long = "x".repeat(256);
    for (key, fits) in [("load-7", true), ("load 7", true), ("", false), ("jährlich", false), (&*too_long, false)] {
        for args in [&["sql", "--key", key, "SELECT 1"][..], &["queue", "add", "emails", "--key", key]] {
            assert_eq!(parse_with("", args).is_ok(), fits, "{args:?}");
        }
    }
}

#[test]
fn one_file_is_there_for_all_commands() {
    let file = "stores = \"a:1\"\nthreads = 3\nurl = \"http://h:1\"\ntoken = \"secret\"";
    let cli = parse_with(file, &["kv", "get", "a"]).unwrap();
    let Command::Kv { server, .. } = cli.command else { panic!("another command") };
    assert_eq!((&*server.url, server.token.as_deref()), ("http://h:1", Some("secret")));
    let Command::Status(status) = parse_with("token_file = \"tokens\"", &["status"]).unwrap().command else {
        panic!("another command")
    };
    assert_eq!(status.server.token_file, Some("tokens".into()));
    // Container health checks run this with the environment of the process that they check.
    parse_with(file, &["health"]).unwrap();
    assert_eq!(control(parse_with(file, &["control"]).unwrap()).stores, ["a:1"]);
}
