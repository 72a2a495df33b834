//! CREATE, ALTER and DROP POLICY.

use std::collections::BTreeSet;

use raftduck_cluster::catalog::definitions::ScratchDialect;
use raftduck_model::access::{AccessError, AccessOp, Class, PUBLIC, Policy, Privileges, Securable};
use raftduck_model::catalog::{ObjectKind, ObjectName, SearchPath};
use raftduck_model::{Feature, Table};
use raftduck_query::StatementError;
use raftduck_query::prepare::Names;
use raftduck_sql::head::PolicyChange;
use raftduck_sql::qualify_condition;
use raftduck_sql::token::{Token, tokens};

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
        let mut relations = BTreeSet::new();
        for (stored, written) in [(&mut policy.using, new.using), (&mut policy.check, new.check)] {
            if let Some(sql) = written.or(stored.take()) {
                let bound = self.condition(table, sql, &mut relations).await;
                *stored = Some(bound.map_err(|error| error.map_offset(|_| None))?);
            }
        }
        Ok(self.with_dependencies(table, policy, &relations))
    }

    fn with_dependencies(&self, table: &Table, mut policy: Policy, relations: &BTreeSet<String>) -> Policy {
        let text = String::from_iter(policy.using.iter().chain(&policy.check).map(|sql| format!("({sql}\n)")));
        let (tokens, name_of) = (tokens(&text), |token: &Token<'_>| Some(token.name()?.to_ascii_lowercase()));
        let names = BTreeSet::from_iter(tokens.iter().filter_map(name_of));
        policy.columns = names.iter().filter(|name| table.column(name).is_some()).cloned().collect();
        policy.bare_names =
            tokens.windows(2).filter(|pair| !pair[0].is_symbol('.')).filter_map(|pair| name_of(&pair[1])).collect();
        let mut used = self.meta.securables();
        used.remove(&Securable::relation(&table.qualified_name()));
        used.retain(|on, _| match on {
            Securable::Object { class: Class::Relation, .. } => relations.contains(&on.name()),
            Securable::Object { class: Class::Macro | Class::TableMacro, name, .. } => names.contains(name),
            _ => false,
        });
        policy.uses = used.into_iter().map(|(on, columns)| (on, policy.bare_names_among(&columns))).collect();
        policy
    }

    /// Gives its names their schemas, binds it, and adds what it reads to `relations`.
    async fn condition(
        &self,
        table: &Table,
        mut sql: String,
        relations: &mut BTreeSet<String>,
    ) -> Result<String, StatementError> {
        let (work, path, meta) = (self.work, self.path.clone(), self.meta.clone());
        let sql = work
            .scratch(move |it| qualify_condition(&mut sql, &path, &meta, &ScratchDialect(it)).map(|()| sql))
            .await??;
        let mut call = work.asked.call.clone();
        call.unguard(table.qualified_name());
        let names =
            Names::Written(SearchPath { schemas: Vec::new(), temporary: None, is_trial: true, ..call.search_path() });
        let query = format!("SELECT ({sql}\n) FROM {} WHERE ({sql}\n)", table.qualified_name().sql());
        let parsed = work.parse_as(&query, &self.meta, names.clone()).await?;
        relations.extend(parsed.relations().iter().map(|name| name.to_ascii_lowercase()));
        if parsed.has_parameters() {
            return Err(invalid("a policy cannot have parameters"));
        }
        if parsed.calls_timescale() {
            self.meta.require(Feature::TimescaleViews)?;
        }
        match work.result_columns(work.prepare_as(&query, &self.meta, names).await?).await?.as_deref() {
            Some([(_, kind)]) if kind == "BOOLEAN" => Ok(sql),
            _ => Err(invalid("the condition of a policy has to be a BOOLEAN")),
        }
    }
}
