//! The report of what one store has left. It is copied to the other stores as a JSON file with a format number.

use raftduck_model::meta::{Meta, Replica};
use raftduck_model::{ClusterId, Epoch, GroupId, LogId, ReplicaId, StoreId, Table};
use serde::{Deserialize, Serialize};

use crate::recover::transactions::LedgerReport;

const FORMAT: u32 = 1;

/// What one store has left.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    format: u32,
    /// The cluster that the volume belongs to.
    pub cluster: ClusterId,
    pub level: u32,
    pub store: StoreId,
    /// The version of the newest partition map by which its replicas were opened or removed. None if it never had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    pub replicas: Vec<ReplicaReport>,
    /// The cluster's state, with all of this store's log of the meta group applied. None if the store has no replica of
    /// that group.
    pub meta: Option<Meta>,
    /// The newest version of each table that a partition here knows and none has dropped.
    pub tables: Vec<Table>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub group: GroupId,
    pub replica: ReplicaId,
    /// The highest term that the replica knows.
    pub term: u64,
    /// The last entry of its log. None if the log is empty.
    pub last: Option<LogId>,
    /// The last entry that it knows to be committed.
    pub committed: Option<LogId>,
    /// The last entry that is applied to the store's file.
    pub applied: Option<LogId>,
    /// The group's sets of voters, as the replica last knew them. A decision needs a majority of each set.
    pub voters: Vec<Vec<Replica>>,
    /// The group's replicas without a vote.
    pub learners: Vec<Replica>,
    /// Why this replica cannot be used, if so. No worker would open it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unusable: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<LedgerReport>,
}

/// Why a report cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    #[error("this is not a report of `raftduck recover`")]
    Damaged(#[from] serde_json::Error),
    #[error("the report has format {0}, this build reads {FORMAT}: use one release for all of the recovery")]
    Format(u32),
}

impl Report {
    /// A report without replicas and tables.
    pub fn new(cluster: ClusterId, level: u32, store: StoreId) -> Self {
        let (replicas, tables) = (Vec::new(), Vec::new());
        Self { format: FORMAT, cluster, level, store, epoch: None, replicas, meta: None, tables }
    }

    /// The store's replica of a group, if it has one.
    pub fn replica(&self, group: GroupId) -> Option<&ReplicaReport> {
        self.replicas.iter().find(|replica| replica.group == group)
    }

    pub fn encode(&self) -> Result<Vec<u8>, ReportError> {
        Ok(serde_json::to_vec_pretty(self)?)
    }

    /// Reads a text that [`Self::encode`] wrote.
    pub fn decode(text: &[u8]) -> Result<Self, ReportError> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        match serde_json::from_slice::<Head>(text)?.format {
            FORMAT => Ok(serde_json::from_slice(text)?),
            other => Err(ReportError::Format(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_report_has_this_text_and_another_format_is_refused() {
        let store = StoreId(Uuid::from_u128(5));
        let voter = Replica { id: ReplicaId(3), store };
        let at = |index| Some(LogId { term: 2, leader: ReplicaId(3), index });
        let replica = ReplicaReport {
            group: GroupId(1),
            replica: voter.id,
            term: 4,
            last: at(9),
            committed: at(8),
            applied: at(7),
            voters: vec![vec![voter]],
            learners: vec![],
            unusable: None,
            ledger: None,
        };
        let report = Report { replicas: vec![replica], ..Report::new(ClusterId(Uuid::from_u128(7)), 1, store) };
        let text = report.encode().unwrap();
        let dense: String = String::from_utf8(text.clone()).unwrap().split_whitespace().collect();
        assert_eq!(
            dense,
            r#"{"format":1,"cluster":"00000000-0000-0000-0000-000000000007","level":1,"store":"00000000-0000-0000-0000-000000000005","replicas":[{"group":1,"replica":3,"term":4,"last":{"term":2,"leader":3,"index":9},"committed":{"term":2,"leader":3,"index":8},"applied":{"term":2,"leader":3,"index":7},"voters":[[{"id":3,"store":"00000000-0000-0000-0000-000000000005"}]],"learners":[]}],"meta":null,"tables":[]}"#
        );
        assert_eq!(Report::decode(&text).unwrap(), report);
        let newer = dense.replace("\"format\":1", "\"format\":2,\"more\":{}");
        assert!(matches!(Report::decode(newer.as_bytes()), Err(ReportError::Format(2))));
        assert!(matches!(Report::decode(b"{"), Err(ReportError::Damaged(_))));
    }
}
