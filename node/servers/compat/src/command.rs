//! `POST /command`: access to the keys of `/v1/kv`, for programs that were written for a similar store.

use axum::extract::{Request, State};
use bytes::Bytes;
use raftduck_control::keys::KeyTransaction;
use raftduck_control::{Code, Problem, Role};
use raftduck_http::openapi::Operation;
use raftduck_http::{Answered, App, body, json, session, writer};
use raftduck_model::kv::Change;
use raftduck_model::limits;
use raftduck_wire::http::Consistency;
use raftduck_wire::http::plain::{KeyCommand, KeyCommandKind, KeyResult};

pub(super) async fn run(State(app): State<App>, mut request: Request) -> Answered {
    const EXAMPLE: &str = r#"{"type": "SET", "key": "greeting", "value": "hello"}"#;
    let (sent, _reservation) = body::read(&app, &mut request, 2 * limits::TRANSACTION_BYTES).await?;
    let KeyCommand { kind, key, value } = body::parsed(&sent, EXAMPLE)?;
    let result = match kind {
        KeyCommandKind::Get => {
            let (found, _) = session(&request)?.key(&key, Consistency::Linearizable).await?;
            let text = found.map(|found| String::from_utf8(found.value.into())).transpose();
            text.map_err(|_| {
                Problem::new(Code::NotAcceptable, format!("the value of key {key:?} is not text"))
                    .hint("GET it under /v1/kv/, which returns any bytes")
            })?
        }
        KeyCommandKind::Set | KeyCommandKind::Delete => {
            let session = writer(&request)?;
            let value = match kind {
                KeyCommandKind::Set => Some(Bytes::from(value.ok_or_else(|| {
                    Problem::new(Code::BadBody, "a SET has a value").hint(format!("send {EXAMPLE}"))
                })?)),
                KeyCommandKind::Get | KeyCommandKind::Delete => None,
            };
            let wanted = KeyTransaction { then: vec![Change { key: key.into(), value }], ..KeyTransaction::default() };
            let request_key = body::idempotency_key(request.headers())?;
            session.change_keys(wanted, request_key.as_deref()).await?;
            None
        }
    };
    Ok(json(&KeyResult { success: true, result, error: None }))
}

pub(super) fn about() -> Operation {
    Operation::of(Role::Read, "Sets, gets or deletes a key; all but GET require the role `write`")
        .takes::<KeyCommand>()
        .repeatable()
        .answers::<KeyResult>("It was done")
        .changes_values()
        .fails(&[Code::KeyReused, Code::NotAcceptable])
}
