//! Small inserts that wait for their table's next round of group commits.

use std::collections::HashMap;
use std::mem::take;

use parking_lot::Mutex;
use raftduck_model::ledger::KeyedRequest;
use raftduck_model::{PartitionId, Table, TableId};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::route::{Part, WriteMode};

/// The most unpacked bytes of a group, so that a partition's rows always fit into one entry.
const GROUP_BYTES: usize = 512 << 10;
const GROUP_INSERTS: usize = 256;

/// Has a queue for each table with an insert under way.
#[derive(Default)]
pub(crate) struct InsertQueues(Mutex<HashMap<TableId, Queue>>);

#[derive(Default)]
struct Queue {
    groups: Vec<Group>,
    inserts: watch::Sender<usize>,
    /// The end of the insert that has found the table idle. None once others wait, whose rounds have a task.
    lone: Option<oneshot::Receiver<()>>,
}

impl Queue {
    fn is_idle(&mut self) -> bool {
        self.lone.as_mut().is_some_and(|ended| ended.try_recv() != Err(TryRecvError::Empty))
    }
}

/// Where an insert is.
pub(crate) enum Place {
    /// No other is under way, so it need not wait.
    Alone(Turn),
    /// It is the first that waits. The caller has to run the table's rounds, once the lone insert has ended.
    First {
        lone: oneshot::Receiver<()>,
        waiting: watch::Receiver<usize>,
    },
    Behind,
}

/// Inserts that one entry can commit, since their keys have the same home.
pub(crate) struct Group {
    pub table: Table,
    pub mode: WriteMode,
    pub home: PartitionId,
    pub members: Vec<Member>,
}

pub(crate) struct Member {
    pub parts: Vec<Part>,
    /// Their unpacked size.
    pub bytes: usize,
    pub request: KeyedRequest,
    pub deadline: Instant,
    pub reply: oneshot::Sender<GroupOutcome>,
}

pub enum GroupOutcome {
    Committed,
    /// No answer to the commit came in time.
    Unknown,
    /// Nothing is written. The request needs a transaction of its own, and keeps the turn until that has ended.
    Alone(Turn),
}

/// The table's next round waits for it to be dropped.
pub type Turn = Option<oneshot::Sender<()>>;

impl InsertQueues {
    pub(crate) fn add(&self, table: &Table, mode: WriteMode, home: PartitionId, member: Member) -> Place {
        let mut queues = self.0.lock();
        let Some(queue) = queues.get_mut(&table.id).and_then(|queue| (!queue.is_idle()).then_some(queue)) else {
            let (turn, ended) = oneshot::channel();
            queues.retain(|_, queue| !queue.is_idle());
            queues.insert(table.id, Queue { lone: Some(ended), ..Queue::default() });
            return Place::Alone(Some(turn));
        };
        let Queue { groups, inserts, lone } = queue;
        let fits = |group: &Group| (group.table.version, group.mode, group.home) == (table.version, mode, home);
        match groups.iter_mut().find(|group| fits(group) && group.has_room_for(&member)) {
            Some(group) => group.members.push(member),
            None => groups.push(Group { table: table.clone(), mode, home, members: vec![member] }),
        }
        inserts.send_modify(|inserts| *inserts += 1);
        lone.take().map_or(Place::Behind, |lone| Place::First { lone, waiting: inserts.subscribe() })
    }

    /// The groups of the next round, and the number of their inserts. Removes a queue that has none.
    pub(crate) fn take(&self, table: TableId) -> Option<(Vec<Group>, usize)> {
        let mut queues = self.0.lock();
        let queue = queues.get_mut(&table)?;
        if queue.groups.is_empty() {
            queues.remove(&table);
            return None;
        }
        Some((take(&mut queue.groups), queue.inserts.send_replace(0)))
    }
}

impl Group {
    fn has_room_for(&self, member: &Member) -> bool {
        let bytes: usize = self.members.iter().chain([member]).map(|member| member.bytes).sum();
        // Only separate commits tell a retry from its first attempt.
        let is_retry = self.members.iter().any(|other| other.request.key == member.request.key);
        bytes <= GROUP_BYTES && self.members.len() < GROUP_INSERTS && !is_retry
    }
}

#[cfg(test)]
mod tests {
    use raftduck_model::{BodyDigest, KeyDigest, SchemaVersion};

    use super::*;
    use crate::testkit;

    #[test]
    fn a_group_has_one_home_one_version_each_key_once_and_a_limited_size() {
        let (queues, table) = (InsertQueues::default(), testkit::table(Vec::new()));
        let add = |version, home, key, bytes| {
            let (request, reply) =
                (KeyedRequest { key: KeyDigest(key), body: BodyDigest(0), rows: 1 }, oneshot::channel().0);
            let member = Member { parts: Vec::new(), bytes, request, deadline: Instant::now(), reply };
            let table = Table { version: SchemaVersion(version), ..table.clone() };
            queues.add(&table, WriteMode::default(), PartitionId(home), member)
        };
        let inserts = [(1, 1, 1, 1), (1, 2, 2, 1), (2, 1, 3, 1), (1, 1, 1, 1), (1, 1, 4, GROUP_BYTES), (1, 1, 5, 1)];
        assert!(matches!(add(1, 1, 0, 1), Place::Alone(_)));
        let Place::Alone(_turn) = add(1, 1, 0, 1) else { panic!("it waits for an insert that has ended") };
        let are_first =
            inserts.map(|(version, home, key, bytes)| matches!(add(version, home, key, bytes), Place::First { .. }));
        assert_eq!(are_first, [true, false, false, false, false, false]);
        let (groups, count) = queues.take(table.id).unwrap();
        let keys = |group: &Group| Vec::from_iter(group.members.iter().map(|member| member.request.key.0));
        assert_eq!(Vec::from_iter(groups.iter().map(keys)), [vec![1, 5], vec![2], vec![3], vec![1], vec![4]]);
        assert_eq!(count, inserts.len());
        assert!(queues.take(table.id).is_none() && matches!(add(1, 1, 6, 1), Place::Alone(_)));
    }
}
