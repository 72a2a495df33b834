//! Finds the process that owns a socket, in Linux' /proc.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::process::Role;

/// The kernel returns its table of sockets in pieces, and may skip one while others are opened and closed. If the owner
/// is not found, the connection counts as external and is never cut.
const ATTEMPTS: usize = 20;

/// The cluster's process that has connected from `peer` to `relay`. An argument of its command line identifies it.
pub(super) fn process_of(peer: SocketAddr, relay: SocketAddr, processes: &BTreeMap<String, Role>) -> Option<Role> {
    let inode = (0..ATTEMPTS).find_map(|_| inode(&fs::read_to_string("/proc/net/tcp").ok()?, peer, relay))?;
    let socket = format!("socket:[{inode}]");
    let pids = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
    pids.filter_map(|pid| Some((role(&pid, processes)?, pid))).find(|(_, pid)| has(pid, &socket)).map(|(role, _)| role)
}

fn role(pid: &Path, processes: &BTreeMap<String, Role>) -> Option<Role> {
    let line = fs::read(pid.join("cmdline")).ok()?;
    line.split(|byte| *byte == 0).find_map(|argument| processes.get(std::str::from_utf8(argument).ok()?)).copied()
}

fn has(pid: &Path, socket: &str) -> bool {
    let files = fs::read_dir(pid.join("fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|to| to.as_os_str().as_bytes() == socket.as_bytes())
}

/// The inode of a connection's socket in `/proc/net/tcp`. The local address alone does not identify it: connections to
/// different addresses may share a port, and closed ones stay in the table for a minute.
fn inode(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let wanted = [as_in_table(local)?, as_in_table(remote)?];
    let mut sockets = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let found = sockets.find(|fields| fields.get(1..3).is_some_and(|addresses| addresses == wanted))?;
    found.get(9)?.parse().ok().filter(|inode| *inode != 0)
}

fn as_in_table(address: SocketAddr) -> Option<String> {
    let IpAddr::V4(ip) = address.ip() else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the first socket with the local address was taken, and the connection was never delayed or cut.
    #[test]
    fn a_socket_is_found_by_both_of_its_addresses() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                     0: 0100007F:1F91 0100007F:D431 01 00000000:00000000 00:00000000 00000000 0 0 11 1 0 20 4 30 10\n\
                     1: 0100007F:D431 0100007F:1F92 06 00000000:00000000 03:00000B2C 00000000 0 0 0 3 0\n\
                     2: 0100007F:D431 0100007F:1F93 01 00000000:00000000 00:00000000 00000000 0 0 13 1 0 20 4 30 10\n\
                     3: 0100007F:D431 0100007F:1F91 01 00000000:00000000 00:00000000 00000000 0 0 12 1 0 20 4 30 10\n";
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(inode(table, at(0xD431), at(0x1F91)), Some(12));
        assert_eq!(inode(table, at(0xD431), at(0x1F92)), None, "a closed socket has no owner");
        assert_eq!(inode(table, at(1), at(0x1F91)), None);
    }
}
