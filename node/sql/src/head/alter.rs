//! Parses ALTER TABLE.

use super::parser::Parser;
use super::{HeadError, ParsedStatement};

impl Parser<'_> {
    /// Parses the rest of an ALTER after its first word.
    pub(super) fn alter(&mut self) -> Result<ParsedStatement, HeadError> {
        if !self.take("TABLE") {
            return Err(self.refuse("ALTER of anything but a table", "ALTER TABLE … ADD COLUMN is what there is"));
        }
        if self.is("IF") {
            return Err(self.refuse("ALTER TABLE IF EXISTS", "leave IF EXISTS out"));
        }
        let table = self.object_name()?;
        if !self.take("ADD") {
            let advice = "columns can only be added: copy the table with CREATE TABLE … AS SELECT, and drop this one";
            return Err(self.refuse("this change of a table", advice));
        }
        let named = self.take("COLUMN");
        let constraint = ["CONSTRAINT", "PRIMARY", "UNIQUE", "FOREIGN", "CHECK"].iter().any(|word| self.is(word));
        if constraint && !named {
            return Err(self.refuse("a constraint on a table", "check values before you send them"));
        }
        let if_not_exists = self.take_words(&["IF", "NOT", "EXISTS"]);
        let definition = self.rest();
        self.name("a column's name")?;
        if self.take_symbol('.') {
            return Err(self.refuse("adding a struct's field", "add a column"));
        }
        // With a comma outside of brackets, the temporary table would have two columns.
        while let Some(token) = self.peek() {
            if token.is_symbol(',') {
                return Err(self.syntax_error("the end of one column's definition"));
            }
            self.skip("the end of one column's definition")?;
        }
        Ok(ParsedStatement::AddColumn { table, definition, if_not_exists })
    }
}
