//! Backups, and the operations that write, verify, delete and restore them.

use std::time::{Duration, Instant};

use reqwest::Method;

use super::{Client, ClientError};
use crate::http::{BackupsAnswer, OperationInfo, OperationRequest, OperationState, OperationsAnswer, path};

/// The pause between two looks at an operation.
const POLL: Duration = Duration::from_millis(100);
/// How long an operation is followed while no gateway answers.
const OUTAGE: Duration = Duration::from_secs(60);

impl Client {
    /// The backups at a location. The default is that of the cluster's archive.
    pub async fn backups(&self, location: Option<&str>) -> Result<BackupsAnswer, ClientError> {
        self.request(Method::GET, self.url(path::BACKUPS), |call| call.query(&[("location", location)])).await
    }

    /// Starts an operation, or resumes it. One that is running or done is only returned.
    pub async fn start_operation(&self, id: &str, request: &OperationRequest) -> Result<OperationInfo, ClientError> {
        self.request(Method::PUT, self.url_below(path::OPERATIONS, [id])?, |call| call.json(request)).await
    }

    pub async fn operation(&self, id: &str) -> Result<OperationInfo, ClientError> {
        self.get(self.url_below(path::OPERATIONS, [id])?).await
    }

    pub async fn operations(&self) -> Result<OperationsAnswer, ClientError> {
        self.get(self.url(path::OPERATIONS)).await
    }

    /// Stops and forgets an operation. The tables of an unfinished restore are dropped.
    pub async fn cancel_operation(&self, id: &str) -> Result<OperationInfo, ClientError> {
        self.request(Method::DELETE, self.url_below(path::OPERATIONS, [id])?, |call| call).await
    }

    /// Starts or resumes an operation, and follows it to its end. If its gateway dies, it is resumed.
    pub async fn run_operation(
        &self,
        id: &str,
        request: &OperationRequest,
        on_progress: &(dyn Fn(&OperationInfo) + Sync),
    ) -> Result<OperationInfo, ClientError> {
        let (mut info, mut heard) = (self.start_operation(id, request).await?, Instant::now());
        loop {
            on_progress(&info);
            match info.state {
                OperationState::Done => return Ok(info),
                OperationState::Failed => return Err(ClientError::Problem(Box::new(info.error.unwrap_or_default()))),
                OperationState::Running | OperationState::Interrupted => tokio::time::sleep(POLL).await,
            }
            let next = match info.state {
                OperationState::Interrupted => self.start_operation(id, request).await,
                _ => self.operation(id).await,
            };
            match next {
                Ok(next) => (info, heard) = (next, Instant::now()),
                Err(error) if error.is_retryable() && heard.elapsed() < OUTAGE => {}
                Err(error) => return Err(error),
            }
        }
    }
}
