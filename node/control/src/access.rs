//! Turns statements about roles, grants and policies into operations on the catalog, which checks who may make them.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use raftduck_model::Feature;
use raftduck_model::access::{AccessError, AccessOp, Class, Grants, PUBLIC, Privileges, Secret, Securable};
use raftduck_model::catalog::{CatalogOp, ObjectKind, ObjectName, SearchPath};
use raftduck_model::meta::Meta;
use raftduck_query::error::internal;
use raftduck_query::{Execution, StatementError, StatementOutcome};
use raftduck_request::answer::{Answer, Coverage, record_batch, string_array};
use raftduck_request::caller::Role;
use raftduck_sql::head::{AccessStatement, AccessStep, CURRENT_USER, Objects};
use raftduck_write::ddl;

mod policies;
mod roles;

/// The meta group applies a statement at once.
const MOST_GRANTS: usize = 100_000;

pub(crate) async fn run(work: Execution<'_>, statement: AccessStatement) -> Result<StatementOutcome, StatementError> {
    let (bearer, meta) = (&work.asked.call.bearer, work.control.view().meta.clone());
    meta.require(Feature::AccessControl)?;
    if bearer.acting.is_none() {
        bearer.check_unlimited(Role::Admin, "change rights").map_err(StatementError::Forbidden)?;
    }
    let AccessStatement { tag, is_conditional, steps } = statement;
    let mut planner = Planner { work, meta, path: work.search_path(), is_conditional, ops: Vec::new(), token: None };
    for step in steps {
        match step {
            AccessStep::CreateRole(name) if is_conditional && planner.meta.access.role(&name).is_some() => break,
            step => planner.add(step).await?,
        }
    }
    // Under the key of an earlier attempt, the catalog would keep that one's token.
    let mut asked = work.asked.clone();
    asked.call.key.take_if(|_| planner.token.is_some());
    let done = ddl::apply(Execution { asked: &asked, ..work }, planner.ops.clone(), tag).await?;
    planner.warn_of_remaining_privileges();
    Ok(match planner.token {
        Some(token) => StatementOutcome::Answer(Answer::of(token_row(&token.0)?, Coverage::default(), None)),
        None => StatementOutcome::Done(done),
    })
}

/// The result of CREATE TOKEN.
pub(crate) fn token_row(token: &str) -> Result<RecordBatch, StatementError> {
    record_batch(vec![("token", string_array([token]))]).map_err(internal)
}

struct Planner<'a> {
    work: Execution<'a>,
    meta: Arc<Meta>,
    path: SearchPath,
    is_conditional: bool,
    ops: Vec<CatalogOp>,
    token: Option<Secret>,
}

impl Planner<'_> {
    async fn add(&mut self, step: AccessStep) -> Result<(), StatementError> {
        let ops = match step {
            AccessStep::Op(op) => Vec::from_iter(self.role_op(op).await?),
            AccessStep::CreateRole(name) => vec![self.create_role(name)],
            AccessStep::ValidUntil { role, time } => vec![self.valid_until(&role, &time)?],
            AccessStep::CreateToken { role, name, validity } => vec![self.create_token(&role, name, validity).await?],
            AccessStep::CreateSchema { name, owner } => self.create_schema(&name, &owner)?,
            AccessStep::Grant { on, grants } => vec![AccessOp::Grant(self.grants(on, grants)?)],
            AccessStep::Revoke { on, grants, cascades } => {
                vec![AccessOp::Revoke { grants: self.grants(on, grants)?, cascades }]
            }
            AccessStep::SetOwner { on, owner } => self.set_owner(on, self.role(&owner))?,
            AccessStep::RowSecurity { table, is_enabled, is_forced } => {
                let on = self.table(&table)?.map(|table| Securable::relation(&table.qualified_name()));
                Vec::from_iter(on.map(|on| AccessOp::RowSecurity { on, is_enabled, is_forced }))
            }
            AccessStep::Policy { table, name, change } => self.policy(&table, name, change).await?,
        };
        for mut op in ops {
            op.objects().iter().for_each(|on| self.work.asked.call.objects.add(&on.name()));
            op.roles_mut().iter().for_each(|role| self.work.asked.call.objects.add(role));
            let op = CatalogOp::from(op);
            // Writers must not go by the old policies while the transaction changes rows for the new ones.
            let locked = op.redefined_table().filter(|_| self.work.asked.call.transaction.is_some());
            self.ops.extend(locked.map(|table| CatalogOp::Lock { table }));
            self.ops.push(op);
        }
        Ok(())
    }

    /// A token acts as its built-in role.
    fn role(&self, name: &str) -> String {
        let bearer = &self.work.asked.call.bearer;
        match name {
            CURRENT_USER if bearer.acting.is_some() => &self.path.rights.user,
            "session_user" if bearer.login.is_some() => bearer.name(),
            CURRENT_USER | "session_user" => bearer.role.name(),
            name => name,
        }
        .to_owned()
    }

    fn roles(&self, names: &BTreeSet<String>) -> BTreeSet<String> {
        names.iter().map(|name| self.role(name)).collect()
    }

    fn create_schema(&mut self, name: &str, owner: &str) -> Result<Vec<AccessOp>, StatementError> {
        let name = self.meta.resolve_schema(&self.role(name), &self.path);
        if self.is_conditional && self.meta.has_schema(&name) {
            return Ok(Vec::new());
        }
        self.work.authorize_schema(&name, true)?;
        let owned = AccessOp::SetOwner { on: Securable::schema(&name), owner: self.role(owner) };
        self.ops.push(CatalogOp::CreateSchema { name, if_not_exists: false, expires: None });
        Ok(vec![owned])
    }

    fn set_owner(&self, on: Objects, owner: String) -> Result<Vec<AccessOp>, StatementError> {
        let mut all = self.objects(on)?;
        if self.path.rights.is_admin() && self.meta.access.role(&owner).is_none() {
            // A dump of PostgreSQL names that server's roles.
            self.work.asked.call.notices.warn(format!("OWNER TO has no effect: role {owner:?} does not exist"));
            return Ok(Vec::new());
        }
        let tables =
            self.meta.tables.values().filter(|table| all.contains(&Securable::relation(&table.qualified_name())));
        let sequences = tables.flat_map(|table| &table.columns).filter_map(|column| self.meta.owned_sequence(column));
        all.extend(Vec::from_iter(sequences.map(|(object, _)| Securable::object(Class::Sequence, &object.name))));
        Ok(all.into_iter().map(|on| AccessOp::SetOwner { on, owner: owner.clone() }).collect())
    }

    fn grants(&self, on: Objects, mut grants: Grants) -> Result<Grants, StatementError> {
        (grants.on, grants.grantees) = (self.objects(on)?, self.roles(&grants.grantees));
        if grants.on.len().saturating_mul(grants.grantees.len()).saturating_mul(grants.privileges.len()) > MOST_GRANTS {
            return Err(invalid(format!(
                "a statement has at most {MOST_GRANTS} grants: grant to a role, and give that members"
            )));
        }
        for (privileges, column) in &mut grants.privileges {
            for on in &grants.on {
                let possible = on.privileges() & if column.is_some() { Privileges::COLUMNS } else { Privileges::ALL };
                if *privileges == Privileges::ALL {
                    *privileges = possible;
                } else if !possible.contains(*privileges) {
                    let part = if column.is_some() { "a column of " } else { "" };
                    return Err(invalid(format!("{privileges} is no privilege for {part}{on}, only {possible}")));
                }
            }
        }
        Ok(grants)
    }

    fn objects(&self, on: Objects) -> Result<Vec<Securable>, StatementError> {
        let schemas = |names: Vec<String>| -> Result<Vec<String>, AccessError> {
            let found =
                |name: &String| Some(self.meta.resolve_schema(name, &self.path)).filter(|it| self.meta.has_schema(it));
            let missing = |name| AccessError::Missing(format!("schema {name:?}"));
            names.into_iter().map(|name| Ok(found(&name).ok_or_else(|| missing(name))?.to_ascii_lowercase())).collect()
        };
        Ok(match on {
            Objects::Named(kind, names) => {
                names.iter().filter_map(|name| self.object(kind, name).transpose()).collect::<Result<_, _>>()?
            }
            Objects::Schemas(names) => schemas(names)?.into_iter().map(Securable::Schema).collect(),
            Objects::AllIn(wanted, names) => {
                let names = schemas(names)?;
                let is_in = |on: &Securable| match on {
                    Securable::Object { class, schema, .. } => *class == wanted && names.contains(schema),
                    _ => false,
                };
                self.meta.securables().into_keys().filter(is_in).collect()
            }
            Objects::Future { class, creators, schemas: names } => {
                let (mut all, mut schemas) = (Vec::new(), BTreeSet::from_iter(schemas(names)?.into_iter().map(Some)));
                schemas.extend(schemas.is_empty().then_some(None));
                for creator in self.roles(&creators) {
                    self.meta.access.require_role(&creator)?;
                    all.extend(schemas.iter().cloned().map(|schema| Securable::Defaults {
                        creator: creator.clone(),
                        schema,
                        class,
                    }));
                }
                all
            }
            Objects::Other(all) => all,
        })
    }

    /// None if it may be missing. As in PostgreSQL, TABLE may stand for a sequence.
    fn object(&self, kind: ObjectKind, name: &ObjectName) -> Result<Option<Securable>, StatementError> {
        self.meta.check_schema_usage(name, &self.path)?;
        let other = if kind == ObjectKind::Macro { ObjectKind::TableMacro } else { ObjectKind::Sequence };
        let [meant, other] = [kind, other].map(|kind| (kind, self.meta.resolve(kind, name, &self.path)));
        match [&meant, &other].into_iter().find(|(kind, name)| self.meta.occupant(*kind, name).is_some()) {
            Some((kind, name)) if name.schema.is_permanent() => Ok(Some(Securable::object(*kind, name))),
            None if self.is_conditional => Ok(None),
            None if !meant.1.schema.is_system() => Err(self.meta.missing(kind, &meant.1).into()),
            _ => Err(invalid(
                "temporary objects and system tables have no grants: for the latter, grant monitor or auditor",
            )),
        }
    }

    /// A REVOKE takes only what its sender has granted to that very role, which surprises many.
    fn warn_of_remaining_privileges(&self) {
        let [CatalogOp::Access { change: AccessOp::Revoke { grants, .. } }] = &self.ops[..] else { return };
        let access = self.work.control.view().meta.access.clone();
        let remaining = grants.grantees.iter().filter(|role| *role != PUBLIC && !grants.is_option).find_map(|role| {
            let rights = access.rights(role);
            let left = |on| {
                grants
                    .privileges
                    .iter()
                    .map(|(it, column)| *it & access.privileges(&rights, on, column.as_deref()))
                    .collect()
            };
            grants.on.iter().map(|on| (role, left(on), on)).find(|(_, left, _): &(_, Privileges, _)| !left.is_empty())
        });
        if let Some((role, left, on)) = remaining {
            self.work
                .asked
                .call
                .notices
                .warn(format!("{role} still has {left} on {on}: SHOW GRANTS FOR {role:?} tells why"));
        }
    }
}

fn invalid(reason: impl Into<String>) -> StatementError {
    AccessError::Invalid(reason.into()).into()
}
