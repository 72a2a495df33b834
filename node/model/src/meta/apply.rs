//! Applies commands to [`Meta`].

use std::collections::BTreeSet;

use crate::ids::{ClusterId, PartitionId, ReplicaId, StoreId, TableId};
use crate::limits;
use crate::meta::{
    InitialPlacement, Meta, MetaCommand, MetaError, MetaReply, Partition, PartitionState, Replica, StoreInfo,
};
use crate::placement::count_groups_on;
use crate::table::Table;

impl Meta {
    /// Applies a command. Nothing else changes this state.
    pub fn apply(&mut self, command: MetaCommand) -> Result<MetaReply, MetaError> {
        match command {
            MetaCommand::Bootstrap { cluster, stores, replicas, partitions, replication, placement } => {
                self.bootstrap(cluster, stores, replicas, partitions, replication, placement)
            }
            MetaCommand::RegisterStore { store, info } => self.register_store(store, info),
            MetaCommand::DrainStore { store, draining } => self.drain_store(store, draining),
            MetaCommand::RetireStore { store } => self.retire_store(store),
            MetaCommand::PermitRestart { store, now, until } => self.permit_restart(store, now, until),
            MetaCommand::EndRestart { store } => self.end_restart(store),
            MetaCommand::LocateStore { store, location } => self.locate_store(store, location),
            MetaCommand::CountGroups { store } => Ok(MetaReply::Groups { count: count_groups_on(self, store) }),
            MetaCommand::BeginChange { group, add, remove } => self.begin_change(group, add, remove),
            MetaCommand::CancelChange { group } => self.cancel_change(group),
            MetaCommand::EndChange { group, change, voters } => self.end_change(group, change, &voters),
            MetaCommand::RaiseLevel { to, at } => self.raise_level(to, at),
            MetaCommand::Recover(to) => self.recover(to),
            MetaCommand::Resize { partitions, replication } => self.resize(partitions, replication),
            MetaCommand::WantSplits { splits } => Ok(self.want_splits(splits)),
            MetaCommand::BeginCut { split } => Ok(self.begin_cut(split)),
            MetaCommand::EndCut { split, index } => Ok(self.end_cut(split, index)),
            MetaCommand::PartitionCreated { partition } => {
                let Some(entry) = self.partition_mut(partition) else {
                    return Err(MetaError::Invalid { reason: format!("there is no partition {partition}") });
                };
                if entry.state == PartitionState::Creating {
                    entry.state = PartitionState::Created;
                    self.epoch.0 += 1;
                }
                Ok(MetaReply::Done)
            }
            MetaCommand::ChangeCatalog { .. }
            | MetaCommand::ChangeDraft { .. }
            | MetaCommand::CreateTable { .. }
            | MetaCommand::DropTable { .. }
            | MetaCommand::AddColumn { .. }
            | MetaCommand::RenameTable { .. } => self.change_catalog(command, None).map(|(reply, _)| reply),
            MetaCommand::ReserveValues { .. } if command == MetaCommand::READ_SEQUENCES => {
                let next_values = self.sequences().map(|(object, sequence)| (object.id, sequence.next)).collect();
                Ok(MetaReply::Sequences { next_values })
            }
            MetaCommand::ReserveValues { sequence, count } => self.reserve_values(sequence, count),
            MetaCommand::ChangeOnce { request, since, change, at } => self.change_once(request, since, *change, at),
        }
    }

    /// The new definition of the table that the command would create or change, or none if it would change nothing.
    /// Used to check a command before it is proposed.
    pub fn table_after(&self, command: &MetaCommand) -> Option<Table> {
        match (Self { drafts: Vec::new(), ..self.clone() }).apply(command.clone()) {
            Ok(MetaReply::Table { table }) if self.tables.get(&table.id) != Some(&table) => Some(table),
            _ => None,
        }
    }

    fn bootstrap(
        &mut self,
        cluster: ClusterId,
        stores: Vec<(StoreId, StoreInfo)>,
        replicas: Vec<Replica>,
        partitions: u32,
        replication: u32,
        placement: InitialPlacement,
    ) -> Result<MetaReply, MetaError> {
        if let Some(found) = self.cluster {
            return if found == cluster {
                Ok(MetaReply::Done)
            } else {
                Err(MetaError::OtherCluster { found, asked: cluster })
            };
        }
        check_bootstrap(&stores, &replicas, partitions, replication)
            .map_err(|reason| MetaError::BadBootstrap { reason })?;
        self.cluster = Some(cluster);
        // The lowest level of all stores. With this build's level, a replay by a later release would give another
        // result.
        self.level = stores.iter().map(|(_, info)| info.level).min().unwrap_or_default();
        self.next_replica = ReplicaId(replicas.iter().map(|replica| replica.id.0).max().unwrap_or_default() + 1);
        self.next_table = TableId(1);
        self.replicas = replicas;
        self.replication = replication;
        let order: Vec<StoreId> = stores.iter().map(|(id, _)| *id).collect();
        self.stores.extend(stores);
        let first = |index: u32| placement.first_store(index as usize, partitions as usize, order.len());
        self.partitions = (0..partitions)
            .map(|index| Partition {
                id: PartitionId(index + 1),
                replicas: (0..replication)
                    .map(|copy| self.new_replica(order[(first(index) + copy as usize) % order.len()]))
                    .collect(),
                state: PartitionState::Creating,
                change: None,
            })
            .collect();
        self.epoch.0 += 1;
        Ok(MetaReply::Done)
    }

    pub(super) fn new_replica(&mut self, store: StoreId) -> Replica {
        let id = self.next_replica;
        self.next_replica.0 += 1;
        Replica { id, store }
    }

    /// Creates the partition of the replicated tables on the stores of the first partition, for whose leader a change
    /// of tables waits anyway. The planner adds replicas on all other stores.
    pub(super) fn create_replicated_partition(&mut self) {
        let first = self.partitions.first().map(|first| first.replicas.clone()).unwrap_or_default();
        self.everywhere = Some(Partition {
            id: PartitionId(self.partitions.len() as u32 - self.splits() + 1),
            replicas: first.into_iter().map(|replica| self.new_replica(replica.store)).collect(),
            state: PartitionState::Creating,
            change: None,
        });
        self.epoch.0 += 1;
    }
}

fn check_bootstrap(
    stores: &[(StoreId, StoreInfo)],
    replicas: &[Replica],
    partitions: u32,
    replication: u32,
) -> Result<(), String> {
    let named: BTreeSet<StoreId> = stores.iter().map(|(store, _)| *store).collect();
    if named.len() < stores.len() {
        return Err("a store is named twice: name each once".to_owned());
    }
    if !(1..=limits::PARTITIONS).contains(&partitions) || replication == 0 || replication as usize > stores.len() {
        return Err(format!(
            "{partitions} partitions of {replication} copies cannot be placed on {} stores: \
             it takes 1 to {} partitions and at least as many stores as copies",
            stores.len(),
            limits::PARTITIONS
        ));
    }
    let levels = || stores.iter().map(|(_, info)| info.level);
    if levels().max() > levels().min().map(|lowest| lowest.saturating_add(1)) {
        return Err("the stores' releases are more than one level apart: run one release on all of them".to_owned());
    }
    let holders: BTreeSet<StoreId> = replicas.iter().map(|replica| replica.store).collect();
    let ids: BTreeSet<ReplicaId> = replicas.iter().map(|replica| replica.id).collect();
    let small = 1..=u64::from(u32::MAX); // so that later ids cannot overflow
    if replicas.is_empty()
        || holders.len() < replicas.len()
        || ids.len() < replicas.len()
        || !holders.is_subset(&named)
        || !ids.iter().all(|id| small.contains(&id.0))
    {
        let reason = "the meta group takes at least one replica, each on a store of its own among those named, with an \
                      id of its own from 1";
        return Err(reason.to_owned());
    }
    Ok(())
}
