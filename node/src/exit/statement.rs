//! Errors of statements, shown with a mark below the position in the statement's text.

use std::fmt;

use raftduck_wire::client::ClientError;

/// An error with the statement that caused it.
#[derive(Debug)]
pub(crate) struct StatementError {
    /// The statement or its script, and the position of the error in it.
    text: String,
    offset: Option<usize>,
    pub source: ClientError,
}

impl StatementError {
    pub(crate) fn new(statement: &str, source: ClientError) -> Self {
        let offset = match &source {
            ClientError::Problem(problem) => problem.offset.and_then(|offset| usize::try_from(offset).ok()),
            _ => None,
        };
        Self { text: statement.to_owned(), offset, source }
    }

    /// Counts lines from the start of `script`, of which `statement` is a slice. It may have been sent after settings.
    pub(crate) fn locate_in(&mut self, script: &str, statement: &str) {
        if let Some(settings) = self.text.strip_suffix(statement)
            && let Some(within) = self.offset.and_then(|offset| offset.checked_sub(settings.len()))
            && let Some(start) = statement.as_ptr().addr().checked_sub(script.as_ptr().addr())
        {
            (self.text, self.offset) = (script.to_owned(), Some(start + within));
        }
    }
}

impl std::error::Error for StatementError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        // `Display` prints a problem completely. A broken connection has further causes.
        match &self.source {
            ClientError::Problem(_) => None,
            error => error.source(),
        }
    }
}

impl fmt::Display for StatementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientError::Problem(problem) = &self.source else { return write!(f, "{}", self.source) };
        let prefix = problem.offset.map(|offset| format!("at byte {offset}: ")).unwrap_or_default();
        write!(f, "{} ({})", problem.detail.strip_prefix(&prefix).unwrap_or(&problem.detail), problem.code)?;
        if let Some((label, line, column)) = self.offset.and_then(|offset| line_of(&self.text, offset)) {
            write!(f, "\n  {label}{line}\n  {:>1$}", "^", label.len() + column + 1)?;
        }
        // Beside a key, the hint is about the HTTP header. The caller names the flag.
        match problem.hint.as_ref().filter(|_| problem.idempotency_key.is_none()) {
            Some(hint) => write!(f, "\n  {hint}"),
            None => Ok(()),
        }
    }
}

/// A label with the line and column of `offset`, the part of the line that fits a screen, and the position's column in
/// that part.
fn line_of(text: &str, offset: usize) -> Option<(String, String, usize)> {
    const CONTEXT_CHARS: usize = 60;
    let before = text.get(..offset)?;
    let after_bom = text.len() - text.trim_start_matches('\u{feff}').len();
    let start = before.rfind('\n').map_or(after_bom, |end| end + 1);
    let line = text.get(start..)?.lines().next()?;
    let column = text.get(start..offset)?.chars().count();
    let from = column.saturating_sub(CONTEXT_CHARS);
    let part = line.chars().skip(from).take(2 * CONTEXT_CHARS).map(|c| if c == '\t' { ' ' } else { c }).collect();
    Some((format!("line {}, column {}: ", before.matches('\n').count() + 1, column + 1), part, column - from))
}

#[cfg(test)]
mod tests {
    use raftduck_wire::http::Problem;

    use super::*;

    #[test]
    fn the_mark_stands_below_the_place() {
        let problem = Problem {
            detail: "at byte 15: there is no table \"tt\"".into(),
            code: "no_such_table".into(),
            offset: Some(15),
            hint: Some("CREATE TABLE makes one".into()),
            ..Problem::default()
        };
        let error = StatementError::new("SELECT ü\nFROM tt", ClientError::Problem(Box::new(problem)));
        let expected = "\
there is no table \"tt\" (no_such_table)
  line 2, column 6: FROM tt
                         ^
  CREATE TABLE makes one";
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn lines_are_those_of_the_script_whatever_was_sent_before_the_statement() {
        for (script, expected) in
            [("SELECT 1;\r\n\r\n  FROM tt", "line 3, column 8:"), ("\u{feff}FROM tt", "line 1, column 6:")]
        {
            let problem = Problem { offset: Some(16), ..Problem::default() };
            let mut error = StatementError::new("SET a = 1;\nFROM tt", ClientError::Problem(Box::new(problem)));
            error.locate_in(script, &script[script.len() - 7..]);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn a_place_outside_the_text_is_left_out() {
        assert_eq!(line_of("SELECT é", 8), None); // within a character
        assert_eq!(line_of("SELECT", 99), None);
        let long = format!("SELECT {}x", " ".repeat(500));
        let (_, line, column) = line_of(&long, 507).unwrap_or_default();
        assert_eq!(line.chars().nth(column), Some('x'));
    }
}
