//! Tells whether a connection comes from one client, or from a proxy, which sends the calls of many over it.

use std::io::{self, Cursor};

use hyper::HeaderMap;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

/// HTTP/2's connection preface, and the header of the SETTINGS frame that follows it (RFC 9113, 3.4).
const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const SETTING_BYTES: usize = 6;
const MAX_SETTINGS: usize = 64;

const ENABLE_PUSH: u16 = 2;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// Returns whether the peer's first frame is that of a gRPC library, and the stream with all of its bytes.
pub(crate) async fn inspect<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
) -> io::Result<(bool, impl AsyncRead + AsyncWrite + Unpin)> {
    let mut head = [0; PREFACE_BYTES + FRAME_HEADER_BYTES];
    stream.read_exact(&mut head).await?;
    let [.., high, middle, low, _, _, _, _, _, _] = head;
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    // A longer one is no SETTINGS frame, which the HTTP/2 server will say.
    let is_plausible = length <= MAX_SETTINGS * SETTING_BYTES;
    let mut settings = vec![0; if is_plausible { length } else { 0 }];
    stream.read_exact(&mut settings).await?;
    let (reader, writer) = tokio::io::split(stream);
    let reader = Cursor::new([head.as_slice(), settings.as_slice()].concat()).chain(reader);
    Ok((is_plausible && is_grpc_library(&settings), tokio::io::join(reader, writer)))
}

/// nginx and HAProxy add no header to a call, but they do not pass SETTINGS on. gRPC's libraries either announce their
/// limit for metadata (C++, Java, Rust), or nothing except flow control (Go, Node, .NET). Those proxies do neither.
fn is_grpc_library(settings: &[u8]) -> bool {
    let ids = || settings.as_chunks::<SETTING_BYTES>().0.iter().map(|&[high, low, ..]| u16::from_be_bytes([high, low]));
    ids().any(|id| id == MAX_HEADER_LIST_SIZE)
        || ids().all(|id| matches!(id, ENABLE_PUSH | INITIAL_WINDOW_SIZE | MAX_FRAME_SIZE))
}

/// Whether a call has a header by which proxies make themselves known.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.keys().map(|name| name.as_str()).any(|name| {
        matches!(name, "forwarded" | "via" | "x-real-ip")
            || ["x-forwarded-", "x-envoy-", "l5d-"].iter().any(|prefix| name.starts_with(prefix))
    })
}
