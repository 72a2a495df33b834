//! A proxy in front of a bucket that can hold up one request, or its response.

use std::sync::Arc;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::TIMEOUT;
use crate::network::loopback;
use crate::port;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Request,
    Response,
}

/// The request's first line has this method and this text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step(pub Side, pub &'static str, pub &'static str);

/// What is held up goes on once this is dropped, even if its sender is dead.
pub(super) type Hold = oneshot::Sender<()>;

struct Trap {
    step: Step,
    sprung: oneshot::Sender<Hold>,
}

pub(super) struct Gate {
    pub address: String,
    trap: Arc<Mutex<Option<Trap>>>,
    _server: JoinSet<()>,
}

impl Gate {
    pub(super) async fn start(server: String) -> Result<Self> {
        let (address, trap, mut tasks) = (loopback(port::free_block(1)?), Arc::default(), JoinSet::new());
        let (listener, shared) = (TcpListener::bind(&address).await?, Arc::clone(&trap));
        tasks.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, server.clone(), Arc::clone(&shared)));
            }
        });
        Ok(Self { address, trap, _server: tasks })
    }

    /// Holds up the next such step. The future ends once that has happened.
    pub(super) fn hold(&self, step: Step) -> impl Future<Output = Result<Hold>> + use<> {
        let (sprung, hold) = oneshot::channel();
        *self.trap.lock() = Some(Trap { step, sprung });
        async move { Ok(timeout(TIMEOUT, hold).await.with_context(|| format!("{step:?} does not happen"))??) }
    }
}

async fn relay(mut client: TcpStream, server: String, trap: Arc<Mutex<Option<Trap>>>) -> Result<()> {
    let (mut server, mut sprung) = (TcpStream::connect(server).await?, None::<Trap>);
    let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let (side, length) = tokio::select! {
            length = client.read(&mut request) => (Side::Request, length?),
            length = server.read(&mut response) => (Side::Response, length?),
        };
        if length == 0 {
            // A request that was held up still has to take effect.
            return Ok(timeout(TIMEOUT / 60, server.read(&mut response)).await.map(drop)?);
        }
        if side == Side::Request {
            let line =
                String::from_utf8_lossy(request[..length].split(|byte| *byte == b'\n').next().unwrap_or_default());
            sprung =
                sprung.or_else(|| trap.lock().take_if(|it| line.starts_with(it.step.1) && line.contains(it.step.2)));
        }
        if let Some(trap) = sprung.take_if(|it| it.step.0 == side) {
            let (hold, released) = oneshot::channel();
            drop(trap.sprung.send(hold));
            let _ = released.await;
        }
        match side {
            Side::Request => server.write_all(&request[..length]).await?,
            Side::Response => client.write_all(&response[..length]).await?,
        }
    }
}
