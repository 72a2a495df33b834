//! When `raftduck work` ends, and when `--until-empty` considers a queue empty.

use jiff::SignedDuration;
use raftduck_wire::client::ClientConfig;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

const NO_JOBS: &str = r#"{"jobs":[]}"#;

/// Runs jobs until the queue is empty, with a gateway that gives these answers, one to each request. Returns the
/// outcome and the bodies of the requests.
async fn work_with(answers: Vec<&'static str>) -> (anyhow::Result<()>, Vec<String>) {
    work(answers.into_iter().map(|answer| ("200 OK", answer)).collect(), true).await
}

/// Like [`work_with`], but the answers have a status, and the client retries nothing by itself.
async fn work(answers: Vec<(&'static str, &'static str)>, until_empty: bool) -> (anyhow::Result<()>, Vec<String>) {
    let mut answers = answers.into_iter().map(|(status, answer)| (status, answer.to_owned()));
    let (runner, mut bodies) = runner(&["true"], move |_| answers.next()).await;
    let done = run_jobs(&runner, 1, until_empty, &CancellationToken::new(), &mut JoinSet::new()).await;
    (done, std::iter::from_fn(|| bodies.try_recv().ok()).collect())
}

/// A runner of this program. Its gateway sends the status and the body that `answer` returns for a request's head,
/// until there are none. The bodies of the requests go to the receiver.
async fn runner(
    program: &[&str],
    mut answer: impl FnMut(&str) -> Option<(&'static str, String)> + Send + 'static,
) -> (Arc<JobRunner>, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = ClientConfig { retries: 0, ..ClientConfig::default() };
    let client = Client::new(&format!("http://{}", listener.local_addr().unwrap()), config).unwrap();
    let (asked, bodies) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            // The empty line that ends the head has two characters.
            while socket.read_line(&mut head).await.unwrap() > 2 {}
            let head = head.to_ascii_lowercase();
            let Some((status, answer)) = answer(&head) else { return };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
            let mut body = vec![0; length.parse().unwrap()];
            socket.read_exact(&mut body).await.unwrap();
            asked.send(String::from_utf8(body).unwrap()).unwrap();
            let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\nconnection: close", answer.len());
            socket.write_all(format!("{head}\r\n\r\n{answer}").as_bytes()).await.unwrap();
        }
    });
    let (queue, program) = ("emails".to_owned(), program.iter().map(|&word| word.to_owned()).collect());
    let (lease, kill) = (Duration::from_secs(30), CancellationToken::new());
    let exit_codes = ExitCodes { dead_on: vec![65], snooze_on: vec![75], snooze: SignedDuration::from_secs(60) };
    (Arc::new(JobRunner { client, queue, program, lease, exit_codes, kill }), bodies)
}

/// A leased job as JSON. The lease has the same number as the job.
fn job(id: u32) -> String {
    format!(r#"{{"id":"{id}","state":"running","lease":{id},"priority":0,"attempt":1,"attempts":2,"added_at":""}}"#)
}

#[tokio::test]
async fn jobs_whose_programs_are_killed_are_given_out_again_at_once() {
    let (runner, mut bodies) = runner(&["sleep", "600"], |_| Some(("200 OK", String::new()))).await;
    let (killed, job) = (runner.clone(), serde_json::from_str(&job(7)).unwrap());
    let mut running = JoinSet::new();
    running.spawn(async move { killed.run(job).await });
    runner.return_jobs(&mut running).await;
    let returned: SnoozeRequest = serde_json::from_str(&bodies.try_recv().unwrap()).unwrap();
    assert_eq!(returned, SnoozeRequest { lease: 7, delay_ms: 0 });
}

#[tokio::test]
async fn the_exit_code_says_whether_a_job_is_tried_again() {
    for (code, sent) in [
        (1, r#"{"lease":7,"error":"exit status: 1"}"#),
        (65, r#"{"lease":7,"error":"exit status: 65","dead":true}"#),
        (75, r#"{"lease":7,"delay_ms":60000}"#),
    ] {
        let script = format!("exit {code}");
        let (runner, mut bodies) = runner(&["sh", "-c", &script], |_| Some(("200 OK", String::new()))).await;
        runner.run(serde_json::from_str(&job(7)).unwrap()).await.unwrap();
        assert_eq!(bodies.try_recv().unwrap(), sent);
    }
}

#[tokio::test]
async fn a_queue_that_was_empty_for_a_moment_is_asked_again_while_jobs_run() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(tokio::process::Command::new("mkfifo").arg(&pipe).status().await.unwrap().success());
    // The first job ends only when the second one runs.
    let script = format!("if [ $RAFTDUCK_JOB = 1 ]; then read line < {0}; else echo > {0}; fi", pipe.display());
    let leased = |id| format!(r#"{{"jobs":[{}]}}"#, job(id));
    let mut leases = [leased(1), NO_JOBS.to_owned(), leased(2)].into_iter();
    let answer = move |head: &str| {
        let answer = if head.starts_with("post /v1/queues/emails/lease ") {
            leases.next().unwrap_or_else(|| NO_JOBS.to_owned())
        } else {
            r#"{"queue":"emails","jobs":{},"settings":{}}"#.to_owned()
        };
        Some(("200 OK", answer))
    };
    let (runner, _bodies) = runner(&["sh", "-c", &script], answer).await;
    let (stop, mut running) = (CancellationToken::new(), JoinSet::new());
    let done = run_jobs(&runner, 2, true, &stop, &mut running);
    timeout(Duration::from_secs(60), done).await.unwrap().unwrap();
}

#[tokio::test]
async fn an_outage_ends_only_a_worker_that_empties_the_queue() {
    let away = ("503 Service Unavailable", r#"{"status":503,"code":"no_leader","detail":"away"}"#);
    let refused = ("403 Forbidden", r#"{"status":403,"code":"forbidden","detail":"refused"}"#);
    for (until_empty, requests) in [(true, 1), (false, 3)] {
        let (done, bodies) = work(vec![away, away, refused], until_empty).await;
        assert!(done.is_err());
        assert_eq!(bodies.len(), requests);
    }
}

#[tokio::test]
async fn a_gateway_of_the_previous_release_is_not_told_who_leases() {
    let unknown = r#"{"status":400,"code":"bad_body","detail":"unknown field `holder`"}"#;
    let empty = r#"{"queue":"emails","jobs":{},"settings":{}}"#;
    let answers = vec![("400 Bad Request", unknown), ("200 OK", NO_JOBS), ("200 OK", empty)];
    let (done, bodies) = work(answers, true).await;
    done.unwrap();
    assert_eq!([&bodies[0], &bodies[1]].map(|body| body.contains("holder")), [true, false]);
}

#[tokio::test]
async fn jobs_that_a_limit_holds_back_are_waited_for() {
    let limited = r#"{"queue":"emails","jobs":{"ready":1},"settings":{"rate":{"jobs":1,"per_ms":1000}}}"#;
    let empty = r#"{"queue":"emails","jobs":{"waiting":1},"settings":{"paused":true}}"#;
    let (done, bodies) = work_with(vec![NO_JOBS, limited, NO_JOBS, empty]).await;
    done.unwrap();
    let waits = [&bodies[0], &bodies[2]].map(|body| serde_json::from_str::<LeaseRequest>(body).unwrap().wait_ms);
    assert_eq!(waits, [0, WAIT_MS]);
}

#[tokio::test]
async fn a_queue_that_gives_out_none_of_its_jobs_is_an_error() {
    let paused = r#"{"queue":"emails","jobs":{"ready":1},"settings":{"paused":true}}"#;
    let stopped = r#"{"queue":"emails","jobs":{"ready":1},"settings":{"concurrency":0}}"#;
    let (done, _) = work_with(vec![NO_JOBS, paused]).await;
    assert!(done.unwrap_err().to_string().contains("emails is paused"));
    let (done, _) = work_with(vec![NO_JOBS, stopped]).await;
    assert!(done.unwrap_err().to_string().contains("emails lets none run"));
}
