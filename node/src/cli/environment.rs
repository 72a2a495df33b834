//! Accepts the settings and commands of the services that Raftduck replaces.
//!
//! `raftduck` without a command runs the role in `NODE_ROLE`, or a worker if there is a `RAFT_NODE_ID`. Flags and
//! `RAFTDUCK_` variables override the old settings.

use std::ffi::OsString;

/// The default port of each role.
const CONTROL_PORT: &str = "8080";
const WORKER_PORT: &str = "8081";

/// The commands of the old key-value store's client, which are now below `kv`.
const KEY_COMMANDS: [&str; 4] = ["set", "get", "delete", "benchmark"];

/// The command line for the role that the environment names, with the old settings as flags. If `args` name a command,
/// or if there is no such role, they are returned as they are, except that `kv` is added before the old key commands.
pub(crate) fn arguments(mut args: Vec<OsString>, var: impl Fn(&str) -> Option<String>) -> Vec<OsString> {
    if args.get(1).is_some_and(|verb| KEY_COMMANDS.iter().any(|old| verb == old)) {
        args.insert(1, "kv".into());
    }
    let set = |name: &str| var(name).filter(|value| !value.is_empty());
    let role = set("NODE_ROLE").or_else(|| set("RAFT_NODE_ID").map(|_| "worker".to_owned()));
    let Some(role) = role.filter(|_| args.len() == 1) else { return args };
    let worker = !matches!(role.to_ascii_lowercase().as_str(), "control" | "controller" | "master" | "gateway");
    let port = set("PORT")
        .or_else(|| set("RAFT_PORT"))
        .unwrap_or_else(|| if worker { WORKER_PORT } else { CONTROL_PORT }.to_owned());
    let mut line = vec![if worker { "worker" } else { "control" }.to_owned()];
    let mut add = |flag: &str, setting: &str, value: Option<String>| {
        if let Some(value) = value.filter(|_| set(setting).is_none()) {
            line.extend([flag.to_owned(), value]);
        }
    };
    let address = set("RAFT_BIND_ADDRESS").unwrap_or_else(|| "0.0.0.0".to_owned());
    let address = if address.contains(':') { address } else { format!("{address}:{port}") };
    add("--listen", "RAFTDUCK_LISTEN", Some(address));
    add("--name", "RAFTDUCK_NAME", set("NODE_ID").or_else(|| set("RAFT_NODE_ID")));
    if worker {
        add("--data", "RAFTDUCK_DATA", set("DB_PATH"));
        // The container's own name, under which the others of a compose file or a StatefulSet reach it.
        add("--advertise", "RAFTDUCK_ADVERTISE", set("HOSTNAME").map(|host| format!("{host}:{port}")));
        // The worker joins through these peers. The volumes know which store is which.
        add("--join", "RAFTDUCK_JOIN", set("RAFT_PEERS").map(|peers| with_ports(&peers)));
        let millis = |name: &str| set(name).map(|time| if time.parse::<u64>().is_ok() { time + "ms" } else { time });
        add("--heartbeat", "RAFTDUCK_HEARTBEAT", millis("RAFT_HEARTBEAT_INTERVAL"));
        add("--election-min", "RAFTDUCK_ELECTION_MIN", millis("RAFT_ELECTION_TIMEOUT_MIN"));
        add("--election-max", "RAFTDUCK_ELECTION_MAX", millis("RAFT_ELECTION_TIMEOUT_MAX"));
    } else {
        add("--stores", "RAFTDUCK_STORES", set("WORKER_HOSTS").map(|hosts| with_ports(&hosts)));
    }
    args.into_iter().chain(line.into_iter().map(OsString::from)).collect()
}

/// `worker1, http://worker2:9000/` as `worker1:8081,worker2:9000`.
fn with_ports(hosts: &str) -> String {
    let host = |host: &str| {
        let host = host.trim().trim_start_matches("http://").trim_end_matches('/');
        // The peer's name may come first.
        let host = host.rsplit(['@', '=']).next().unwrap_or(host).to_owned();
        if host.contains(':') { host } else { format!("{host}:{WORKER_PORT}") }
    };
    hosts.split(',').filter(|host| !host.trim().is_empty()).map(host).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(args: &[&str], settings: &[(&str, &str)]) -> String {
        let var = |name: &str| settings.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        let args = arguments(args.iter().map(OsString::from).collect(), var);
        args.iter().map(|arg| arg.to_string_lossy()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_role_in_the_environment_is_a_verb() {
        let control = [("NODE_ROLE", "control"), ("NODE_ID", "c"), ("WORKER_HOSTS", "w1, http://w2:9000/")];
        assert_eq!(
            line(&["raftduck"], &control),
            "raftduck control --listen 0.0.0.0:8080 --name c --stores w1:8081,w2:9000"
        );
        let worker = [("NODE_ROLE", "worker"), ("PORT", "9000"), ("DB_PATH", "/data"), ("HOSTNAME", "w2")];
        assert_eq!(
            line(&["raftduck"], &worker),
            "raftduck worker --listen 0.0.0.0:9000 --data /data --advertise w2:9000"
        );
    }

    #[test]
    fn a_raft_node_is_a_worker() {
        let node = [
            ("RAFT_NODE_ID", "2"),
            ("RAFT_BIND_ADDRESS", "10.0.0.2"),
            ("RAFT_PORT", "5000"),
            ("RAFT_PEERS", "1@10.0.0.1:5000,10.0.0.3:5000"),
            ("RAFT_HEARTBEAT_INTERVAL", "50"),
            ("RAFT_ELECTION_TIMEOUT_MIN", "150"),
            ("RAFT_ELECTION_TIMEOUT_MAX", "300"),
            ("RAFTDUCK_DATA", "/data"),
        ];
        assert_eq!(
            line(&["raftduck"], &node),
            "raftduck worker --listen 10.0.0.2:5000 --name 2 --join 10.0.0.1:5000,10.0.0.3:5000 --heartbeat 50ms \
             --election-min 150ms --election-max 300ms"
        );
        assert_eq!(line(&["raftduck", "set", "a", "1"], &[]), "raftduck kv set a 1");
    }

    #[test]
    fn flags_and_settings_have_the_last_word() {
        assert_eq!(line(&["raftduck", "status"], &[("NODE_ROLE", "worker")]), "raftduck status");
        assert_eq!(line(&["raftduck"], &[]), "raftduck");
        let settings = [("NODE_ROLE", "worker"), ("RAFTDUCK_DATA", "/a"), ("DB_PATH", "/b"), ("RAFTDUCK_LISTEN", "x")];
        assert_eq!(line(&["raftduck"], &settings), "raftduck worker");
    }
}
