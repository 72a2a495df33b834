//! Calls to the workers' HTTP endpoints.

use raftduck_model::StoreId;
use raftduck_wire::client::direct;

use super::{TOKEN, Workers, eventually};

impl Workers {
    /// Calls an admin endpoint of a store. Returns the status and the body.
    pub(crate) async fn admin(&self, store: usize, method: reqwest::Method, path: &str) -> (u16, String) {
        self.admin_with(store, method, path, None).await
    }

    /// Like [`Self::admin`], with a JSON body.
    pub(crate) async fn admin_with(
        &self,
        store: usize,
        method: reqwest::Method,
        path: &str,
        body: Option<serde_json::Value>,
    ) -> (u16, String) {
        let (status, _, text) = self.call(store, method, path, body, true).await;
        (status, text)
    }

    /// Like [`Self::admin`], with or without the cluster's token. Returns the status, the content type and the body.
    pub(crate) async fn call(
        &self,
        store: usize,
        method: reqwest::Method,
        path: &str,
        body: Option<serde_json::Value>,
        token: bool,
    ) -> (u16, String, String) {
        let url = format!("http://{}/admin/v1/{path}", self.0[store].address);
        let client = direct().build().unwrap();
        let send = async || {
            let mut request = client.request(method.clone(), &url);
            if token {
                request = request.bearer_auth(TOKEN);
            }
            body.iter().fold(request, |request, body| request.json(body)).send().await
        };
        let response = eventually(send).await;
        let kind = response.headers().get("content-type").map(|kind| kind.to_str().unwrap().to_owned());
        (response.status().as_u16(), kind.unwrap_or_default(), response.text().await.unwrap())
    }

    pub(crate) async fn metrics(&self, store: usize) -> String {
        let url = format!("http://{}/metrics", self.0[store].address);
        direct().build().unwrap().get(url).send().await.unwrap().text().await.unwrap()
    }

    /// Repeats the request until the store is permitted to restart, since a new leader has not heard from every
    /// follower yet.
    pub(crate) async fn permit(&self, through: usize, store: StoreId) {
        let path = format!("stores/{store}/restart-permit");
        eventually(async || match self.admin(through, reqwest::Method::POST, &path).await {
            (204, _) => Ok(()),
            (_, text) => Err(text),
        })
        .await;
    }
}
