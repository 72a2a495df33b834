//! A simulated network between real processes: a relay in front of every worker delays or holds back what one process
//! sends another.
//!
//! Workers advertise their relays' addresses, so all traffic to a worker passes through here, without root privileges.
//! Held-back bytes arrive when the cut is over, as after TCP retransmissions.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::process::Role;

mod owner;

/// The most bytes in one read, and the most chunks in transit in one direction of a connection.
const CHUNK: usize = 64 << 10;
const MAX_CHUNKS: usize = 64;
/// Chunks above this size count as large. The heartbeats of all groups together stay below it.
const LARGE: usize = 8 << 10;

/// What happens to the bytes that one process sends another.
#[derive(Clone, Copy, Default, Debug)]
struct Link {
    cut: bool,
    loses_large: bool,
    lag: Duration,
}

/// The sending and the receiving process. None stands for a process outside the cluster.
type Direction = (Option<Role>, Option<Role>);
type Links = BTreeMap<(Role, Role), Link>;

/// The relays of a cluster. They end when dropped.
#[derive(Default, Debug)]
pub struct Network {
    links: watch::Sender<Links>,
    /// The processes by the address on which they listen, to identify the sender of a connection.
    processes: watch::Sender<BTreeMap<String, Role>>,
    relays: JoinSet<()>,
}

impl Network {
    /// Registers a process that listens on this address, which must be an argument of its command line.
    pub(crate) fn add_process(&self, role: Role, listen: &str) {
        self.processes.send_modify(|processes| _ = processes.insert(listen.to_owned(), role));
    }

    /// Puts a relay at `advertise` in front of the process that listens on `listen`.
    pub(crate) fn add_relay(&mut self, role: Role, listen: &str, advertise: &str) -> Result<()> {
        self.add_process(role, listen);
        let listener =
            std::net::TcpListener::bind(advertise).with_context(|| format!("binding a relay to {advertise}"))?;
        listener.set_nonblocking(true).context("setting up a relay's socket")?;
        let listener = TcpListener::from_std(listener).context("setting up a relay's socket")?;
        let relay = Relay {
            to: role,
            address: listen.to_owned(),
            links: self.links.subscribe(),
            processes: self.processes.subscribe(),
        };
        self.relays.spawn(relay.run(listener));
        Ok(())
    }

    /// Starts or ends holding back everything that `from` sends to `to`. The opposite direction is not affected.
    pub fn cut(&self, from: Role, to: Role, cut: bool) {
        self.links.send_modify(|links| links.entry((from, to)).or_default().cut = cut);
    }

    /// Starts or ends holding back large chunks that `from` sends to `to`, as on a path whose MTU is smaller than both
    /// ends assume. An affected connection stalls, while others continue.
    pub(crate) fn lose_large(&self, from: Role, to: Role, lost: bool) {
        self.links.send_modify(|links| links.entry((from, to)).or_default().loses_large = lost);
    }

    /// Delays everything that `from` sends to `to`. The opposite direction is not affected.
    pub fn delay(&self, from: Role, to: Role, lag: Duration) {
        self.links.send_modify(|links| links.entry((from, to)).or_default().lag = lag);
    }
}

#[derive(Clone)]
struct Relay {
    to: Role,
    /// The address on which the process itself listens.
    address: String,
    links: watch::Receiver<Links>,
    processes: watch::Receiver<BTreeMap<String, Role>>,
}

impl Relay {
    async fn run(self, listener: TcpListener) {
        // Connections end with the relay.
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, peer)) => _ = connections.spawn(self.clone().connect(stream, peer)),
                    // Probably out of file descriptors, of which some will be closed soon.
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn connect(self, caller: TcpStream, peer: SocketAddr) {
        let processes = self.processes.borrow().clone();
        let Ok(relay) = caller.local_addr() else { return };
        let from = tokio::task::spawn_blocking(move || owner::process_of(peer, relay, &processes)).await.ok().flatten();
        // If the process refuses the connection, the caller sees one that is closed immediately.
        let Ok(process) = TcpStream::connect(&self.address).await else { return };
        let _ = (caller.set_nodelay(true), process.set_nodelay(true));
        let ((from_caller, to_caller), (from_process, to_process)) = (caller.into_split(), process.into_split());
        tokio::join!(
            forward(from_caller, to_process, (from, Some(self.to)), self.links.clone()),
            forward(from_process, to_caller, (Some(self.to), from), self.links.clone()),
        );
    }
}

/// Forwards one direction of a connection until it ends.
async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: Direction,
    mut links: watch::Receiver<Links>,
) {
    let (queue, mut waiting) = mpsc::channel::<(Instant, Bytes)>(MAX_CHUNKS);
    let lag = links.clone();
    let read = async move {
        loop {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            // An empty chunk marks the end of the connection, which is delayed like the data.
            let more = matches!(from.read_buf(&mut chunk).await, Ok(1..));
            let due = Instant::now() + link(&lag.borrow(), direction).lag;
            if queue.send((due, chunk.freeze())).await.is_err() || !more {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = waiting.recv().await {
            sleep_until(due).await;
            let is_lost = |link: Link| link.cut || link.loses_large && chunk.len() > LARGE;
            let open = links.wait_for(|links| !is_lost(link(links, direction))).await.is_ok();
            if !open || chunk.is_empty() || to.write_all(&chunk).await.is_err() {
                break;
            }
        }
        let _ = to.shutdown().await;
    };
    tokio::join!(read, write);
}

fn link(links: &Links, direction: Direction) -> Link {
    let (Some(from), Some(to)) = direction else { return Link::default() };
    links.get(&(from, to)).copied().unwrap_or_default()
}

pub fn loopback(port: u16) -> String {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::TIMEOUT;
    use crate::port;

    const A: Role = Role::Worker(0);
    const B: Role = Role::Worker(1);
    /// For how long the tests check that held-back data does not arrive. Other data may take longer on a busy machine.
    const SOON: Duration = Duration::from_millis(200);

    /// Both ends of a connection through a relay, from this process, which the relay identifies as `A`, to `B`.
    async fn connected(network: &mut Network) -> (TcpStream, TcpStream) {
        let base = port::free_block(2).unwrap();
        let (listen, advertise) = (loopback(base), loopback(base + 1));
        let process = TcpListener::bind(&listen).await.unwrap();
        network.add_relay(B, &listen, &advertise).unwrap();
        let caller = TcpStream::connect(&advertise).await.unwrap();
        (caller, process.accept().await.unwrap().0)
    }

    async fn arrives(to: &mut TcpStream, within: Duration) -> bool {
        let mut byte = [0];
        matches!(tokio::time::timeout(within, to.read_exact(&mut byte)).await, Ok(Ok(_)))
    }

    #[tokio::test]
    async fn a_cut_holds_back_one_direction_until_it_is_over() {
        let mut network = Network::default();
        // This process acts as A, since its command line contains the test program's name.
        network.add_process(A, &std::env::args().next().unwrap());
        let (mut a, mut b) = connected(&mut network).await;
        a.write_all(b"1").await.unwrap();
        assert!(arrives(&mut b, TIMEOUT).await);
        network.cut(A, B, true);
        a.write_all(b"2").await.unwrap();
        b.write_all(b"3").await.unwrap();
        assert!(arrives(&mut a, TIMEOUT).await && !arrives(&mut b, SOON).await);
        network.cut(A, B, false);
        assert!(arrives(&mut b, TIMEOUT).await);
    }

    #[tokio::test]
    async fn what_no_process_of_the_cluster_sends_is_never_cut() {
        let mut network = Network::default();
        let (mut outside, mut b) = connected(&mut network).await;
        network.cut(A, B, true);
        outside.write_all(b"1").await.unwrap();
        assert!(arrives(&mut b, TIMEOUT).await);
    }

    #[tokio::test]
    async fn the_end_of_a_connection_is_passed_on() {
        let mut network = Network::default();
        let (a, mut b) = connected(&mut network).await;
        drop(a);
        assert_eq!(b.read(&mut [0]).await.unwrap(), 0);
    }
}
