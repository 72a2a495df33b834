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

/// The cluster's process whose socket has this local address. It is identified by an argument of its command line.
pub(super) fn process_of(peer: SocketAddr, processes: &BTreeMap<String, Role>) -> Option<Role> {
    let inode = (0..ATTEMPTS).find_map(|_| inode(&fs::read_to_string("/proc/net/tcp").ok()?, peer))?;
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

/// The inode of the socket with this local address in `/proc/net/tcp`.
fn inode(table: &str, local: SocketAddr) -> Option<u64> {
    let IpAddr::V4(ip) = local.ip() else { return None };
    let wanted = format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), local.port());
    let mut sockets = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let found = sockets.find(|fields| fields.get(1) == Some(&wanted.as_str()))?;
    found.get(9)?.parse().ok().filter(|inode| *inode != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_is_found_by_its_own_address_and_not_by_the_other_ends() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                     0: 0100007F:1F91 0100007F:D431 01 00000000:00000000 00:00000000 00000000 0 0 11 1 0 20 4 30 10 -1\n\
                     1: 0100007F:D431 0100007F:1F91 01 00000000:00000000 00:00000000 00000000 0 0 12 1 0 20 4 30 10 -1\n";
        assert_eq!(inode(table, SocketAddr::from(([127, 0, 0, 1], 0xD431))), Some(12));
        assert_eq!(inode(table, SocketAddr::from(([127, 0, 0, 1], 1))), None);
    }
}
