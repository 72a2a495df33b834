//! An operator that can be ended after any of its writes, like by `kill -9`: the write takes effect, and nobody reads
//! the response.

use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use futures::future::BoxFuture;
use http::{Method, Request, Response};
use kube::client::{Body, ClientBuilder};
use kube::{Client, Config};
use parking_lot::Mutex;
use raftduck_operator::context::{Context, RequeueDelays};
use raftduck_operator::lease::LeaseGuard;
use raftduck_operator::metrics::Metrics;
use raftduck_operator::names::Namespace;
use raftduck_operator::run::run_controllers;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tower::Service;
use tower::layer::layer_fn;

/// The number of writes that an operator can still make.
#[derive(Clone, Default)]
pub(crate) struct Budget(Arc<Inner>);

#[derive(Default)]
struct Inner {
    left: Mutex<Option<usize>>,
    last: Mutex<Option<String>>,
    over: Notify,
}

impl Budget {
    /// Sets the number of further writes. None stands for no limit.
    pub(crate) fn grant(&self, writes: Option<usize>) {
        *self.0.left.lock() = writes;
        *self.0.last.lock() = None;
    }

    /// The write after which the operator ended.
    pub(crate) fn last(&self) -> Option<String> {
        self.0.last.lock().clone()
    }

    /// Waits until all writes are used.
    pub(crate) async fn over(&self) {
        self.0.over.notified().await;
    }

    /// Counts a write. Never returns if it was the last one.
    pub(crate) async fn wrote(&self, what: &str) {
        let over = self.0.left.lock().as_mut().is_some_and(|left| {
            *left = left.saturating_sub(1);
            *left == 0
        });
        if over {
            self.0.last.lock().get_or_insert_with(|| what.to_owned());
            self.0.over.notify_one();
            std::future::pending::<()>().await;
        }
    }
}

#[derive(Clone)]
struct Counted<S> {
    inner: S,
    budget: Budget,
}

impl<S, B> Service<Request<Body>> for Counted<S>
where
    S: Service<Request<Body>, Response = Response<B>> + Send,
    S::Future: Send + 'static,
    S::Error: Send,
    B: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut TaskContext<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // Events do not change the cluster.
        let writes = request.method() != Method::GET && !request.uri().path().contains("/events");
        let what = format!("{} {}", request.method(), request.uri().path());
        let budget = self.budget.clone();
        let answer = self.inner.call(request);
        Box::pin(async move {
            let answer = answer.await;
            if writes {
                budget.wrote(&what).await;
            }
            answer
        })
    }
}

pub(crate) struct Operator {
    task: JoinHandle<()>,
    _end: watch::Sender<bool>,
}

impl Operator {
    /// Starts an operator for one namespace. `newest_template` is the newest revision of the pods' template that it
    /// knows.
    pub(crate) async fn start(namespace: &str, store_port: u16, newest_template: i32, budget: &Budget) -> Self {
        let config = Config::infer().await.unwrap();
        let builder = ClientBuilder::try_from(config).unwrap();
        let counted = layer_fn(|inner| Counted { inner, budget: budget.clone() });
        let client: Client = builder.with_layer(&counted).build();
        let (watched, metrics) = (Namespace::new(namespace).unwrap(), Metrics::new().unwrap());
        let context = Context {
            store_port,
            requeue_delays: RequeueDelays { busy: Duration::from_millis(50), idle: Duration::from_millis(200) },
            newest_template,
            ..Context::new(client, "test", watched.clone(), LeaseGuard::always(), metrics).unwrap()
        };
        let (end, ended) = watch::channel(false);
        let task = tokio::spawn(run_controllers(Arc::new(context), vec![watched], ended));
        Self { task, _end: end }
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.task.abort();
    }
}
