//! A client's job queues. Each call checks the token's role, and that it may use the queue.

use futures::stream::{self, StreamExt};
use raftduck_cluster::keys::changes::{KeyFilter, Kind, Watcher};
use raftduck_cluster::query_log::Logged;
use raftduck_jobs::{Call, JobId, QueueRefusal, Record, Reply, Request, check_name, job_key_prefix, parse_schedule};
use raftduck_model::access::Privileges;
use raftduck_model::kv::KeyEvent;
use raftduck_request::caller::Target;
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{
    CompleteRequest, Consistency, JobState, NewJob, QueueInfo, STATEMENTS, Schedule, StatementJob, path,
};

use super::Session;
use crate::jobs::statements::{check_requeue, done_already};
use crate::jobs::{self, admission, author};

/// How many jobs of a request are completed at the same time. They share batches and proposals.
const COMPLETED_AT_ONCE: usize = 128;

impl Session {
    /// Executes a call to a queue. All calls may be retried.
    pub async fn call_queue(&self, queue: String, call: Call) -> Result<Reply, Problem> {
        let logged = if queue == STATEMENTS { self.log_statements(&call) } else { Vec::new() };
        let reply = self.checked_call(queue, call).await;
        logged.into_iter().for_each(|logged| logged.end(reply.as_ref().map(|_| None)));
        reply
    }

    /// Begins an entry for each statement that the call stores, or the schedule that it deletes. Runs get their own.
    fn log_statements(&self, call: &Call) -> Vec<Logged> {
        let log = |kind, job: &NewJob| {
            let parsed = serde_json::from_str::<StatementJob>(job.payload.get());
            self.log(kind, parsed.as_ref().map_or(job.payload.get(), |parsed| parsed.sql.as_str()))
        };
        match call {
            Call::Add { jobs, .. } => jobs.iter().map(|job| log("ENQUEUE", job)).collect(),
            Call::Schedule(_, schedule) => vec![log("SCHEDULE", &schedule.job)],
            // As a DROP, it is audited at every level.
            Call::Unschedule(name) => vec![self.log("DROP SCHEDULE", name)],
            _ => Vec::new(),
        }
    }

    async fn checked_call(&self, queue: String, call: Call) -> Result<Reply, Problem> {
        let needed = match call {
            Call::Add { .. } => Privileges::INSERT,
            _ if call.is_read() => Privileges::SELECT,
            _ => Privileges::UPDATE,
        };
        match self.require_for(needed, Target::Queue(&queue)) {
            Err(refusal) if queue == STATEMENTS => Box::pin(self.call_for_own(call, refusal)).await,
            admitted => {
                admitted?;
                self.send_call(queue, call).await
            }
        }
    }

    /// A user who may only add statements also sees and changes those of their roles.
    async fn call_for_own(&self, call: Call, refusal: Problem) -> Result<Reply, Problem> {
        let bearer = self.bearer();
        let may_add = self.require_for(Privileges::INSERT, Target::Queue(STATEMENTS)).is_ok();
        let Some(acting) = bearer.acting.as_ref().filter(|_| may_add) else { return Err(refusal) };
        let is_own = |author: &Option<String>| {
            author.as_ref().is_some_and(|name| acting.rights.has_role(name) && acting.access.roles.contains_key(name))
        };
        let send = |call| self.send_call(STATEMENTS.to_owned(), call);
        let is_allowed = match &call {
            Call::Look | Call::Jobs { .. } => true,
            Call::Job(id) | Call::Cancel(id) | Call::Requeue(id) | Call::Delete(id) => {
                matches!(send(Call::Job(*id)).await?, Reply::Jobs(jobs) if jobs.iter().all(|job| is_own(&job.author)))
            }
            Call::Schedule(name, _) | Call::Unschedule(name) => match send(Call::Look).await? {
                Reply::Queues(all) => {
                    all.iter().filter_map(|queue| queue.schedules.get(name)).all(|old| is_own(&old.author))
                }
                _ => false,
            },
            _ => false,
        };
        let mut reply = if is_allowed { send(call).await? } else { return Err(refusal) };
        match &mut reply {
            // They keep their places, by which a listing goes on.
            Reply::Jobs(jobs) => jobs.iter_mut().filter(|job| !is_own(&job.author)).for_each(|job| {
                (job.payload, job.result, job.unique, job.failures) = Default::default();
            }),
            Reply::Queues(all) => all.iter_mut().for_each(|queue| queue.schedules.retain(|_, it| is_own(&it.author))),
            _ => {}
        }
        Ok(reply)
    }

    async fn send_call(&self, queue: String, call: Call) -> Result<Reply, Problem> {
        self.check_call(&queue, &call).await?;
        let gateway = self.gateway();
        match call {
            Call::Lease(lease) => jobs::lease(&gateway.control, queue, lease, &gateway.stop).await,
            call => {
                let author = (queue == STATEMENTS).then(|| Box::new(author::of(&self.bearer())));
                jobs::call(&gateway.control, Request { queue, call, author }, gateway.control.deadline()).await
            }
        }
    }

    /// Refuses statements that the token may not have run, and calls that are not for clients.
    async fn check_call(&self, queue: &str, call: &Call) -> Result<(), Problem> {
        let (gateway, bearer) = (self.gateway(), &*self.bearer());
        match call {
            Call::Add { jobs, .. } => jobs.iter().try_for_each(|job| admission::check(bearer, queue, job)),
            Call::Schedule(_, schedule) => {
                admission::check(bearer, queue, &schedule.job)?;
                Box::pin(admission::check_schedule(gateway, bearer, queue, &schedule.job)).await
            }
            Call::Requeue(id) if queue == STATEMENTS => {
                admission::check_bounds(bearer, queue)?;
                Box::pin(check_requeue(&gateway.control, *id)).await
            }
            Call::RequeueAll(state) if queue == STATEMENTS => {
                admission::check_bounds(bearer, queue)?;
                if *state == JobState::Done { Err(done_already()) } else { Ok(()) }
            }
            Call::Queues | Call::CompleteInShort(..) | Call::Restore { .. } => {
                Err(Problem::new(Code::Forbidden, "only the cluster itself makes this call"))
            }
            _ => Ok(()),
        }
    }

    /// Completes leased jobs, each by a call of its own. So stores of the release before can serve it, and if there is
    /// no room for all results, only some are dropped.
    pub async fn complete_jobs(
        &self,
        queue: &str,
        leased: Vec<(JobId, CompleteRequest)>,
    ) -> Result<Vec<Result<Reply, Problem>>, Problem> {
        self.require_for(Privileges::UPDATE, Target::Queue(queue))?;
        let control = &self.gateway().control;
        let deadline = control.deadline();
        let complete =
            |(id, request)| jobs::call(control, Request::new(queue.to_owned(), Call::Complete(id, request)), deadline);
        Ok(stream::iter(leased.into_iter().map(complete)).buffered(COMPLETED_AT_ONCE).collect().await)
    }

    /// The state of all queues, by name.
    pub async fn queues(&self) -> Result<Vec<QueueInfo>, Problem> {
        self.require_for(Privileges::SELECT, Target::Path(path::QUEUES))?;
        let control = &self.gateway().control;
        jobs::queues(control, control.deadline()).await
    }

    /// A schedule as it is stored, which any replica can read, also one of the release before.
    pub async fn schedule(&self, queue: &str, name: String) -> Result<Schedule, Problem> {
        if let Err(refusal) = self.require_to_read(queue) {
            let own = if queue == STATEMENTS {
                Box::pin(self.call_for_own(Call::Look, refusal.clone())).await?
            } else {
                Reply::Done
            };
            matches!(own, Reply::Queues(all) if all.iter().any(|it| it.schedules.contains_key(&name)))
                .then_some(())
                .ok_or(refusal)?;
        }
        let key = Record::Schedule(name.clone()).key(queue);
        let (found, _) = self.key_reader(Consistency::Linearizable).get_beside(queue, key).await?;
        match found.and_then(|found| parse_schedule(&found.key, &found.value)) {
            Some((_, _, schedule)) => Ok(schedule),
            None => Err(jobs::refused(&QueueRefusal::NoSuchSchedule(name))),
        }
    }

    /// Watches a queue's jobs, after a revision or from now on. Also returns the first changes.
    pub async fn watch_jobs(&self, queue: &str, after: Option<u64>) -> Result<(Watcher, Vec<KeyEvent>), Problem> {
        self.require_to_read(queue)?;
        self.watch(queue, Kind::Jobs, KeyFilter::prefix(job_key_prefix(queue)), after).await
    }

    fn require_to_read(&self, queue: &str) -> Result<(), Problem> {
        self.require_for(Privileges::SELECT, Target::Queue(queue))?;
        check_name(queue).map_err(|detail| Problem::new(Code::BadRequest, detail))
    }
}
