//! Completes a workbook before it is sent.
//!
//! A result can exceed Excel's limits at any row, and a response that has begun can only be cut off. Clients lose
//! nothing by waiting, since a workbook cannot be opened before its last byte.

use axum::http::{HeaderValue, header};
use axum::response::Response;
use http_body_util::BodyExt;
use raftduck_control::answer::ResultError;
use raftduck_control::encode;
use raftduck_control::{Code, Problem};
use raftduck_formats::render::RenderError;
use raftduck_formats::{MemoryReserver, ReserveError};
use tokio::task::yield_now;

/// The largest workbook in a response, compressed.
const MAX_BYTES: usize = 256 << 20;

/// Reads a streamed workbook into memory that is reserved for the request. Its trailers become headers.
pub(super) async fn complete(response: Response, room: &MemoryReserver) -> Result<Response, Problem> {
    let (mut head, mut body) = response.into_parts();
    let mut file = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame.map_err(|error| body_problem(&error))?.into_data() {
            Ok(data) => {
                reserve(file.len() + data.len(), room)?;
                file.extend_from_slice(&data);
            }
            Err(frame) => head.headers.extend(frame.into_trailers().unwrap_or_default()),
        }
        // Rows may always be ready, and other requests need this thread too.
        yield_now().await;
    }
    head.headers.remove(header::TRAILER);
    head.headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment; filename=\"result.xlsx\""));
    Ok(Response::from_parts(head, file.into()))
}

fn reserve(bytes: usize, room: &MemoryReserver) -> Result<(), Problem> {
    let reserved = if bytes > MAX_BYTES { Err(ReserveError::TooLarge) } else { room(bytes) };
    reserved.map_err(|error| match error {
        ReserveError::Busy => Problem::busy("too many large requests are in progress"),
        ReserveError::TooLarge => {
            let detail = format!("the workbook exceeds the memory for one response, at {} MiB", bytes >> 20);
            Problem::new(Code::TooLarge, detail).hint(encode::EXCEL_HINT)
        }
    })
}

fn body_problem(error: &axum::Error) -> Problem {
    match encode::cause::<ResultError>(error) {
        Some(failure) => failure.clone().into(),
        None => encode::cause::<RenderError>(error).map_or_else(|| Problem::internal(error), Problem::from),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, RecordBatch, StringArray};
    use axum::body::HttpBody;
    use futures::{StreamExt, stream};
    use raftduck_control::answer::{Answer, Coverage, ResultItem};
    use raftduck_control::meter::Meter;
    use raftduck_formats::render::ResultFormat;
    use raftduck_wire::http::{self, Numbers};

    use super::*;
    use crate::render;

    fn row(length: usize) -> RecordBatch {
        RecordBatch::try_from_iter([("a", Arc::new(StringArray::from(vec!["x".repeat(length)])) as ArrayRef)]).unwrap()
    }

    /// Completes a workbook whose only item arrives after its response has begun.
    async fn complete_with(item: Result<ResultItem, ResultError>, memory: usize) -> Result<Response, Problem> {
        let (send, receive) = tokio::sync::oneshot::channel();
        let end = stream::iter([Ok(ResultItem::End { truncated: false })]);
        let pieces = stream::once(async { receive.await.unwrap() }).chain(end).boxed();
        let answer = Answer { schema: row(0).schema(), coverage: Coverage::default(), pieces };
        let response = render::respond(answer, ResultFormat::Xlsx, Numbers::Number, Meter::default()).await.unwrap();
        send.send(item).unwrap();
        let room: MemoryReserver =
            Arc::new(move |bytes| if bytes > memory { Err(ReserveError::TooLarge) } else { Ok(()) });
        complete(response, &room).await
    }

    #[tokio::test]
    async fn a_workbook_has_a_length_and_a_row_count() {
        let response = complete_with(Ok(ResultItem::Rows(row(1))), 1 << 20).await.unwrap();
        assert_eq!(response.headers()[http::header::ROW_COUNT], "1");
        assert!(response.body().size_hint().exact().is_some());
        assert!(response.into_body().collect().await.unwrap().to_bytes().starts_with(b"PK\x03\x04"));
    }

    #[tokio::test]
    async fn a_late_failure_is_an_error_response_with_its_cause() {
        for (item, memory, code, cause) in [
            (Ok(ResultItem::Rows(row(40_000))), 1 << 20, Code::TooLarge, "32767 characters"),
            (Ok(ResultItem::Rows(row(1))), 100, Code::TooLarge, "memory"),
            (Err(ResultError::Statement("no number".to_owned())), 1 << 20, Code::BadStatement, "no number"),
        ] {
            let problem = complete_with(item, memory).await.unwrap_err();
            assert_eq!(problem.code(), code);
            assert!(problem.body().detail.contains(cause), "{problem:?}");
        }
    }
}
