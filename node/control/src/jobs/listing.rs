//! Lists all queues. There may be very many, so the list reserves memory of its own.

use futures::stream::{self, StreamExt};
use raftduck_cluster::control::Control;
use raftduck_cluster::keys::require;
use raftduck_jobs::{Call, Reply, Request};
use raftduck_model::{Feature, Partitioning};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::QueueInfo;
use tokio::time::Instant;

use super::{COPIES, ask};

/// How many partitions are asked at the same time.
const AT_ONCE: usize = 16;
/// The usual size of a list: about 15,000 queues.
pub(super) const LISTED_BYTES: usize = 4 << 20;

/// The state of all queues, by name. Each partition is read at a different time.
pub(crate) async fn queues(control: &Control, deadline: Instant) -> Result<Vec<QueueInfo>, Problem> {
    require(control, "queues", Feature::KeyValues.level())?;
    let gather = |most| control.router.across_splits(deadline, move |map| gather(control, map, most, deadline));
    let usual = |most: Option<usize>| gather(most.unwrap_or(LISTED_BYTES));
    let mut queues = match control.answers.read(COPIES * LISTED_BYTES, usual).await {
        Err(problem) if problem.code() == Code::TooLarge => {
            // The list's size is unknown, so only one such list is read at a time.
            let _all = control.answers.reserve_for_read(usize::MAX).await?;
            let most = control.answers.most_for_reads() / COPIES;
            gather(most).await.map_err(|problem| match problem.code() {
                Code::TooLarge => {
                    Problem::new(Code::TooLarge, "the queues and schedules are too many for one response")
                        .hint("GET /v1/queues/{queue} shows one of them; a gateway with more memory lists more")
                }
                _ => problem,
            })?
        }
        listed => listed?,
    };
    queues.sort_unstable_by(|one, other| one.queue.cmp(&other.queue));
    Ok(queues)
}

/// The queues of all partitions, which may answer `most` bytes in all. If they have more, this fails only after all
/// have answered: the caller then reserves memory, and must not do that for a partition that is down.
async fn gather(
    control: &Control,
    map: Partitioning,
    most: usize,
    deadline: Instant,
) -> Result<Vec<QueueInfo>, Problem> {
    let request = Request::new(String::new(), Call::Queues);
    // The answers that are on their way share this memory, and not all partitions: a queue with hundreds of schedules
    // takes as much as hundreds of others, and is in a single partition.
    let at_once = AT_ONCE.min(map.count() as usize);
    let each = Some(most / at_once);
    let asked = map
        .partitions()
        .map(|partition| ask(control, move |now| (now == map).then_some(partition), &request, each, deadline));
    let mut answers = stream::iter(asked).buffer_unordered(at_once);
    let (mut queues, mut bytes, mut too_large) = (Vec::new(), 0, None);
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Reply::Queues(found)) => {
                bytes += serde_json::to_vec(&found).map_or(0, |text| text.len());
                if bytes <= most {
                    queues.extend(found);
                } else {
                    too_large = Some(Problem::new(Code::TooLarge, format!("the queues have more than {most} bytes")));
                }
            }
            Ok(_) => {}
            Err(problem) if problem.code() == Code::TooLarge => too_large = Some(problem),
            Err(problem) => return Err(problem),
        }
    }
    too_large.map_or(Ok(queues), Err)
}
