//! A TCP proxy that can inject faults.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::machine::MARK;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// Flips a bit shortly after [`MARK`].
    Flip,
    /// Closes the connection shortly after [`MARK`].
    Cut,
}

/// Forwards connections from [`Proxy::address`] to a store.
pub(crate) struct Proxy {
    pub address: String,
    /// While false, connections are accepted and nothing is forwarded in either direction.
    pub forwards: watch::Sender<bool>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The remaining faults, the last one first. Each time that [`MARK`] passes, one of them is injected.
    faults: Vec<Fault>,
    connections: usize,
}

impl Proxy {
    pub(crate) async fn start(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (forwards, forwarding) = watch::channel(true);
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&target).await else { continue };
                client.set_nodelay(true).unwrap();
                server.set_nodelay(true).unwrap();
                shared.lock().connections += 1;
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) = server.into_split();
                tokio::spawn(forward(from_server, to_client, forwarding.clone(), Arc::default()));
                let (forwarding, shared) = (forwarding.clone(), shared.clone());
                tokio::spawn(async move {
                    forward(from_client, to_server, forwarding, shared.clone()).await;
                    shared.lock().connections -= 1;
                });
            }
        });
        Self { address, forwards, state }
    }

    pub(crate) fn fail(&self, faults: &[Fault]) {
        self.state.lock().faults.extend(faults.iter().rev());
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.state.lock().faults.is_empty()
    }

    pub(crate) fn connections(&self) -> usize {
        self.state.lock().connections
    }
}

/// Forwards one direction of a connection. When it ends, the peer closes the other direction too.
async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut forwarding: watch::Receiver<bool>,
    state: Arc<Mutex<State>>,
) {
    let mut buffer = vec![0; 256 << 10];
    loop {
        let read = match from.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(read) => read,
        };
        if forwarding.wait_for(|forwards| *forwards).await.is_err() {
            return;
        }
        let bytes = &mut buffer[..read];
        let mark = bytes.windows(MARK.len()).position(|window| window == MARK);
        if let Some(byte) = mark.and_then(|at| bytes.get_mut(at + MARK.len() + 1)) {
            let fault = state.lock().faults.pop();
            match fault {
                Some(Fault::Flip) => *byte ^= 1,
                Some(Fault::Cut) => return,
                None => {}
            }
        }
        if to.write_all(bytes).await.is_err() {
            return;
        }
    }
}
