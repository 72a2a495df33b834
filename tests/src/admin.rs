//! An operator's calls to a worker.

use anyhow::{Context, Result, bail};
use raftduck_model::{GroupId, StoreId};
use raftduck_wire::admin::{AdminClient, AdminError, Code, Order};
use raftduck_wire::client::direct;
use raftduck_wire::credential::Credential;

use crate::cluster::TIMEOUT;
use crate::launch::CLUSTER_TOKEN;
use crate::wait;

/// Drains the store: its replicas move to other stores.
pub async fn drain(worker: &str, store: &str) -> Result<()> {
    done(worker, Order::Drain(id(store)?)).await
}

/// Retires the store: the cluster gives it up.
pub async fn retire(worker: &str, store: &str) -> Result<()> {
    done(worker, Order::Retire(id(store)?)).await
}

/// Checks that retiring the store is refused because it is running and has replicas.
pub(crate) async fn retire_is_refused(worker: &str, store: &str) -> Result<()> {
    match client().order(worker, &Order::Retire(id(store)?)).await {
        Err(error) if error.code() == Some(Code::StoreRuns) => Ok(()),
        answer => bail!("retiring a running store was not refused: {answer:?}"),
    }
}

/// Whether the store can be removed without losing anything. None if the cluster cannot tell at the moment.
pub async fn safe_to_remove(worker: &str, store: &str) -> Option<bool> {
    Some(client().safe_to_remove(worker, id(store).ok()?).await.ok()?.safe)
}

/// The groups whose replica on this worker has stopped. None if the worker does not answer.
pub async fn stopped(worker: &str) -> Option<Vec<GroupId>> {
    Some(client().identity(worker).await.ok()?.stopped)
}

/// Succeeds if the worker is ready and may be restarted now. The restart permit is given back.
pub async fn may_restart(worker: &str) -> Option<()> {
    ready(worker).await?;
    let store = client().identity(worker).await.ok()?.store;
    client().order(worker, &Order::PermitRestart(store)).await.ok()?;
    client().order(worker, &Order::EndRestart(store)).await.ok()
}

/// Restarts a worker as an operator does: under a restart permit, which is returned once the worker is ready again.
pub(crate) async fn with_restart_permit(worker: &str, restart: impl FnOnce() -> Result<()>) -> Result<()> {
    let store = client().identity(worker).await?.store;
    let permit = async || client().order(worker, &Order::PermitRestart(store)).await.ok();
    wait::until("the worker may restart", TIMEOUT, permit).await?;
    restart()?;
    wait::until("the worker is ready", TIMEOUT, async || ready(worker).await).await?;
    done(worker, Order::EndRestart(store)).await
}

async fn ready(worker: &str) -> Option<()> {
    let answer = direct().build().ok()?.get(format!("http://{worker}/readyz")).send().await.ok()?;
    answer.status().is_success().then_some(())
}

/// Sends an order, and retries server errors: the meta group's leader may just have been killed.
async fn done(worker: &str, order: Order) -> Result<()> {
    let what = format!("{order:?}");
    let refusal = wait::until(&what, TIMEOUT, async || match client().order(worker, &order).await {
        Ok(()) => Some(None),
        Err(AdminError::Refused(problem)) if problem.status < 500 => Some(Some(problem)),
        Err(_) => None,
    });
    match refusal.await? {
        None => Ok(()),
        Some(refusal) => bail!("{what}: {refusal}"),
    }
}

fn client() -> AdminClient {
    AdminClient::new(direct().build().unwrap_or_default(), Credential::new(CLUSTER_TOKEN))
}

fn id(store: &str) -> Result<StoreId> {
    store.parse().ok().with_context(|| format!("{store} is no store's UUID"))
}
