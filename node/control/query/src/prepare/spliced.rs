//! Builds SQL from generated text and parts of the user's statement, and maps offsets back to that statement.

use std::ops::Range;

use raftduck_sql::token::{Kind, tokens};

#[derive(Default)]
pub struct SplicedSql {
    pub text: String,
    /// For each part of the user's statement, its offset in `text` and its range in the statement.
    parts: Vec<(usize, Range<usize>)>,
    /// The offsets of the parameters `?` that are replaced by their numbers.
    unnamed: Vec<usize>,
}

impl SplicedSql {
    /// For SQL in which parts of the statement are left out, repeated or reordered, where a `?` would get another value.
    pub fn numbering(statement: &str) -> Self {
        let is_last = |at: usize| !statement.as_bytes().get(at + 1).is_some_and(u8::is_ascii_digit);
        let parameters = tokens(statement).into_iter().filter(|token| token.kind == Kind::Parameter);
        Self {
            unnamed: parameters.filter(|it| it.text == "?" && is_last(it.offset)).map(|it| it.offset).collect(),
            ..Self::default()
        }
    }

    /// Appends generated text.
    pub fn push(&mut self, sql: &str) -> &mut Self {
        self.text.push_str(sql);
        self
    }

    /// Appends a part of the user's statement.
    pub fn push_user(&mut self, statement: &str, part: &Range<usize>) -> &mut Self {
        let (mut from, mut number) = (part.start, self.unnamed.partition_point(|at| *at < part.start));
        while let Some(at) = self.unnamed.get(number).copied().filter(|at| *at < part.end) {
            number += 1;
            self.push_verbatim(statement, &(from..at)).push(&format!(" ${number} "));
            from = at + 1;
        }
        self.push_verbatim(statement, &(from..part.end))
    }

    fn push_verbatim(&mut self, statement: &str, part: &Range<usize>) -> &mut Self {
        self.parts.push((self.text.len(), part.clone()));
        self.push(statement.get(part.clone()).unwrap_or_default())
    }

    /// The offset in the user's statement for an offset in `text`; none if that text was generated.
    pub fn user_offset(&self, offset: usize) -> Option<usize> {
        let (from, part) = self.parts.iter().rfind(|(from, _)| *from <= offset)?;
        Some(part.start + (offset - from)).filter(|place| *place <= part.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_of_the_user_has_an_offset() {
        let statement = "UPDATE t SET a = b WHERE c";
        let mut spliced = SplicedSql::default();
        spliced.push("SELECT ").push_user(statement, &(17..18)).push(" FROM t WHERE ").push_user(statement, &(25..26));
        assert_eq!(spliced.text, "SELECT b FROM t WHERE c");
        assert_eq!([0, 7, 12, 22].map(|offset| spliced.user_offset(offset)), [None, Some(17), None, Some(25)]);
    }
}
