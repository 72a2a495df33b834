//! The statuses of errors. Prometheus and Telegraf's output `influxdb` drop a batch at 429, and OTLP's exporters at 500
//! and 507. All retry at 503.

use axum::http::StatusCode;
use raftduck_control::{Code, Problem};

/// Whether the same request may succeed later.
pub(crate) fn is_transient(problem: &Problem) -> bool {
    let code = problem.code();
    // A retry creates a table that was dropped, and a quarantine ends.
    code.status().is_server_error()
        || code == Code::StoreEnded
        || matches!(code, Code::Busy | Code::RequestTimeout | Code::TableDropped | Code::NoSuchTable | Code::Cancelled)
}

pub(crate) fn of(problem: &Problem) -> StatusCode {
    match problem.code() {
        _ if is_transient(problem) => StatusCode::SERVICE_UNAVAILABLE,
        code @ (Code::Unauthorized | Code::Forbidden | Code::TooLarge | Code::UnsupportedMediaType) => code.status(),
        _ => StatusCode::BAD_REQUEST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn senders_retry_only_what_may_succeed_later() {
        let status = |code| of(&Problem::new(code, "")).as_u16();
        assert_eq!([Code::Busy, Code::DiskFull, Code::PartlyWritten, Code::TableDropped].map(status), [503; 4]);
        assert_eq!([Code::StoreEnded, Code::RequestTimeout].map(status), [503; 2]);
        assert_eq!([Code::BadValue, Code::TooLarge, Code::Forbidden].map(status), [400, 413, 403]);
    }
}
