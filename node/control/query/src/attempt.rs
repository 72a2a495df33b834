//! Waits for a statement's table, and renews what the request has brought from before that.

use std::borrow::Cow;
use std::sync::Arc;

use raftduck_cluster::transaction::{self, Claim};
use raftduck_cluster::write_error::WriteError;
use raftduck_model::access::Rights;
use raftduck_model::meta::Meta;

use crate::{Execution, StatementError, StatementRequest};

impl<'a> Execution<'a> {
    /// See [`transaction::begin_attempt`]. Returns the request with the caller's present roles, and the text that
    /// its [`crate::Translator`] now gives.
    pub async fn begin_attempt(self) -> Result<Cow<'a, StatementRequest>, StatementError> {
        let Self { control, asked, .. } = self;
        let written = asked.head.written_table().zip(Some(Claim::Shared));
        let target = written.or_else(|| asked.head.locked_table().zip(Some(Claim::Exclusive)));
        let find = |meta: &Meta| {
            target.clone().and_then(|(name, claim)| Some((meta.find_table(name, &self.search_path())?.id, claim)))
        };
        transaction::begin_attempt(control, asked.call.transaction.as_deref(), &find, asked.deadline).await?;
        let (bearer, access) = (&asked.call.bearer, &control.view().meta.access);
        let mut current = Cow::Borrowed(asked);
        if let Some(acting) = bearer.acting.as_ref().filter(|acting| !Arc::ptr_eq(&acting.access, access)) {
            current.to_mut().call.bearer = match bearer.login {
                Some(_) => bearer.renewed(access, asked.call.settings.role()).map_err(StatementError::Forbidden)?,
                None => {
                    let session_user = acting.rights.session_user.clone();
                    bearer.acting_as(Rights { session_user, ..access.rights(&acting.rights.user) }, access)
                }
            };
        }
        if let Some(translator) =
            asked.translator.as_ref().filter(|it| it.catalog_version() != control.catalog_version())
        {
            let statement = translator.translate().await.map_err(WriteError::Query)?;
            if let Some(head) = statement.head().filter(|_| statement.sql() != asked.sql) {
                let current = current.to_mut();
                (current.sql, current.head) = (statement.sql().to_owned(), head.clone());
            }
        }
        Ok(current)
    }
}
