//! Transactions that last for several requests.

use reqwest::Method;

use super::{Client, ClientError};
use crate::http::{BeginRequest, OpenedTransaction, header, path};

impl Client {
    /// The transaction is rolled back unless it is renewed every few seconds.
    pub async fn begin(&self, request: &BeginRequest, key: &str) -> Result<OpenedTransaction, ClientError> {
        self.request(Method::POST, self.url(path::TRANSACTIONS), |call| {
            call.header(header::IDEMPOTENCY_KEY, key).json(request)
        })
        .await
    }

    pub async fn renew(&self, transaction: &str) -> Result<OpenedTransaction, ClientError> {
        self.request(Method::PUT, self.url_below(path::TRANSACTIONS, [transaction])?, |call| call).await
    }

    pub async fn roll_back(&self, transaction: &str) -> Result<OpenedTransaction, ClientError> {
        self.request(Method::DELETE, self.url_below(path::TRANSACTIONS, [transaction])?, |call| call).await
    }

    pub async fn commit(&self, transaction: &str, key: Option<&str>) -> Result<OpenedTransaction, ClientError> {
        let url = self.url_below(path::TRANSACTIONS, [transaction, "commit"])?;
        self.request(Method::POST, url, |call| {
            key.into_iter().fold(call, |call, key| call.header(header::IDEMPOTENCY_KEY, key))
        })
        .await
    }
}
