//! Ports for processes that need the same port again after a restart.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use rand::RngExt;
use tokio::net::TcpSocket;

/// Ports that this test process has handed out. It may run several tests at once.
static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());

/// Finds `count` consecutive free ports on loopback, and returns the first.
///
/// They are below the kernel's ephemeral range, so no outgoing connection takes the port of a process that is down for
/// a moment.
pub fn free_block(count: u16) -> Result<u16> {
    let mut taken = TAKEN.lock();
    for _ in 0..100 {
        let base: u16 = rand::rng().random_range(12_000..32_000);
        let block = base..base + count;
        // Every other hundred is left to `raftduck dev`, which also listens 100 and 101 above its port.
        if block.clone().all(|port| port % 200 < 99 && !taken.contains(&port) && is_free(port)) {
            taken.extend(block);
            return Ok(base);
        }
    }
    bail!("no {count} free ports in a row between 12000 and 32000")
}

/// Binds without listening. A child process that another test is starting has a copy of the socket for a moment, and a
/// listening copy would keep the port from its new owner.
fn is_free(port: u16) -> bool {
    let Ok(socket) = TcpSocket::new_v4() else { return false };
    socket.set_reuseaddr(true).and_then(|()| socket.bind((Ipv4Addr::LOCALHOST, port).into())).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::process::Command;
    use std::thread;

    use super::*;

    #[test]
    fn a_port_is_free_until_it_is_listened_on_while_processes_are_started() {
        let starts = thread::spawn(|| (0..200).all(|_| Command::new("true").status().is_ok()));
        let port = free_block(1).unwrap();
        while !starts.is_finished() {
            // Unlike a listener, this leaves no copy in the way of the next round.
            assert!(is_free(port));
        }
        assert!(starts.join().unwrap());
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(!is_free(port));
    }

    #[test]
    fn two_blocks_never_overlap() {
        let mut seen = BTreeSet::new();
        for _ in 0..20 {
            let base = free_block(4).unwrap();
            assert!((base..base + 4).all(|port| seen.insert(port)), "{base}");
        }
    }
}
