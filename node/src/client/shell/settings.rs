//! The settings that outlast a request. A server keeps none, so they are sent again before each statement.

use raftduck_sql::session::{Ending, SessionStatement, split_script};

/// Whether the script has only statements that change settings.
pub(super) fn are_all(script: &str) -> bool {
    let is_setting = |sql| {
        use SessionStatement::*;
        matches!(SessionStatement::parse(sql), Ok(Some(Set { .. } | SetDefaultModes(_) | ResetAll | DiscardAll)))
    };
    split_script(script).all(|(_, sql)| is_setting(sql))
}

/// The statements whose settings still hold after a script has succeeded, as a script.
pub(super) fn lasting(script: &str) -> String {
    use SessionStatement::*;
    let mut kept = Vec::new();
    // The number of statements that were kept at BEGIN, which has no name, and at each savepoint.
    let mut marks: Vec<(Option<String>, usize)> = Vec::new();
    for (_, sql) in split_script(script) {
        let Ok(Some(statement)) = SessionStatement::parse(sql) else { continue };
        let find = |name: String| marks.iter().rposition(|(mark, _)| mark.as_ref() == Some(&name));
        match statement {
            Set { is_local: false, .. } | SetDefaultModes(_) | ResetAll | DiscardAll => kept.push(sql),
            Begin(_) => marks.push((None, kept.len())),
            Savepoint(name) => marks.push((Some(name), kept.len())),
            Release(name) => {
                let position = find(name);
                marks.truncate(position.unwrap_or(marks.len()));
            }
            RollbackTo(name) => {
                let position = find(name);
                marks.truncate(position.map_or(0, |position| position + 1));
                kept.truncate(marks.last().map_or(kept.len(), |(_, count)| *count));
            }
            Commit | Rollback | Chain(_) => {
                if matches!(statement, Rollback | Chain(Ending::Rollback)) {
                    kept.truncate(marks.first().map_or(kept.len(), |(_, count)| *count));
                }
                marks = Vec::from_iter(matches!(statement, Chain(_)).then_some((None, kept.len())));
            }
            Set { .. }
            | SetTransaction(_)
            | Show(_)
            | ShowTransaction(_)
            | Lock(_)
            | Vacuum
            | KillTransaction(_)
            | Source { .. } => {}
            Ignored { .. } => {}
        }
    }
    // A statement may end with a comment.
    kept.into_iter().flat_map(|sql| [sql, "\n;"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_lasts_unless_it_is_local_or_rolled_back() {
        for (script, expected) in [
            ("USE a; FROM t; RESET ALL", "USE a;RESET ALL;"),
            ("BEGIN; USE a; SET LOCAL TimeZone = 'CET'; COMMIT; BEGIN; USE b; ROLLBACK", "USE a;"),
            ("BEGIN; USE a; SAVEPOINT s; USE b; ROLLBACK TO s; USE c; COMMIT", "USE a;USE c;"),
            ("BEGIN; USE a; COMMIT AND CHAIN; USE b; ROLLBACK AND CHAIN; USE c; ROLLBACK", "USE a;"),
            ("BEGIN; SAVEPOINT s; USE a; SAVEPOINT s; RELEASE s; ROLLBACK TO s; COMMIT", ""),
        ] {
            assert_eq!(lasting(script).replace('\n', ""), expected, "{script}");
        }
        assert!(are_all("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY") && !are_all("USE a; FROM t"));
    }
}
