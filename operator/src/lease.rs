//! Leader election: among several operators, only the holder of the Lease acts.
//!
//! This works like client-go's leader election. The holder renews the Lease. Another operator takes over if it has not
//! seen a renewal for the Lease's duration. Every write includes the version that was read, so that only one of several
//! succeeds.
//!
//! All clocks are monotonic. The holder counts from before it sent its last successful renewal, the others from when
//! they saw it. So a holder stops acting a third of the duration before anybody can take over, even if its process was
//! frozen ([`LeaseGuard`]). A request that it sent just before may still arrive later, so every step must be
//! repeatable.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The timing of a Lease and its renewals.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimings {
    /// How long after the last renewal another operator can take over.
    pub lease_duration: Duration,
    /// How long after the last renewal the holder may act. Must be well below `lease_duration`.
    pub renew_deadline: Duration,
    /// The time between two attempts.
    pub retry_period: Duration,
}

impl Default for LeaseTimings {
    /// The defaults of client-go.
    fn default() -> Self {
        Self {
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
        }
    }
}

/// Whether this process may act: it may until this instant. Clones share the instant.
#[derive(Clone, Debug)]
pub struct LeaseGuard(Arc<Mutex<Instant>>);

impl LeaseGuard {
    /// For a process without competitors, as in tests.
    pub fn always() -> Self {
        Self(Arc::new(Mutex::new(Instant::now() + Duration::from_secs(u32::MAX.into()))))
    }

    fn until(&self) -> Instant {
        *self.0.lock()
    }

    pub fn is_held(&self) -> bool {
        Instant::now() < self.until()
    }

    /// Runs `work` for as long as the Lease is held. None if the Lease was lost before the end. The clock is checked at
    /// every poll, so a process that was frozen does nothing after it wakes up.
    pub async fn run_while_held<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|context| if self.is_held() { work.as_mut().poll(context).map(Some) } else { Poll::Ready(None) }).await
    }
}

/// Acquires and renews a Lease for this process.
pub struct LeaderElector {
    leases: Api<Lease>,
    name: String,
    identity: String,
    timings: LeaseTimings,
    held: LeaseGuard,
    /// The last version of the Lease that was seen, and when it was first seen.
    seen: Option<(Option<String>, Instant)>,
}

/// The result of an attempt to acquire or renew the Lease.
enum Attempt {
    /// This process holds the Lease.
    Succeeded,
    HeldByOther,
    /// Another client changed it at the same time.
    Conflict,
}

impl LeaderElector {
    /// For the Lease called `name`. `identity` is the name of this process as its holder.
    pub fn new(leases: Api<Lease>, name: &str, identity: &str, timings: LeaseTimings) -> Self {
        let held = LeaseGuard(Arc::new(Mutex::new(Instant::now())));
        Self { leases, name: name.to_owned(), identity: identity.to_owned(), timings, held, seen: None }
    }

    /// A handle that says whether this process may act.
    pub fn held(&self) -> LeaseGuard {
        self.held.clone()
    }

    /// Waits until this process holds the Lease.
    pub async fn acquire(&mut self) {
        loop {
            // A lost response must not keep the last remaining operator from acting.
            match timeout(self.timings.renew_deadline, self.try_acquire_or_renew()).await {
                Ok(Ok(Attempt::Succeeded)) => return,
                Ok(Ok(Attempt::HeldByOther | Attempt::Conflict)) => {}
                Ok(Err(error)) => tracing::warn!(%error, "the lease cannot be read or written"),
                Err(_) => tracing::warn!("the API server did not respond in time about the lease"),
            }
            sleep(self.timings.retry_period).await;
        }
    }

    /// Renews the Lease. Returns once it is lost.
    pub async fn keep_renewing(&mut self) {
        loop {
            let until = self.held.until();
            let renewal = async {
                sleep(self.timings.retry_period).await;
                self.try_acquire_or_renew().await
            };
            match timeout_at(until, renewal).await {
                Ok(Ok(Attempt::Succeeded | Attempt::Conflict)) => {}
                Ok(Ok(Attempt::HeldByOther)) => break,
                Ok(Err(error)) => tracing::warn!(%error, "the lease was not renewed"),
                Err(_) => {
                    tracing::warn!("the lease was not renewed in time");
                    break;
                }
            }
        }
        self.stop_acting();
    }

    fn stop_acting(&self) {
        *self.held.0.lock() = Instant::now();
    }

    /// Releases the Lease, so that the next holder does not have to wait.
    pub async fn release(&mut self) {
        self.stop_acting();
        let Ok(Some(mut lease)) = self.leases.get_opt(&self.name).await else { return };
        let Some(spec) = lease.spec.as_mut().filter(|spec| spec.holder_identity.as_deref() == Some(&self.identity))
        else {
            return;
        };
        spec.holder_identity = None;
        if let Err(error) = self.leases.replace(&self.name, &PostParams::default(), &lease).await {
            tracing::debug!(%error, "the lease was not released: it will expire");
        }
    }

    /// Acquires the Lease if it is free or expired, or renews it.
    async fn try_acquire_or_renew(&mut self) -> kube::Result<Attempt> {
        let Some(mut lease) = self.leases.get_opt(&self.name).await? else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            let lease = Lease { metadata, spec: Some(self.lease_spec(None)) };
            let sent = Instant::now();
            return self.record_write(sent, self.leases.create(&PostParams::default(), &lease).await);
        };
        let version = lease.metadata.resource_version.clone();
        let since = match &self.seen {
            Some((seen, since)) if *seen == version => *since,
            _ => Instant::now(),
        };
        self.seen = Some((version, since));
        let spec = lease.spec.unwrap_or_default();
        let holder = spec.holder_identity.as_deref().filter(|holder| !holder.is_empty());
        // A process that still acts must not take the Lease back from a new holder, since it does not know what the new
        // holder has done.
        if holder.is_some_and(|holder| holder != self.identity)
            && (self.held.is_held() || since.elapsed() < self.timings.lease_duration)
        {
            return Ok(Attempt::HeldByOther);
        }
        lease.spec = Some(self.lease_spec(Some(spec)));
        let sent = Instant::now();
        // The request includes the version that was read, so it fails if another client wrote meanwhile.
        self.record_write(sent, self.leases.replace(&self.name, &PostParams::default(), &lease).await)
    }

    fn record_write(&self, sent: Instant, answer: kube::Result<Lease>) -> kube::Result<Attempt> {
        match answer {
            Ok(_) => {
                *self.held.0.lock() = sent + self.timings.renew_deadline;
                Ok(Attempt::Succeeded)
            }
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(Attempt::Conflict),
            Err(error) => Err(error),
        }
    }

    fn lease_spec(&self, was: Option<LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let was = was.unwrap_or_default();
        let renewal = was.holder_identity.as_deref() == Some(&self.identity);
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(self.timings.lease_duration.as_secs()).ok(),
            acquire_time: if renewal { was.acquire_time } else { Some(now.clone()) },
            renew_time: Some(now),
            lease_transitions: Some(was.lease_transitions.unwrap_or_default() + i32::from(!renewal)),
            ..LeaseSpec::default()
        }
    }
}
