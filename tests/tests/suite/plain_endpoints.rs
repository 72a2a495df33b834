//! The endpoints without SQL: all published examples, and the average while a worker is down.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftduck_tests::cluster::{Cluster, Role, TIMEOUT};
use raftduck_tests::launch::{self, TOKEN};
use raftduck_tests::network::loopback;
use raftduck_tests::process::{Process, children_of};
use raftduck_tests::{port, wait};
use raftduck_wire::client::direct;
use raftduck_wire::http::SqlRequest;
use raftduck_wire::http::plain::{Analytics, Computed, Groups, Newest, Summary};
use reqwest::Method;
use serde_json::{Value, json};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples");

/// A request from an example file, with its variables not yet replaced.
struct Example {
    method: String,
    url: String,
    headers: Vec<(String, String)>,
    body: String,
}

/// The requests in a `.http` file. Each begins with `###`, and an empty line precedes the body.
fn in_http(text: &str) -> Vec<Example> {
    let requests = text.split("\n### ").skip(1).filter_map(|part| part.split_once('\n'));
    let read = |(_, request): (&str, &str)| {
        let (head, body) = request.split_once("\n\n").unwrap_or((request, ""));
        let mut lines = head.trim().lines();
        let (method, url) = lines.next()?.split_once(' ')?;
        let headers = lines.filter_map(|line| line.split_once(": ")).map(|(name, value)| (name.into(), value.into()));
        Some(Example {
            method: method.into(),
            url: url.into(),
            headers: headers.collect(),
            body: body.trim().to_owned(),
        })
    };
    requests.filter_map(read).collect()
}

fn in_postman(text: &str) -> Result<Vec<Example>> {
    let collection: Value = serde_json::from_str(text)?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let items = collection["item"].as_array().context("no requests")?;
    Ok(items
        .iter()
        .map(|item| {
            let request = &item["request"];
            let headers = request["header"].as_array().into_iter().flatten();
            Example {
                method: text(&request["method"]),
                url: text(&request["url"]["raw"]),
                headers: headers.map(|header| (text(&header["key"]), text(&header["value"]))).collect(),
                body: text(&request["body"]["raw"]),
            }
        })
        .collect())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn every_published_example_is_answered() -> Result<()> {
    let cluster = Cluster::start().await?;
    let http = in_http(&fs::read_to_string(format!("{EXAMPLES}/metrics.http"))?);
    let postman = in_postman(&fs::read_to_string(format!("{EXAMPLES}/metrics.postman_collection.json"))?)?;
    ensure!(http.len() >= 12 && postman.len() == http.len(), "{} and {} requests", http.len(), postman.len());
    let worker = format!("http://{}", cluster.worker_addresses()[0]);
    let filled = |text: &str| {
        text.replace("{{control}}", cluster.url()).replace("{{worker}}", &worker).replace("{{token}}", TOKEN)
    };
    let client = direct().build()?;
    for example in http.into_iter().chain(postman) {
        let mut request = client.request(Method::from_bytes(example.method.as_bytes())?, filled(&example.url));
        for (name, value) in &example.headers {
            request = request.header(name, filled(value));
        }
        let reply = request.body(example.body.clone()).send().await?;
        let status = reply.status();
        ensure!(status.is_success(), "{} {}: {status} {}", example.method, example.url, reply.text().await?);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn the_average_is_duckdbs_to_the_last_bit_while_a_worker_is_gone() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let client = direct().build()?;
    let base = cluster.url().to_owned();
    let ask = |method: Method, url: String, body: Value| {
        let request = client.request(method, url).bearer_auth(TOKEN);
        let request = if body.is_null() { request } else { request.json(&body) };
        async move {
            let reply = request.send().await?;
            ensure!(reply.status().is_success(), "{} {}", reply.status(), reply.text().await.unwrap_or_default());
            Ok(reply)
        }
    };
    // The values' sum is exact in any order of additions, but their average is not a binary fraction.
    for number in 0..39 {
        let body = json!({"partition_key": format!("k{number}"), "value": f64::from(number * number) / 8.0});
        let at = match number % 2 {
            0 => base.clone(),
            _ => format!("http://{}", cluster.worker_addresses()[number as usize % 3]),
        };
        ask(Method::POST, format!("{at}/insert"), body).await?;
    }
    for number in 0..20 {
        let tags = json!({"host": format!("h{}", number % 2)});
        ask(Method::POST, format!("{base}/metrics"), json!({"key": "cpu", "value": number, "tags": tags})).await?;
    }
    for (value, timestamp) in [(json!(7), "2026-01-01T00:00:00Z"), (json!("NaN"), "2026-01-02T00:00:00Z")] {
        let body = json!({"metric_name": "odd", "value": value, "timestamp": timestamp});
        ask(Method::POST, format!("{base}/metrics"), body).await?;
    }
    let newest: Newest = ask(Method::GET, format!("{base}/metrics/odd?limit=1"), Value::Null).await?.json().await?;
    ensure!(newest.values == [7.0], "{newest:?}");
    let sql = cluster.retrying_client()?;
    let exact = sql.query(&SqlRequest::new("SELECT CAST(avg(value) AS VARCHAR) FROM points")).await?;
    let exact: f64 = exact.rows[0][0].as_str().context("no average")?.parse()?;

    let mut sum = 0.0;
    let mut count = 0;
    for worker in cluster.worker_addresses() {
        let part: Computed = ask(Method::POST, format!("http://{worker}/compute"), Value::Null).await?.json().await?;
        sum += part.average.unwrap_or_default() * part.count as f64;
        count += part.count;
    }
    ensure!(count == 39 && (sum / 39.0 - exact).abs() < 1e-9, "the workers' parts are {count} values, {sum}");

    // Requests that are small on the wire, but would take more memory than a worker has for them.
    let many = "INSERT INTO metrics SELECT 'many', CAST(range AS DOUBLE), TIMESTAMP '2026-01-01', CAST(NULL AS VARCHAR) \
                FROM range(300000)";
    ask(Method::POST, format!("{base}/v1/sql"), json!({"sql": many})).await?;
    let samples = vec![json!({"key": "", "value": 0}); 250_000];
    let worker = format!("http://{}", cluster.worker_addresses()[0]);
    for (at, method, url, body, status) in [
        (&worker, Method::GET, "/metrics/many?limit=1000000", Value::Null, 413),
        (&worker, Method::POST, "/metrics/batch", json!({"metrics": samples}), 413),
        (&worker, Method::POST, "/compute", json!({"metric": "cpu", "aggregations": vec![""; 500_000]}), 413),
        // Requests that are invalid.
        (&base, Method::POST, "/insert", json!({"partition_key": "a", "value": null}), 422),
        (&base, Method::POST, "/insert", json!({"value": 1}), 400),
        (&base, Method::POST, "/metrics", json!({"metric_name": "a", "value": "much"}), 422),
        (&base, Method::GET, "/metrics/nobody", Value::Null, 404),
        (&base, Method::GET, "/aggregate?metric=cpu&agg=what", Value::Null, 400),
    ] {
        let request = client.request(method, format!("{at}{url}")).bearer_auth(TOKEN);
        let reply = if body.is_null() { request } else { request.json(&body) }.send().await?;
        ensure!(reply.status() == status, "{url}: {} {}", reply.status(), reply.text().await?);
    }

    cluster.process(Role::Worker(1))?.kill()?;
    let whole: Analytics = ask(Method::GET, format!("{base}/analytics"), Value::Null).await?.json().await?;
    ensure!(whole.average.map(f64::to_bits) == Some(exact.to_bits()) && !whole.is_partial, "{whole:?} is not {exact}");
    ensure!(whole.total_nodes == 3, "{whole:?}");

    let newest: Newest = ask(Method::GET, format!("{base}/metrics/cpu?limit=3"), Value::Null).await?.json().await?;
    ensure!(newest.values == [17.0, 18.0, 19.0], "{newest:?}");
    let summary: Summary = ask(Method::GET, format!("{base}/metrics/cpu/aggregate"), Value::Null).await?.json().await?;
    ensure!((summary.count, summary.sum, summary.min, summary.max) == (20, 190.0, 0.0, 19.0), "{summary:?}");
    let url = format!("{base}/aggregate?metric=cpu&agg=sum,count&group_by=host&order_by=sum:desc");
    let groups: Groups = ask(Method::GET, url, Value::Null).await?.json().await?;
    let found: Vec<_> = groups.groups.iter().map(|group| (group["host"].clone(), group["sum"].clone())).collect();
    ensure!(found == [(json!("h1"), json!(100.0)), (json!("h0"), json!(90.0))], "{groups:?}");
    Ok(())
}

/// A regression test: each of these clients left a gateway process behind, until the worker ran out of memory.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(debug_assertions, ignore = "long: cargo xtask optimised")]
async fn clients_that_give_up_before_a_worker_has_a_cluster_leave_nothing_behind() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let address = loopback(port::free_block(1)?);
    let line = launch::worker(Role::Worker(0), &folder.path().join("data"), &address, &address, "256MiB")?;
    let worker = Process::start(line, folder.path())?;
    let hasty = direct().timeout(Duration::from_millis(300)).build()?;
    let ask = |path| hasty.get(format!("http://{address}{path}")).bearer_auth(TOKEN).send();
    wait::until("the worker answers", TIMEOUT, async || ask("/livez").await.ok()).await?;
    for _ in 0..8 {
        let _ = ask("/status").await;
    }
    // The processes for these clients end a little after the clients.
    let id = worker.id().context("the worker has ended")?;
    let alone = async || (children_of(id).len() == 1).then_some(());
    let alone = wait::until("one process runs beside the worker", TIMEOUT, alone).await;
    alone.with_context(|| format!("there are {}", children_of(id).len()))
}
