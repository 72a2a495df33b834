//! `raftduck store`: drains or retires a store, and says whether it is safe to remove.

use raftduck_model::StoreId;
use raftduck_wire::admin::Order;

use crate::cli::admin::{StoreCommand, StoreOptions};
use crate::{admin, exit};

pub(crate) async fn run(command: StoreCommand) -> anyhow::Result<()> {
    match command {
        StoreCommand::Drain(options) => {
            send_order(&options, Order::Drain, "is being emptied: `raftduck status` shows how far it is").await
        }
        StoreCommand::Keep(options) => send_order(&options, Order::Keep, "stays").await,
        StoreCommand::Retire(options) => {
            send_order(&options, Order::Retire, "is retired: its replicas are recreated on others").await
        }
        StoreCommand::SafeToRemove(options) => {
            let client = admin::client(&options.admin)?;
            let groups = client.safe_to_remove(&options.admin.worker, StoreId(options.store)).await?.groups;
            if groups > 0 {
                return Err(exit::not_yet(format!("not yet: {} a copy on {}", holders(groups), options.store)));
            }
            print_line!("yes: no group has a copy on {}", options.store);
            Ok(())
        }
    }
}

async fn send_order(options: &StoreOptions, order: fn(StoreId) -> Order, done: &str) -> anyhow::Result<()> {
    admin::client(&options.admin)?.order(&options.admin.worker, &order(StoreId(options.store))).await?;
    print_line!("{} {done}", options.store);
    Ok(())
}

fn holders(groups: usize) -> String {
    if groups == 1 { "1 group has".to_owned() } else { format!("{groups} groups have") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_group_has_and_several_have() {
        assert_eq!([1, 2].map(holders), ["1 group has", "2 groups have"]);
    }
}
