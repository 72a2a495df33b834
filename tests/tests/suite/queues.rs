//! Job queues through the HTTP API: every way to use them, and that no job is lost while workers are killed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, ClusterConfig, Role, TIMEOUT};
use raftduck_tests::jobs::JobLoad;
use raftduck_tests::launch::TOKEN;
use raftduck_tests::wait;
use raftduck_wire::client::direct;
use raftduck_wire::client::{ClientError, JobAction, KeyIs};
use raftduck_wire::http::{CompleteRequest, FailRequest, JobState, LeaseRequest, NewJob};
use reqwest::Method;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

/// A plain HTTP client, like `curl`.
struct PlainClient {
    http: reqwest::Client,
    base: String,
}

impl PlainClient {
    async fn ask(&self, method: Method, path: &str, body: Value) -> Result<(u16, Value)> {
        let request = self.http.request(method, format!("{}/v1/queues{path}", self.base)).bearer_auth(TOKEN);
        let response = if body.is_null() { request } else { request.json(&body) }.send().await?;
        let status = response.status().as_u16();
        let text = response.text().await?;
        Ok((status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
    }

    async fn post(&self, path: &str, body: Value) -> Result<(u16, Value)> {
        self.ask(Method::POST, path, body).await
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn jobs_are_added_completed_and_managed() -> Result<()> {
    let cluster = Cluster::start().await?;
    let plain = PlainClient { http: direct().build()?, base: cluster.url().to_owned() };
    let events = plain.http.get(format!("{}/v1/queues/mail/events", plain.base)).bearer_auth(TOKEN).send().await?;

    // A client waits before there is a job.
    let wanted = json!({"max": 2, "wait_ms": 20_000, "lease_ms": 60_000, "holder": "worker-7"});
    let waiting = plain.post("/mail/lease", wanted);
    let payload = json!({"to": "ada", "n": 12345678901234567890_u64});
    let adding = plain.post("/mail/jobs", json!({"payload": payload, "priority": 5}));
    let (leased, added) = tokio::try_join!(waiting, adding)?;
    ensure!(added.0 == 200 && leased.0 == 200, "{added:?} {leased:?}");
    let job = leased.1["jobs"][0].clone();
    ensure!(job["id"] == added.1["jobs"][0]["id"] && job["payload"]["n"] == 12345678901234567890_u64, "{job}");
    let path = |action: &str| format!("/mail/jobs/{}/{action}", job["id"].as_str().unwrap_or_default());
    let lease = &job["lease"];
    ensure!(plain.post(&path("extend"), json!({"lease": lease, "lease_ms": 60_000})).await?.0 == 204);
    let (status, problem) = plain.post(&path("complete"), json!({"lease": 0})).await?;
    ensure!(status == 409 && problem["code"] == "lease_over", "{status} {problem}");
    // Repeated, as after a lost response.
    for _ in 0..2 {
        ensure!(plain.post(&path("complete"), json!({"lease": lease, "result": [1.50]})).await?.0 == 204);
    }
    let (_, done) = plain.ask(Method::GET, path("").trim_end_matches('/'), Value::Null).await?;
    ensure!(done["state"] == "done" && done["result"] == json!([1.50]), "{done}");
    ensure!(done["holder"] == "worker-7" && done["started_at"].is_string(), "{done}");

    // The events that a listening client receives.
    let heard = async {
        let (mut events, mut text) = (events, String::new());
        while let Some(chunk) = events.chunk().await? {
            text.push_str(&String::from_utf8_lossy(&chunk));
            if text.contains("\"done\"") {
                break;
            }
        }
        anyhow::Ok(text)
    };
    let heard = tokio::time::timeout(TIMEOUT, heard).await??;
    // The job was leased as soon as it was added, since a client was waiting for it.
    let order = ["\"running\"", "\"done\""].map(|state| heard.find(state));
    ensure!(order.is_sorted() && order[0].is_some(), "{heard}");

    // A job that ran out of attempts is dead, and can be requeued.
    let (_, added) = plain.post("/mail/jobs", json!([{"payload": 1, "attempts": 1}])).await?;
    let dead = added["jobs"][0]["id"].as_str().context("no id")?.to_owned();
    let (_, leased) = plain.post("/mail/lease", Value::Null).await?;
    let lease = &leased["jobs"][0]["lease"];
    plain.post(&format!("/mail/jobs/{dead}/fail"), json!({"lease": lease, "error": "no such address"})).await?;
    let (_, listed) = plain.ask(Method::GET, "/mail/jobs?state=dead", Value::Null).await?;
    ensure!(listed["jobs"][0]["failures"][0]["error"] == "no such address", "{listed}");
    let (status, requeued) = plain.post("/mail/requeue", json!({"state": "dead"})).await?;
    ensure!(status == 200 && requeued == json!({"requeued": 1, "more": false}), "{status} {requeued}");
    ensure!(plain.post(&format!("/mail/jobs/{dead}/requeue"), Value::Null).await?.0 == 204);
    let (_, queue) = plain.ask(Method::GET, "/mail", Value::Null).await?;
    ensure!(queue["jobs"] == json!({"ready": 1, "done": 1}), "{queue}");

    // Leased jobs can be completed together, and each has an outcome of its own.
    plain.post("/many/jobs", json!([{"payload": 1}, {"payload": 2}])).await?;
    let (_, leased) = plain.post("/many/lease", json!({"max": 2})).await?;
    let [first, second] = [0_usize, 1].map(|place| &leased["jobs"][place]);
    let ended = json!([{"id": first["id"], "lease": first["lease"], "result": 7}, {"id": second["id"], "lease": 0}]);
    let (status, completed) = plain.post("/many/complete", ended).await?;
    ensure!(status == 200 && completed["jobs"][0] == json!({"id": first["id"]}), "{status} {completed}");
    ensure!(completed["jobs"][1]["problem"]["code"] == "lease_over", "{completed}");
    let (_, queue) = plain.ask(Method::GET, "/many", Value::Null).await?;
    ensure!(queue["jobs"] == json!({"running": 1, "done": 1}), "{queue}");

    // Jobs can be cancelled together and, once they do not run, deleted.
    plain.post("/wrong/jobs", json!([{"payload": 1}, {"payload": 2}])).await?;
    let (status, cancelled) = plain.post("/wrong/cancel", json!({"state": "ready"})).await?;
    ensure!(status == 200 && cancelled == json!({"cancelled": 2, "more": false}), "{status} {cancelled}");
    let (_, listed) = plain.ask(Method::GET, "/wrong/jobs?state=cancelled", Value::Null).await?;
    let wrong = format!("/wrong/jobs/{}", listed["jobs"][0]["id"].as_str().context("no id")?);
    ensure!(plain.ask(Method::DELETE, &wrong, Value::Null).await?.0 == 204);
    let (status, problem) = plain.ask(Method::GET, &wrong, Value::Null).await?;
    ensure!(problem["code"] == "no_such_job", "{status} {problem}");

    let schedule = json!({"every_ms": 3_600_000, "job": {"payload": {"n": 7}, "attempts": 3}});
    ensure!(plain.ask(Method::PUT, "/mail/schedules/digest", schedule.clone()).await?.0 == 204);
    let (_, found) = plain.ask(Method::GET, "/mail/schedules/digest", Value::Null).await?;
    ensure!(found == schedule, "{found}");

    ensure!(plain.ask(Method::PUT, "/mail", json!({"draining": true})).await?.0 == 204);
    for (method, path, body, code) in [
        (Method::POST, "/mail/jobs", json!({"payload": 1}), "queue_draining"),
        (Method::POST, "/mail/jobs", json!({"payloads": 1}), "bad_body"),
        (Method::POST, "/mail/jobs", json!([]), "bad_request"),
        (Method::POST, "/mail/jobs", Value::Null, "bad_body"),
        (Method::POST, "/other/jobs", json!({"run_at": "tomorrow"}), "bad_request"),
        (Method::POST, "/a%20b/jobs", json!({"payload": 1}), "bad_request"),
        (Method::POST, "/mail/lease", json!({"max": 0}), "bad_request"),
        (Method::POST, "/mail/lease", json!({"holder": "x".repeat(101)}), "bad_request"),
        (Method::POST, "/mail/jobs/1/complete", json!({"lease": 1}), "bad_request"),
        (Method::POST, "/mail/requeue", json!({"state": "running"}), "bad_request"),
        (Method::POST, "/mail/complete", json!([]), "bad_request"),
        (Method::POST, "/mail/cancel", json!({"state": "done"}), "bad_request"),
        (Method::POST, &format!("/mail/jobs/{dead}/explode"), Value::Null, "not_found"),
        (Method::GET, &format!("/other/jobs/{dead}"), Value::Null, "no_such_job"),
        (Method::GET, "/mail/schedules/none", Value::Null, "no_such_schedule"),
        (Method::DELETE, "/mail/schedules/none", Value::Null, "no_such_schedule"),
        (Method::PUT, "/mail/schedules/s", json!({"cron": "never", "job": {}}), "bad_request"),
        (Method::PUT, "/mail", json!({"rate": {"jobs": 0, "per_ms": 1}}), "bad_request"),
    ] {
        let (status, problem) = plain.ask(method.clone(), path, body).await?;
        ensure!(problem["code"] == code, "{method} {path}: {status} {problem}");
    }
    // The keys in which queues are stored are not listed among the users' keys.
    let listed = cluster.retrying_client()?.keys("", "", 100).await?;
    ensure!(listed.keys.is_empty() && !listed.more, "{listed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn without_memory_new_jobs_are_refused_but_leased_ones_can_end() -> Result<()> {
    let cluster = Cluster::start_with(ClusterConfig { worker_memory: "256MiB", ..ClusterConfig::default() }).await?;
    let client = cluster.retrying_client()?;
    let small = || NewJob::new(RawValue::NULL.to_owned());
    client.add_jobs("mail", &[small(), small()], None).await?;
    let lease = LeaseRequest { max: 2, lease_ms: 3_600_000, ..LeaseRequest::default() };
    let [held, other] = <[_; 2]>::try_from(client.lease("mail", &lease).await?).ok().context("not two jobs")?;
    let value = "x".repeat(1_040_000);
    client.put("mail/lock", value.clone(), KeyIs::Anything).await?;
    let large = [NewJob::new(to_raw_value(&"x".repeat(1_000_000))?)];
    // A job counts twice for a moment while it is applied, and followers' reports are a second old. So after the first
    // refusals, there may be room again.
    let mut refusals = 0;
    while refusals < 6 {
        let Err(refused) = client.add_jobs("mail", &large, None).await else {
            refusals = 0;
            continue;
        };
        ensure!(refused.code() == Some("memory_full"), "{refused}");
        refusals += 1;
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    // Existing values can still be overwritten, or every lock would expire.
    client.put("mail/lock", value.clone(), KeyIs::Anything).await?;
    let refused = client.put("mail/other", value, KeyIs::Anything).await.err();
    ensure!(refused.as_ref().and_then(ClientError::code) == Some("memory_full"), "{refused:?}");
    let (lease, error) = (held.lease.unwrap_or_default(), "x".repeat(1_200_000));
    let fail = JobAction::Fail(FailRequest { lease, error, dead: true, delay_ms: None });
    client.act("mail", &held.id, &fail).await?;
    let dead = client.job("mail", &held.id).await?;
    ensure!(dead.state == JobState::Dead && dead.failures[0].error.len() < 200, "{dead:?}");
    let (lease, result) = (other.lease.unwrap_or_default(), Some(to_raw_value(&"x".repeat(1_040_000))?));
    client.act("mail", &other.id, &JobAction::Complete(CompleteRequest { lease, result })).await?;
    let done = client.job("mail", &other.id).await?;
    ensure!(done.state == JobState::Done && done.result_dropped && done.result.is_none(), "{:?}", done.state);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: cargo xtask stress"]
async fn stress_every_job_is_done_once_whichever_store_is_killed() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let load = JobLoad::start(&[cluster.client(Duration::from_secs(10))?], 7, 6).await?;
    for worker in 0..3 {
        let done = load.completed();
        wait::until("jobs are done", TIMEOUT, async || (load.completed() > done + 300).then_some(())).await?;
        cluster.process(Role::Worker(worker))?.kill()?;
        let done = load.completed();
        wait::until("progress without the worker", TIMEOUT, async || (load.completed() > done + 100).then_some(()))
            .await?;
        cluster.restart().await?;
    }
    cluster.kill_all()?;
    cluster.restart().await?;
    let done = load.stop().await.with_context(|| cluster.logs())?;
    println!("{} jobs under {} leases", done.jobs, done.leases);
    Ok(())
}
