//! Checks that a local cluster's ports are free, before anything is started.

use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::Context;
use tokio::time::{Instant, sleep};

/// How long the processes of a cluster that was just stopped may take to release its ports.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Another process uses a port, and may release it.
#[derive(Debug, thiserror::Error)]
#[error("port {port} is in use ({user}): stop what uses it, or pass another --base-port{}", ephemeral_port_hint(*port))]
struct PortInUse {
    port: u16,
    user: String,
}

/// Advice for a port that the kernel may also use for outgoing connections. Empty for other ports.
fn ephemeral_port_hint(port: u16) -> String {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    match range.split_whitespace().map(str::parse).collect::<Result<Vec<u16>, _>>().as_deref() {
        Ok([first, last]) if (*first..=*last).contains(&port) => {
            format!("; ports from {first} to {last} also serve outgoing connections, so one below {first} is safer")
        }
        _ => String::new(),
    }
}

/// Waits a few seconds until every port of the cluster is free, since a cluster that was just stopped may still hold
/// them.
pub(crate) async fn wait(base: u16, workers: u16) -> anyhow::Result<()> {
    let end = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match check(base, workers) {
            Err(error) if error.is::<PortInUse>() && Instant::now() < end => sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}

/// The port `offset` above the base port, for a protocol that the cluster can do without. Warns if it is not free.
pub(crate) fn optional(base: u16, offset: u16, protocol: &str) -> Option<u16> {
    let port = base.checked_add(offset).filter(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
    if port.is_none() {
        let port = u32::from(base) + u32::from(offset);
        eprint_line!(
            "warning: port {port} is not available, so {protocol} clients cannot connect: pass another --base-port"
        );
    }
    port
}

/// Tries to listen on every port of the cluster, and releases them again.
fn check(base: u16, workers: u16) -> anyhow::Result<()> {
    let mut listeners = Vec::new();
    for number in 0..=workers {
        let port = base.checked_add(number);
        let port =
            port.with_context(|| format!("--base-port {base} leaves no port for worker {number}: ports end at 65535"))?;
        let user = if number == 0 { "the gateway".to_owned() } else { format!("worker {number}") };
        let user = format!("{user} of --base-port {base}");
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)) {
            Ok(listener) => listeners.push(listener),
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => return Err(PortInUse { port, user }.into()),
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("port {port} cannot be used ({user}): pass another --base-port"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_port_is_named_with_its_user_and_the_flag() {
        let busy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = busy.local_addr().unwrap().port();
        let error = check(port, 0).unwrap_err().to_string();
        assert!(
            error.contains(&port.to_string()) && error.contains("gateway") && error.contains("another --base-port")
        );
        let error = check(port - 1, 1).unwrap_err().to_string();
        // The port below may be busy too, on a machine where other tests run.
        assert!(error.contains("worker 1") || error.contains("gateway"), "{error}");
    }

    #[test]
    fn an_optional_port_that_is_not_available_is_left_out() {
        let busy = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert_eq!(optional(busy.local_addr().unwrap().port() - 100, 100, "PostgreSQL"), None);
        assert_eq!(optional(65_500, 100, "PostgreSQL"), None);
    }

    #[test]
    fn ports_beyond_the_last_are_refused() {
        let error = check(65_535, 3).unwrap_err().to_string();
        assert!(error.contains("no port for worker 1") || error.contains("in use"), "{error}");
    }
}
