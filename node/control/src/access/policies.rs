//! CREATE, ALTER and DROP POLICY.

use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_model::Table;
use raftduck_model::access::{AccessError, AccessOp, PUBLIC, Policy, Privileges, Securable};
use raftduck_model::catalog::{ObjectKind, ObjectName, SearchPath};
use raftduck_query::StatementError;
use raftduck_query::prepare::Names;
use raftduck_sql::head::PolicyChange;
use raftduck_sql::qualify_condition;
use raftduck_sql::token::scan;

use super::{Planner, invalid};

impl Planner<'_> {
    /// A table of the caller's own. None if it may be missing.
    pub(super) fn table(&self, name: &ObjectName) -> Result<Option<&Table>, StatementError> {
        let Some(on) = self.object(ObjectKind::Table, name)? else { return Ok(None) };
        self.meta.access.check_owner(&self.path.rights, &on)?;
        self.meta
            .find_table(name, &self.path)
            .map(Some)
            .ok_or_else(|| invalid(format!("{name} is no table, so it has no policies")))
    }

    pub(super) async fn policy(
        &self,
        table: &ObjectName,
        name: String,
        change: PolicyChange,
    ) -> Result<Vec<AccessOp>, StatementError> {
        let Some(table) = self.table(table)? else { return Ok(Vec::new()) };
        let on = Securable::relation(&table.qualified_name());
        let acl = self.meta.access.acl(&on);
        let old =
            acl.policies.get(&name).cloned().ok_or_else(|| AccessError::Missing(format!("policy {name:?} for {on}")));
        let set = |name, exists, policy| AccessOp::SetPolicy { on: on.clone(), name, exists, policy };
        Ok(match change {
            PolicyChange::Create(new) => {
                if !acl.has_row_security {
                    let name = table.qualified_name();
                    self.work
                        .asked
                        .call
                        .notices
                        .warn(format!("policies apply only after ALTER TABLE {name} ENABLE ROW LEVEL SECURITY"));
                }
                let base = Policy { roles: [PUBLIC.to_owned()].into(), ..new.clone() };
                vec![set(name, false, Some(self.changed(table, base, new).await?))]
            }
            _ if self.is_conditional && old.is_err() => Vec::new(),
            PolicyChange::Alter(new) => vec![set(name, true, Some(self.changed(table, old?, new).await?))],
            PolicyChange::Rename(to) => vec![set(name, true, None), set(to, false, Some(old?))],
            PolicyChange::Drop => vec![set(name, true, None)],
        })
    }

    async fn changed(&self, table: &Table, mut policy: Policy, new: Policy) -> Result<Policy, StatementError> {
        if new.using.is_some() && policy.commands == Privileges::INSERT {
            return Err(invalid("a policy for INSERT has only WITH CHECK"));
        }
        if new.check.is_some() && !policy.commands.intersects(Privileges::INSERT | Privileges::UPDATE) {
            return Err(invalid("a policy for SELECT or DELETE has no WITH CHECK"));
        }
        if !new.roles.is_empty() {
            policy.roles = self.roles(&new.roles);
        }
        for (stored, written) in [(&mut policy.using, new.using), (&mut policy.check, new.check)] {
            if let Some(sql) = written {
                *stored = Some(self.condition(table, sql).await.map_err(|error| error.map_offset(|_| None))?);
            }
        }
        let names = policy.using.iter().chain(&policy.check).flat_map(|sql| scan(sql)).filter_map(|token| token.name());
        policy.columns =
            names.filter(|name| table.column(name).is_some()).map(|name| name.to_ascii_lowercase()).collect();
        Ok(policy)
    }

    /// Gives its names their schemas, and binds it.
    async fn condition(&self, table: &Table, mut sql: String) -> Result<String, StatementError> {
        let (work, path, meta) = (self.work, self.path.clone(), self.meta.clone());
        let sql = work
            .scratch(move |it| qualify_condition(&mut sql, &path, &meta, &ScratchDialect(it)).map(|()| sql))
            .await??;
        let mut call = work.asked.call.clone();
        call.unguard(table.qualified_name());
        let names =
            Names::Written(SearchPath { schemas: Vec::new(), temporary: None, is_trial: true, ..call.search_path() });
        let query = format!("SELECT ({sql}\n) FROM {} WHERE ({sql}\n)", table.qualified_name().sql());
        if work.parse_as(&query, &self.meta, names.clone()).await?.has_parameters() {
            return Err(invalid("a policy cannot have parameters"));
        }
        match work.result_columns(work.prepare_as(&query, &self.meta, names).await?).await?.as_deref() {
            Some([(_, kind)]) if kind == "BOOLEAN" => Ok(sql),
            _ => Err(invalid("the condition of a policy has to be a BOOLEAN")),
        }
    }
}
