//! Tells a session that has dropped tables which sources fill them.

use raftduck_control::{Problem, Session};
use raftduck_model::access::{Privileges, Securable};
use raftduck_model::catalog::QualifiedName;

use crate::client::Client;
use crate::definition::Upstream;
use crate::{postgres, state};

pub(crate) async fn warnings(session: &Session, dropped: &[QualifiedName]) -> Result<Vec<String>, Problem> {
    let (client, mut warnings) = (Client::new(session.gateway())?, Vec::new());
    for row in state::tasks(&client, "task = 0", &[]).await? {
        let (filled, effect) = match (&row.definition.upstream, row.definition.target.as_slice()) {
            (Upstream::Postgres(_), [schema]) if dropped.iter().any(|it| it.schema.eq_ignore_ascii_case(schema)) => (
                postgres::copies(&client, &row.source, schema).await?,
                "copies it again: take it out of the publication, or drop the source",
            ),
            (Upstream::Kafka(_) | Upstream::Files { .. }, [schema, name]) => (
                vec![QualifiedName::new(schema.as_str(), name.as_str())],
                "cannot go on without it: create the table again, or drop the source",
            ),
            _ => continue,
        };
        let source = mention(session, &row.source);
        for table in dropped.iter().filter(|table| filled.contains(table)) {
            warnings.push(format!("{source} fills table {:?}, and {effect}", table.to_string()));
        }
    }
    Ok(warnings)
}

/// Only those learn a source's name who see it in `raftduck.sources`.
fn mention(session: &Session, source: &str) -> String {
    let (bearer, access) = (session.bearer(), session.gateway().control.view().meta.access.clone());
    let on = Securable::Source(source.to_ascii_lowercase());
    let is_shown = bearer.scope.is_none() && access.check(&bearer.rights(), &on, Privileges::SELECT).is_ok();
    if is_shown { format!("source {source:?}") } else { "a source".to_owned() }
}
