//! Reads the body of a request.

use axum::extract::Request;
use bytes::Bytes;
use raftduck_control::meter::{Meter, Stage};
use raftduck_control::{Code, Problem, Role, Session};
use raftduck_http::{App, body, meter, session};
use raftduck_model::hash::BodyHasher;
use raftduck_model::{BodyDigest, limits};

use crate::batch::Budget;

pub(crate) struct Received {
    pub session: Session,
    pub meter: Meter,
    pub body: Bytes,
    /// Of the path, the query string and the body. Senders have no idempotency keys, but retry with the same bytes.
    pub digest: BodyDigest,
}

impl Received {
    pub(crate) async fn read(app: &App, mut request: Request, role: Role) -> Result<(Self, Budget), Problem> {
        let (session, meter) = (session(&request)?, meter(&request));
        // The core checks this too, but only after the body was decoded.
        session.bearer().role.require(role)?;
        let (body, reservation) = body::read(app, &mut request, limits::BODY_BYTES).await?;
        meter.enter(Stage::Parse);
        let mut digest = BodyHasher::new();
        for part in [request.uri().path_and_query().map_or("", |path| path.as_str()).as_bytes(), b"\n", &body] {
            digest.update(part);
        }
        let mut budget = Budget::new(reservation, session.bearer().bounds.memory);
        let mut received = Self { session, meter, body, digest: digest.finish() };
        if body::is_snappy(request.headers()) {
            (received.body, budget) =
                received.decode(move |body| Ok((decompress(&body, &mut budget)?, budget))).await?;
        }
        Ok((received, budget))
    }

    /// Calls `work` with the body, on a thread that may block.
    pub(crate) async fn decode<T: Send + 'static>(
        &self,
        work: impl FnOnce(Bytes) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let (gateway, body) = (self.session.gateway(), self.body.clone());
        gateway.run_blocking(self.session.bearer().caller, gateway.control.deadline(), move || work(body)).await
    }
}

fn decompress(block: &[u8], budget: &mut Budget) -> Result<Bytes, Problem> {
    let malformed = |error| Problem::new(Code::BadBody, format!("the body is not in snappy's block format: {error}"));
    let length = snap::raw::decompress_len(block).map_err(malformed)?;
    if length > limits::BODY_BYTES {
        return Err(Problem::too_large(limits::BODY_BYTES, "the body, unpacked,"));
    }
    budget.take(length)?;
    Ok(snap::raw::Decoder::new().decompress_vec(block).map_err(malformed)?.into())
}
