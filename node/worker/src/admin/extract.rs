//! Extractors for request bodies and paths. An invalid one is answered with a problem document that says what is wrong.

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Path, Request};
use axum::http::request::Parts;
use axum::response::Response;
use raftduck_model::StoreId;
use raftduck_wire::admin::Code;
use serde::de::DeserializeOwned;

use super::problem;

pub(crate) struct JsonBody<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        match Json::from_request(request, state).await {
            Ok(Json(body)) => Ok(Self(body)),
            Err(rejection) => Err(problem(Code::BadRequest, &rejection.body_text())),
        }
    }
}

/// The id of a store, from the request's path.
pub(crate) struct StorePath(pub StoreId);

impl<S: Send + Sync> FromRequestParts<S> for StorePath {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Response> {
        match Path::from_request_parts(parts, state).await {
            Ok(Path(store)) => Ok(Self(store)),
            Err(rejection) => Err(problem(Code::BadRequest, &rejection.body_text())),
        }
    }
}
