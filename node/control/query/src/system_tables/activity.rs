//! The rows of the system tables that show what all gateways do.

use raftduck_cluster::activity::{self, Survey};
use raftduck_cluster::running::Selection;
use serde_json::{Map, Value};

use super::definitions::ActivityListing;
use super::of;
use crate::Execution;

/// What is missing of them becomes a warning.
pub(super) async fn rows(work: Execution<'_>, listing: ActivityListing) -> Vec<Map<String, Value>> {
    let Execution { control, statements, asked } = work;
    let (selection, tokens) = (Selection::of(&asked.call.bearer), statements.tokens.as_ref());
    let (rows, gaps): (Vec<_>, _) = match listing {
        ActivityListing::Queries => {
            let survey = Survey::of_gateways(control, selection).await;
            (survey.queries().into_iter().map(of).collect(), survey.gaps)
        }
        ActivityListing::Sessions => {
            let survey = Survey::with_transactions(control, selection, tokens).await;
            (survey.sessions.into_iter().map(of).collect(), survey.gaps)
        }
        ActivityListing::Locks => {
            let mut survey = Survey::with_transactions(control, selection, tokens).await;
            let catalog = asked.call.visible_catalog(&control.view().meta);
            let locks = survey.locks(control, &catalog).await;
            (locks.into_iter().map(of).collect(), survey.gaps)
        }
        ActivityListing::Statements => {
            let (totals, gaps) = activity::totals(control, selection).await;
            (totals.into_iter().map(of).collect(), gaps)
        }
    };
    gaps.into_iter().for_each(|gap| asked.call.notices.warn(gap));
    rows
}
