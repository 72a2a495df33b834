//! What runs on all gateways. A [`Survey`] gathers it, and [`signal()`] ends a session or its statement on any of them.

mod gateways;
mod locks;
mod signal;
mod survey;

use futures::future::BoxFuture;

use self::gateways::Gateways;
pub use self::locks::LockInfo;
pub use self::signal::signal;
pub use self::survey::Survey;
use crate::control::Control;
use crate::running::report::{Question, Selection};
use crate::running::totals::{Total, merged};

/// The totals of all gateways, and what tells the user of those that are missing.
pub fn totals(control: &Control, selection: Selection) -> BoxFuture<'_, (Vec<Total>, Vec<String>)> {
    Box::pin(async move {
        let mut gateways = Gateways::find(control).await;
        let answers = gateways.ask::<Vec<Total>>(control, Question::Totals(selection)).await;
        (merged(answers.into_iter().flat_map(|(_, totals)| totals)), gateways.gaps)
    })
}
