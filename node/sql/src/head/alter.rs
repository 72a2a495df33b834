//! Parses the changes of columns in ALTER TABLE.

use raftduck_model::catalog::ObjectName;

use super::parser::Parser;
use super::{HeadError, ParsedStatement};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterTable {
    pub table: ObjectName,
    pub if_exists: bool,
    pub column: String,
    pub action: AlterAction,
}

/// What happens to the column. Types and expressions are the user's text, in which all brackets are balanced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AlterAction {
    /// The definition begins with the column's name.
    Add {
        definition: String,
        if_not_exists: bool,
    },
    /// `path` leads from the column to the field.
    AddField {
        path: Vec<String>,
        kind: String,
        if_not_exists: bool,
    },
    Drop {
        if_exists: bool,
    },
    DropField {
        path: Vec<String>,
        if_exists: bool,
    },
    Rename {
        to: String,
    },
    /// Without a type, the column gets that of the expression.
    SetType {
        kind: Option<String>,
        using: Option<String>,
    },
    SetDefault(Option<String>),
    SetNullable(bool),
}

impl Parser<'_> {
    /// Parses the rest of an ALTER after its first word.
    pub(super) fn alter(&mut self) -> Result<ParsedStatement, HeadError> {
        if !self.take("TABLE") {
            return Err(self.refuse("ALTER of anything but a table", "drop it and create it again"));
        }
        let if_exists = self.take_words(&["IF", "EXISTS"]);
        let table = self.object_name()?;
        if let Some(changes) = self.option_changes()? {
            return self.end(ParsedStatement::AlterOptions { table, if_exists, changes });
        }
        let (column, action) = if self.take("ADD") {
            self.add_column()?
        } else if self.take("DROP") {
            self.drop_column()?
        } else if self.take("RENAME") {
            self.rename_column()?
        } else if self.take("ALTER") {
            self.alter_column()?
        } else {
            return Err(
                self.refuse("this change of a table", "copy the table with CREATE OR REPLACE TABLE … AS SELECT")
            );
        };
        if self.peek().is_some_and(|token| token.is_symbol(',')) {
            return Err(self.syntax_error("a separate ALTER TABLE for each change"));
        }
        self.end(ParsedStatement::AlterTable(AlterTable { table, if_exists, column, action }))
    }

    fn add_column(&mut self) -> Result<(String, AlterAction), HeadError> {
        self.column_keyword()?;
        let if_not_exists = self.take_words(&["IF", "NOT", "EXISTS"]);
        let start = self.at;
        let (column, path) = self.field_path()?;
        if !path.is_empty() {
            return Ok((column, AlterAction::AddField { path, kind: self.fragment("a type")?, if_not_exists }));
        }
        self.at = start;
        Ok((column, AlterAction::Add { definition: self.fragment("a column's definition")?, if_not_exists }))
    }

    fn drop_column(&mut self) -> Result<(String, AlterAction), HeadError> {
        self.column_keyword()?;
        let if_exists = self.take_words(&["IF", "EXISTS"]);
        let (column, path) = self.field_path()?;
        let _ = self.take("CASCADE") || self.take("RESTRICT");
        Ok((
            column,
            if path.is_empty() { AlterAction::Drop { if_exists } } else { AlterAction::DropField { path, if_exists } },
        ))
    }

    fn rename_column(&mut self) -> Result<(String, AlterAction), HeadError> {
        self.column_keyword()?;
        let (column, path) = self.field_path()?;
        if !path.is_empty() {
            return Err(self.refuse("renaming a struct's field", "use ALTER COLUMN … TYPE … USING struct_pack(…)"));
        }
        self.expect_word("TO")?;
        Ok((column, AlterAction::Rename { to: self.name("a column's name")? }))
    }

    fn alter_column(&mut self) -> Result<(String, AlterAction), HeadError> {
        self.column_keyword()?;
        let column = self.name("a column's name")?;
        let action = if self.take_words(&["SET", "DEFAULT"]) {
            AlterAction::SetDefault(Some(self.fragment("an expression")?))
        } else if self.take_words(&["DROP", "DEFAULT"]) {
            AlterAction::SetDefault(None)
        } else if self.take_words(&["SET", "NOT", "NULL"]) {
            AlterAction::SetNullable(false)
        } else if self.take_words(&["DROP", "NOT", "NULL"]) {
            AlterAction::SetNullable(true)
        } else if self.take("TYPE") || self.take_words(&["SET", "DATA", "TYPE"]) || self.take_words(&["SET", "TYPE"]) {
            let kind = (!self.is("USING")).then(|| self.fragment("a type")).transpose()?;
            AlterAction::SetType {
                kind,
                using: self.take("USING").then(|| self.fragment("an expression")).transpose()?,
            }
        } else {
            return Err(self.syntax_error("TYPE, or SET or DROP with DEFAULT or NOT NULL"));
        };
        Ok((column, action))
    }

    /// Skips the optional word COLUMN.
    fn column_keyword(&mut self) -> Result<(), HeadError> {
        if !self.take("COLUMN")
            && ["CONSTRAINT", "PRIMARY", "UNIQUE", "FOREIGN", "CHECK"].iter().any(|word| self.is(word))
        {
            return Err(self.refuse("a change of a table's constraints", "create a table with them, and copy the rows"));
        }
        Ok(())
    }

    /// Parses a column's name, and the names of fields after it.
    fn field_path(&mut self) -> Result<(String, Vec<String>), HeadError> {
        let (column, mut path) = (self.name("a column's name")?, Vec::new());
        while self.take_symbol('.') {
            path.push(self.name("a field's name")?);
        }
        Ok((column, path))
    }

    /// The text up to the next comma or USING outside of brackets.
    fn fragment(&mut self, expected: &'static str) -> Result<String, HeadError> {
        let start = self.offset();
        let is_compression = |parser: &Self| parser.next_token().is_some_and(|token| token.is_word("COMPRESSION"));
        while self.peek().is_some_and(|token| !token.is_symbol(',')) && (!self.is("USING") || is_compression(self)) {
            self.skip(expected)?;
        }
        let text = self.text.get(start..self.previous_end()).filter(|text| !text.is_empty());
        text.map(str::to_owned).ok_or(self.syntax_error(expected))
    }
}
