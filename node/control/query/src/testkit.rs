//! A cluster's view and a table for the tests of statements.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use raftduck_cluster::testkit::{self, column, partition, store};
use raftduck_cluster::view::{ClusterView, StoreView};
use raftduck_model::meta::{Meta, StoreInfo};
use raftduck_model::{Column, ColumnType, Table};
use raftduck_request::caller::{Bearer, Caller, Role};
use raftduck_request::meter::Meter;

use crate::{Options, Params, RequestContext, Statement, StatementRequest};

/// The context of a request without a token, limits or an idempotency key.
pub fn call() -> RequestContext {
    RequestContext {
        room: Arc::new(|_| Ok(())),
        ..RequestContext::of(Bearer::new(Caller::Anonymous, Role::Admin), Meter::default())
    }
}

/// The request to run `sql`, with default options.
pub fn request(sql: &str, call: RequestContext) -> StatementRequest {
    request_with(sql, Options { allows_partial: true, ..Options::default() }, call)
}

pub fn request_with(sql: &str, options: Options, call: RequestContext) -> StatementRequest {
    StatementRequest::new(&Statement::parse(sql).unwrap(), Params::default(), &options, call).unwrap()
}

/// t(k BIGINT, name VARCHAR, at TIMESTAMP DEFAULT …, n INTEGER NOT NULL DEFAULT 7), with the partition key k.
pub fn table() -> Table {
    let default = |text: &str| Some(text.to_owned());
    testkit::table(vec![
        column("k", ColumnType::BigInt),
        column("name", ColumnType::Varchar),
        Column { default: default("'2020-01-01 00:00:00'"), ..column("at", ColumnType::Timestamp) },
        Column { default: default("7"), nullable: false, ..column("n", ColumnType::Integer) },
    ])
}

/// Three stores with three partitions each. The stores in `away` are not connected.
pub fn view(away: &[u128]) -> ClusterView {
    let meta = Meta {
        catalog_version: 1,
        stores: (1..=3).map(|number| (store(number), StoreInfo::at(format!("s{number}:1")))).collect(),
        partitions: (1..=3).map(partition).collect(),
        ..Meta::from_iter([table()])
    };
    let status = |number| (store(number), StoreView { connected: !away.contains(&number), ..StoreView::default() });
    ClusterView { meta: Arc::new(meta), stores: (1..=3).map(status).collect(), ..ClusterView::default() }
}
