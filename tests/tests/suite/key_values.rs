//! Keys and values through the HTTP API: every way to read and write them, and their durability while workers are
//! killed.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::counters::{COUNTERS, Counters};
use raftduck_tests::launch::TOKEN;
use raftduck_tests::metrics::Metrics;
use raftduck_tests::wait;
use raftduck_wire::client::{KeyIs, direct};
use raftduck_wire::http::KeyWatchRequest;
use reqwest::Method;
use serde_json::{Value, json};

/// A plain HTTP client, like `curl`.
struct PlainClient {
    http: reqwest::Client,
    base: String,
}

impl PlainClient {
    async fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Result<(u16, Value)> {
        let mut request = self.http.request(method, format!("{}{path}", self.base)).bearer_auth(TOKEN);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.body(body.to_owned()).send().await?;
        let status = response.status().as_u16();
        let text = response.text().await?;
        Ok((status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_writes_take_lists_of_entity_tags() -> Result<()> {
    let cluster = Cluster::start().await?;
    let plain = PlainClient { http: direct().build()?, base: cluster.url().to_owned() };
    let put = async |headers: &[(&str, &str)], value| plain.ask(Method::PUT, "/v1/kv/a", headers, value).await;
    let others = r#""999999", "other""#;
    let listed = &*format!("{others}, \"{}\"", put(&[], "1").await?.1["revision"]);
    for (name, statuses) in [("if-match", [200, 200, 412, 200]), ("if-none-match", [304, 304, 200, 200])] {
        for (tags, wanted) in ["*", listed, others, "malformed"].into_iter().zip(statuses) {
            let (status, body) = plain.ask(Method::GET, "/v1/kv/a", &[(name, tags)], "").await?;
            ensure!(status == wanted, "{name}: {tags}: {status} {body}");
        }
    }
    ensure!(put(&[("if-match", others)], "2").await?.0 == 412);
    ensure!(put(&[("if-none-match", listed)], "2").await?.0 == 412);
    let once = [("if-match", listed), ("idempotency-key", "once")];
    let (first, retry) = (put(&once, "3").await?, put(&once, "3").await?);
    ensure!(first.0 == 200 && retry == first, "{first:?} {retry:?}");
    ensure!(put(&[("if-match", listed)], "4").await?.0 == 412);
    ensure!(plain.ask(Method::GET, "/v1/kv/a", &[], "").await?.1 == 3);
    ensure!(put(&[("if-none-match", listed)], "5").await?.0 == 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_read_and_written_in_every_way_that_is_documented() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let plain = PlainClient { http: direct().build()?, base: cluster.url().to_owned() };
    let (get, put, post, delete) = (Method::GET, Method::PUT, Method::POST, Method::DELETE);
    let (status, answer) = plain.ask(put.clone(), "/v1/kv/users/J%C3%BCrgen", &[], "{\"age\": 50}").await?;
    ensure!(status == 200 && answer["key"] == "users/Jürgen", "{status} {answer}");
    let tag = format!("\"{}\"", answer["revision"]);
    let (status, answer) = plain.ask(get.clone(), "/v1/kv/users/J%C3%BCrgen", &[], "").await?;
    ensure!(status == 200 && answer == json!({"age": 50}), "{status} {answer}");

    // A value is changed only if it is still the one that was read, and a retry changes nothing.
    let change = |tag: String, value: &'static str| {
        let plain = &plain;
        async move { plain.ask(Method::PUT, "/v1/kv/users/J%C3%BCrgen", &[("if-match", &tag)], value).await }
    };
    ensure!(change(tag.clone(), "51").await?.0 == 200);
    let (status, problem) = change(tag, "52").await?;
    ensure!(status == 412 && problem["code"] == "condition_failed", "{status} {problem}");
    ensure!(plain.ask(put.clone(), "/v1/kv/users/J%C3%BCrgen", &[("if-none-match", "*")], "53").await?.0 == 412);
    for _ in 0..2 {
        let once = [("if-none-match", "*"), ("idempotency-key", "make-lock")];
        ensure!(plain.ask(put.clone(), "/v1/kv/lock", &once, "me").await?.0 == 200, "a repeated request failed");
    }
    let (status, problem) = plain.ask(put.clone(), "/v1/kv/lock", &[("idempotency-key", "make-lock")], "you").await?;
    ensure!(status == 422 && problem["code"] == "idempotency_key_reused", "{status} {problem}");

    let transaction = json!({
        "if": [{"key": "lock", "value": "me"}],
        "then": [{"key": "lock", "base64": "/w=="}],
        "else": [{"key": "lock"}],
    });
    let (status, answer) = plain.ask(post.clone(), "/v1/kv", &[], &transaction.to_string()).await?;
    ensure!(status == 200 && answer["held"] == true, "{status} {answer}");
    let (status, answer) = plain.ask(get.clone(), "/v1/kv?limit=1", &[], "").await?;
    ensure!(status == 200 && answer["keys"][0]["base64"] == "/w==" && answer["more"] == true, "{status} {answer}");
    let (_, answer) = plain.ask(get.clone(), "/v1/kv?prefix=users/", &[], "").await?;
    ensure!(answer["keys"][0]["value"] == "51" && answer["more"] == false, "{answer}");
    let (_, answer) = plain.ask(get.clone(), "/v1/kv?prefix=users/&keys_only=true", &[], "").await?;
    ensure!(answer["keys"][0]["revision"].is_u64() && answer["keys"][0].get("value").is_none(), "{answer}");
    let (_, answer) = plain.ask(post.clone(), "/v1/kv", &[], &transaction.to_string()).await?;
    ensure!(answer["held"] == false, "{answer}");
    ensure!(plain.ask(get.clone(), "/v1/kv/lock", &[], "").await?.0 == 404);
    ensure!(plain.ask(delete.clone(), "/v1/kv/users/J%C3%BCrgen", &[], "").await?.0 == 200);

    // A value that expires, and one that was changed before it did.
    for key in ["short/a", "short/b"] {
        ensure!(plain.ask(put.clone(), &format!("/v1/kv/{key}?ttl_ms=1500"), &[], "1").await?.0 == 200);
    }
    ensure!(plain.ask(put.clone(), "/v1/kv/short/b", &[], "2").await?.0 == 200);
    wait::until("the value ends", TIMEOUT, async || {
        let (status, _) = plain.ask(Method::GET, "/v1/kv/short/a", &[], "").await.ok()?;
        (status == 404).then_some(())
    })
    .await?;
    ensure!(plain.ask(get.clone(), "/v1/kv/short/b", &[], "").await?.1 == 2, "a value ended that was changed");

    // Values that expire with another key. None can be added after that key has expired.
    ensure!(plain.ask(put.clone(), "/v1/kv/short/lease?ttl_ms=3000", &[], "me").await?.0 == 200);
    let leased = |key: &str, value: &str| json!({"key": key, "value": value, "lease": "short/lease"});
    let transaction = json!({"then": [leased("short/c", "1"), leased("short/d", "1")]}).to_string();
    let (status, answer) = plain.ask(post.clone(), "/v1/kv", &[], &transaction).await?;
    ensure!(status == 200 && answer["held"] == true, "{status} {answer}");
    wait::until("the lease ends", TIMEOUT, async || {
        let (status, _) = plain.ask(Method::GET, "/v1/kv/short/lease", &[], "").await.ok()?;
        (status == 404).then_some(())
    })
    .await?;
    let (_, answer) = plain.ask(get.clone(), "/v1/kv?prefix=short/", &[], "").await?;
    ensure!(answer["keys"].as_array().map(Vec::len) == Some(1), "only short/b has no end: {answer}");
    let (status, problem) = plain.ask(put.clone(), "/v1/kv/short/c?lease=short/lease", &[], "1").await?;
    ensure!(status == 412 && problem["code"] == "condition_failed", "{status} {problem}");

    // Invalid requests get a reason, and write nothing.
    for (method, path, headers, body, code) in [
        (&put, "/v1/kv/a", vec![("if-match", "yesterday")], "1".to_owned(), "bad_request"),
        (&put, "/v1/kv/a", vec![], "x".repeat((1 << 20) + 1), "too_large"),
        (&put, &*format!("/v1/kv/{}", "k".repeat(1_025)), vec![], "1".to_owned(), "bad_request"),
        (&post, "/v1/kv", vec![], json!({"then": [{"key": "a"}, {"key": "b/c"}]}).to_string(), "bad_request"),
        (&post, "/v1/kv", vec![], json!({"if": [{"key": "a"}]}).to_string(), "bad_request"),
        (&post, "/v1/kv", vec![], json!({}).to_string(), "bad_request"),
        (&post, "/v1/kv", vec![], "{".to_owned(), "bad_body"),
        (&put, "/v1/kv/a?ttl_ms=0", vec![], "1".to_owned(), "bad_request"),
        (&put, "/v1/kv/a?ttl_ms=9&lease=a/b", vec![], "1".to_owned(), "bad_request"),
        (&put, "/v1/kv/a?lease=b", vec![], "1".to_owned(), "bad_request"),
        (&put, "/v1/kv/a?lease=", vec![], "1".to_owned(), "bad_request"),
        (&post, "/v1/kv", vec![], json!({"else": [leased("short/c", "1")]}).to_string(), "bad_request"),
        (&post, "/v1/kv/watch", vec![], json!({"prefix": "a"}).to_string(), "bad_request"),
        (&post, "/v1/kv/watch", vec![], json!({"prefix": "a/", "key": "a/b"}).to_string(), "bad_request"),
        (&post, "/v1/kv/watch", vec![], "{}".to_owned(), "bad_request"),
        (&post, "/v1/kv/b", vec![], "{}".to_owned(), "not_found"),
        (&get, "/v1/kv?limit=0", vec![], String::new(), "bad_request"),
        (&get, "/v1/kv/a", vec![], String::new(), "no_such_key"),
    ] {
        let (status, problem) = plain.ask(method.clone(), path, &headers, &body).await?;
        ensure!(problem["code"] == code, "{method} {path}: {status} {problem}");
    }

    // The `/command` endpoint of an earlier key-value store, on the gateway and on every worker.
    let command = |body: Value| {
        let plain = &plain;
        async move { anyhow::Ok(plain.ask(Method::POST, "/command", &[], &body.to_string()).await?.1) }
    };
    ensure!(command(json!({"type": "SET", "key": "old", "value": "way"})).await?["success"] == true);
    for address in cluster.worker_addresses() {
        let worker = PlainClient { http: plain.http.clone(), base: format!("http://{address}") };
        let (_, answer) = worker.ask(post.clone(), "/command", &[], r#"{"type": "GET", "key": "old"}"#).await?;
        ensure!(answer == json!({"success": true, "result": "way", "error": null}), "{address}: {answer}");
        let (_, status) = worker.ask(get.clone(), "/raft/status", &[], "").await?;
        let known = ["leader", "follower"].iter().any(|state| status["state"] == *state);
        ensure!(
            known && status["node_id"] == **address && status["peers"].as_array().map(Vec::len) == Some(2),
            "{status}"
        );
        let [applied, committed, entries] =
            ["last_applied", "commit_index", "log_length"].map(|field| status[field].as_u64());
        ensure!(applied.is_some() && applied <= committed && committed < entries, "{status}");
        let metrics = Metrics::of(address).await?;
        let (held, limit) = (metrics.value("raftduck_value_bytes")?, metrics.value("raftduck_value_limit_bytes")?);
        ensure!(0.0 < held && held < limit, "keys take {held} of {limit} bytes");
    }
    command(json!({"type": "DELETE", "key": "old"})).await?;
    ensure!(command(json!({"type": "GET", "key": "old"})).await?["result"].is_null());
    let bytes = json!({"then": [{"key": "old", "base64": "/w=="}]}).to_string();
    ensure!(plain.ask(post.clone(), "/v1/kv", &[], &bytes).await?.0 == 200);
    let answer = command(json!({"type": "GET", "key": "old"})).await?;
    ensure!(answer["success"] == false && answer["code"] == "not_acceptable", "bytes were returned as text: {answer}");
    for (token, body, code) in [
        (TOKEN, "{", "bad_body"),
        (TOKEN, r#"{"type": "SET", "key": "old"}"#, "bad_body"),
        ("nobody's", "{}", "unauthorized"),
    ] {
        let request = plain.http.post(format!("{}/command", plain.base)).bearer_auth(token).body(body);
        let answer: Value = request.send().await?.json().await?;
        let (success, result) = (&answer["success"], answer.get("result"));
        ensure!(*success == false && result == Some(&Value::Null) && answer["code"] == code, "{answer}");
        ensure!(answer["error"].as_str().is_some_and(|error| error.contains(code)), "{answer}");
    }

    // Who reads first and then watches from there misses no change, even of a key that did not exist.
    let client = cluster.retrying_client()?;
    let missing = plain.http.get(format!("{}/v1/kv/awaited", plain.base)).bearer_auth(TOKEN).send().await?;
    let after = missing.headers().get("x-raftduck-applied").context("no revision")?.to_str()?.parse()?;
    for key in ["awaited/not", "awaited"] {
        client.put(key, "1", KeyIs::Absent).await?;
    }
    let mut watch = client.watch(KeyWatchRequest { prefix: None, key: Some("awaited".to_owned()), after: Some(after) });
    let told = tokio::time::timeout(TIMEOUT, watch.next()).await??;
    ensure!(told.changes.len() == 1 && told.changes[0].key == "awaited", "{told:?}");

    // A read from any replica says how old the data may be.
    let (_, answer) = plain.ask(get.clone(), "/v1/kv?prefix=short/", &[], "").await?;
    ensure!(answer["applied"].is_u64() && answer.get("leader_heard_ms").is_none(), "{answer}");
    let (_, answer) = plain.ask(get.clone(), "/v1/kv?prefix=short/&consistency=stale", &[], "").await?;
    ensure!(answer["applied"].is_u64() && answer["leader_heard_ms"].is_u64(), "{answer}");
    for worker in 1..3 {
        cluster.process(Role::Worker(worker))?.kill()?;
    }
    wait::until("a replica without a leader says so", TIMEOUT, async || {
        let request = plain.http.get(format!("{}/v1/kv/short/b?consistency=stale", plain.base)).bearer_auth(TOKEN);
        let answer = request.send().await.ok()?;
        let told = |name: &str| answer.headers().get(name)?.to_str().ok()?.parse::<u64>().ok();
        let silent = told("x-raftduck-leader-heard-ms")? > 2_000;
        (answer.status() == 200 && told("x-raftduck-applied")? > 0 && silent).then_some(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn concurrent_counters_are_exact_whichever_store_is_killed() -> Result<()> {
    let (mut cluster, client) = Cluster::start().await?.with_client()?;
    let mut counters = Counters::start(&[client.clone(), client.clone(), client.clone()]);
    for worker in 0..3 {
        let steps = counters.steps();
        wait::until("the counters grow", TIMEOUT, async || (counters.steps() > steps + 100).then_some(())).await?;
        cluster.process(Role::Worker(worker))?.kill()?;
        let steps = counters.steps();
        wait::until("progress without the worker", TIMEOUT, async || (counters.steps() > steps + 50).then_some(()))
            .await?;
        cluster.restart().await?;
    }
    let steps = counters.stop().await.with_context(|| cluster.logs())?;
    // What was only in memory is restored from the log.
    cluster.kill_all()?;
    cluster.restart().await?;
    let mut found = 0;
    for counter in 0..COUNTERS {
        let stored = client.keys(&format!("counter-{counter}/step-"), "", 10_000).await?.keys;
        let expected = (1..=stored.len()).map(|step| Some(step.to_string()));
        ensure!(stored.iter().map(|step| step.value.clone()).eq(expected), "counter {counter}: {stored:?}");
        let count = client.value(&format!("counter-{counter}/count")).await?.context("no counter")?.0;
        ensure!(count == stored.len().to_string(), "counter {counter} is at {count:?} after {} steps", stored.len());
        found += stored.len() as u64;
    }
    ensure!(found == steps, "{found} of {steps} steps are stored");
    client.put("counter-0/count", "0", KeyIs::Anything).await?;
    let reader = cluster.client(Duration::from_secs(10))?.with_token(Some("another".to_owned()));
    let refused = reader.value("counter-0/count").await.err().and_then(|error| error.code().map(str::to_owned));
    ensure!(refused.as_deref() == Some("unauthorized"), "{refused:?}");
    Ok(())
}
