//! Parses DROP TABLE.

use super::parser::Parser;
use super::{HeadError, ParsedStatement};

impl Parser<'_> {
    /// Parses the rest of a DROP after its first word.
    pub(super) fn drop_table(&mut self) -> Result<ParsedStatement, HeadError> {
        if !self.take("TABLE") {
            return Err(self.refuse("DROP of anything but a table", "DROP TABLE is all there is to drop"));
        }
        let if_exists = self.take_words(&["IF", "EXISTS"]);
        let name = self.table()?;
        if self.take_symbol(',') {
            return Err(self.refuse("DROP TABLE of several tables", "drop them one by one"));
        }
        if !self.take("CASCADE") {
            self.take("RESTRICT");
        }
        self.end(ParsedStatement::DropTable { name, if_exists })
    }
}
