//! Keeps a change of the catalog from giving a stored view or macro another meaning.
//!
//! Earlier releases stored their texts without schemas. Before a name in such a text is given or taken, the object is
//! replaced by one whose names are qualified. Until then it stays as it is, so an upgrade changes no catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftduck_model::catalog::{Catalog, CatalogOp, CommentTarget, Definition, Object, QualifiedName};
use raftduck_model::hash::body_digest;
use raftduck_model::meta::{MetaCommand, MetaError};
use raftduck_sql::token::{Kind, scan};
use tokio::time::Instant;
use uuid::Uuid;

use super::send;
use crate::catalog::definitions::{has_text, qualified};
use crate::catalog::error::ChangeError;
use crate::catalog::newest_view;
use crate::control::Control;

/// Qualifies the definitions that the command could affect.
pub(super) async fn pin_names(control: &Control, command: &MetaCommand, deadline: Instant) -> Result<(), ChangeError> {
    let Some(ops) = command.clone().into_ops() else { return Ok(()) };
    if affected(&control.view().meta, &ops).is_empty() {
        return Ok(());
    }
    let view = newest_view(control, deadline).await.map_err(|error| ChangeError::Untried(error.to_string()))?;
    let changing: Vec<String> =
        ops.iter().flat_map(|op| names_of(&view.meta, op)).map(|name| name.name.to_ascii_lowercase()).collect();
    for (object, needs_pin) in affected(&view.meta, &ops) {
        let done = qualified(control, view.meta.clone(), object.clone(), changing.clone(), deadline).await;
        let definition = done.map_err(|error| ChangeError::Untried(error.to_string()))?.definition;
        if definition == object.definition {
            continue;
        }
        if let Err(error) = replace(control, &object, definition, deadline).await?
            && needs_pin
        {
            return Err(ChangeError::Refused(MetaError::invalid(format!(
                "a view or macro has this name without a schema, and could not be given one: {error}"
            ))));
        }
    }
    Ok(())
}

/// Gives the object another definition, unless that was done before.
///
/// No operation compares an object before it replaces it. Instead, all gateways use one request id for this state of the
/// object, and send it before they change the object otherwise. So a late request cannot undo such a change.
pub(super) async fn replace(
    control: &Control,
    object: &Object,
    definition: Definition,
    deadline: Instant,
) -> Result<Result<(), MetaError>, ChangeError> {
    let state = serde_json::to_vec(object).map_err(ChangeError::Encode)?;
    let request = Uuid::from_u64_pair(body_digest(b"pin").0, body_digest(&state).0);
    let command = MetaCommand::ChangeCatalog { ops: replacement(object, definition) };
    Ok(send(control, Some(request), &command, deadline).await?.0.map(drop))
}

/// The permanent views and macros that have one of the operations' names (true), or are only changed by them (false).
fn affected(catalog: &Catalog, ops: &[CatalogOp]) -> Vec<(Arc<Object>, bool)> {
    let names: Vec<QualifiedName> = ops.iter().flat_map(|op| names_of(catalog, op)).collect();
    let words: BTreeSet<String> =
        names.iter().filter(|name| name.schema.is_permanent()).map(|name| name.name.to_ascii_lowercase()).collect();
    if words.is_empty() {
        return Vec::new();
    }
    let judged = |object: &Arc<Object>| {
        let has_name = texts(&object.definition).into_iter().any(|sql| has_bare_name(sql, &words));
        (has_name || names.contains(&object.name)).then(|| (object.clone(), has_name))
    };
    let stored = catalog.objects.iter().filter(|object| has_text(object) && object.name.schema.is_permanent());
    stored.filter_map(judged).collect()
}

/// The names that an operation gives or takes, or under which it changes a view or macro.
fn names_of(catalog: &Catalog, op: &CatalogOp) -> Vec<QualifiedName> {
    match op {
        CatalogOp::CreateTable { table, .. } => vec![table.qualified_name()],
        CatalogOp::Create { name, .. }
        | CatalogOp::Drop { name, .. }
        | CatalogOp::Undrop { name }
        | CatalogOp::SetInvoker { view: name, .. }
        | CatalogOp::Comment {
            on: CommentTarget::Object { name, .. } | CommentTarget::Column { relation: name, .. },
            ..
        } => vec![name.clone()],
        CatalogOp::Rename { name, to, .. } => vec![name.clone(), QualifiedName::new(name.schema.clone(), to)],
        CatalogOp::MoveTable { table, to } => vec![table.clone(), to.clone()],
        // It may be `public`, which has meant `main`.
        CatalogOp::CreateSchema { name, .. } => vec![QualifiedName::new(name.clone(), name.to_string())],
        CatalogOp::DropSchema { name: schema, .. } => {
            let tables = catalog.tables.values().map(|table| table.qualified_name());
            let objects = catalog.objects.iter().map(|object| object.name.clone());
            tables.chain(objects).filter(|name| name.schema == *schema).collect()
        }
        CatalogOp::Comment { on: CommentTarget::Schema(_), .. }
        | CatalogOp::AlterTable { .. }
        | CatalogOp::AlterSequence { .. }
        | CatalogOp::Expect { .. }
        | CatalogOp::ActAs { .. }
        | CatalogOp::Access { .. }
        | CatalogOp::Lock { .. }
        | CatalogOp::Renew { .. }
        | CatalogOp::Purge { .. }
        | CatalogOp::SetHistory { .. } => Vec::new(),
    }
}

fn texts(definition: &Definition) -> Vec<&String> {
    match definition {
        Definition::View(view) => vec![&view.sql],
        Definition::Macro(called) => {
            let parameters = called.overloads.iter().flat_map(|overload| &overload.parameters);
            let of_parameters = parameters.flat_map(|parameter| parameter.kind.iter().chain(&parameter.default));
            called.overloads.iter().map(|overload| &overload.body).chain(of_parameters).collect()
        }
        Definition::Sequence(_) | Definition::Type { .. } => Vec::new(),
    }
}

/// Whether the text may have one of these names without a schema. After a dot, only `x.f()` may.
fn has_bare_name(sql: &str, names: &BTreeSet<String>) -> bool {
    let (mut tokens, mut follows_dot) = (scan(sql).filter(|token| token.kind != Kind::Blank).peekable(), false);
    while let Some(token) = tokens.next() {
        if (!follows_dot || tokens.peek().is_some_and(|next| next.is_symbol('(')))
            && token.name_or_text().is_some_and(|name| names.contains(&name.to_ascii_lowercase()))
        {
            return true;
        }
        follows_dot = token.is_symbol('.');
    }
    false
}

/// The operations that give an object another definition. A materialized view keeps its rows, which go with its key.
pub fn replacement(object: &Object, definition: Definition) -> Vec<CatalogOp> {
    let (kind, name, mut ops) = (definition.kind(), object.name.clone(), Vec::new());
    if let Definition::View(mut view) = object.definition.clone()
        && let Some(history) = view.history_mut().cloned()
        && let Some(materialization) = view.materialization
    {
        // It fails if the history has grown meanwhile.
        ops.push(CatalogOp::SetHistory { key: materialization.key, from: history.clone(), to: history });
    }
    ops.extend([
        CatalogOp::Drop { kind, name: name.clone(), if_exists: false, keep_until: None },
        CatalogOp::Create { name: name.clone(), definition, if_not_exists: false },
        CatalogOp::Comment { on: CommentTarget::Object { kind, name }, comment: object.comment.clone() },
    ]);
    ops
}
