//! `GET /v1/openapi.json`: the description of the API in OpenAPI 3.1.
//!
//! A route is added together with its description ([`Routes`]), which is next to its handler.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use axum::Router;
use axum::extract::State;
use axum::handler::Handler;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, post, put};
use bytes::Bytes;
use raftduck_wire::http::{media, plain};
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::{App, Endpoints};

mod operation;

pub use operation::Operation;

/// Routes with their descriptions.
#[derive(Default)]
pub struct Routes {
    pub(super) router: Router<App>,
    operations: Vec<(&'static str, &'static str, Operation)>,
}

impl Routes {
    pub fn get<T: 'static>(self, path: &'static str, handler: impl Handler<T, App>, about: Operation) -> Self {
        self.add(path, "get", get(handler), about)
    }

    pub fn post<T: 'static>(self, path: &'static str, handler: impl Handler<T, App>, about: Operation) -> Self {
        self.add(path, "post", post(handler), about)
    }

    pub(super) fn put<T: 'static>(self, path: &'static str, handler: impl Handler<T, App>, about: Operation) -> Self {
        self.add(path, "put", put(handler), about)
    }

    pub(super) fn delete<T: 'static>(
        self,
        path: &'static str,
        handler: impl Handler<T, App>,
        about: Operation,
    ) -> Self {
        self.add(path, "delete", delete(handler), about)
    }

    fn add(mut self, path: &'static str, method: &'static str, route: MethodRouter<App>, about: Operation) -> Self {
        self.operations.push((path, method, about));
        Self { router: self.router.route(path, route), ..self }
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.operations.extend(other.operations);
        Self { router: self.router.merge(other.router), ..self }
    }
}

/// The OpenAPI document. `docs/openapi.json` is a copy.
pub fn document(extension: Endpoints) -> Value {
    let mut schemas = SchemaSettings::draft2020_12()
        .with(|settings| {
            settings.definitions_path = "/components/schemas".into();
            settings.meta_schema = None;
        })
        .into_generator();
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for (path, method, operation) in super::all(extension).operations {
        let written = operation.written(plain::path::ALL.contains(&path), &mut schemas);
        // OpenAPI has no notation for path parameters that contain slashes.
        paths.entry(path.replace("{*", "{")).or_default().insert(method.to_owned(), written);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Raftduck",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Rows and SQL over HTTP. docs/reference/http.md covers what applies to all calls.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    })
}

pub(super) async fn serve(State(app): State<App>) -> Response {
    static TEXT: OnceLock<Bytes> = OnceLock::new();
    let text = TEXT.get_or_init(|| document((app.0.extension)()).to_string().into());
    ([(header::CONTENT_TYPE, media::JSON)], text.clone()).into_response()
}

pub fn about() -> Operation {
    Operation::new("This description").answers::<Value>("An OpenAPI 3.1 document")
}
