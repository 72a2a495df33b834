//! Statements about the catalog's objects, other than those that define a table's columns.

use raftduck_model::catalog::{DatabaseName, Macro, ObjectKind, ObjectName, SchemaName};

use super::parser::Parser;
use super::{ConstraintClause, CreateTable, HeadError, ParsedStatement, SequenceOptions};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CatalogStatement {
    CreateSchema {
        name: String,
        existing: Existing,
    },
    CreateView {
        name: ObjectName,
        aliases: Vec<String>,
        sql: String,
        existing: Existing,
        is_invoker: bool,
    },
    /// SET or RESET of a view's options.
    AlterView {
        name: ObjectName,
        if_exists: bool,
        /// None if `security_invoker` is not among them.
        is_invoker: Option<bool>,
    },
    CreateMacro {
        name: ObjectName,
        definition: Macro,
        existing: Existing,
    },
    CreateIndex {
        table: ObjectName,
        index: ConstraintClause,
        if_not_exists: bool,
    },
    DropIndex {
        names: Vec<ObjectName>,
    },
    RenameIndex {
        name: ObjectName,
        to: String,
        if_exists: bool,
    },
    AddLabel(NewLabel),
    AlterSequence {
        name: ObjectName,
        if_exists: bool,
        options: Box<SequenceOptions>,
    },
    /// Accepted with this notice, and without effect.
    Ignored {
        tag: &'static str,
        notice: &'static str,
    },
    /// With `purge`, tables cannot be brought back.
    Drop {
        kind: ObjectKind,
        names: Vec<ObjectName>,
        if_exists: bool,
        purge: bool,
        /// Whether it says MATERIALIZED VIEW.
        is_materialized: bool,
    },
    DropSchema {
        names: Vec<String>,
        if_exists: bool,
        cascade: bool,
        purge: bool,
    },
    Undrop {
        name: ObjectName,
    },
    Rename {
        kind: ObjectKind,
        name: ObjectName,
        to: String,
        if_exists: bool,
        /// Whether the views of a table follow.
        cascade: bool,
    },
    /// ALTER TABLE … SET SCHEMA.
    Move {
        name: ObjectName,
        schema: String,
        if_exists: bool,
    },
    Comment {
        on: Commented,
        comment: Option<String>,
    },
}

/// What CREATE does if the name is taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Existing {
    Fail,
    /// IF NOT EXISTS.
    Keep,
    /// OR REPLACE.
    Replace,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Commented {
    Schema(String),
    Object(ObjectKind, ObjectName),
    Column(ObjectName, String),
}

/// `ALTER TYPE name ADD VALUE label`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewLabel {
    pub name: ObjectName,
    pub label: String,
    /// Without one, the label becomes the last.
    pub neighbor: Option<String>,
    pub is_before: bool,
    pub if_not_exists: bool,
}

impl CatalogStatement {
    /// Its name in responses.
    pub fn tag(&self) -> &'static str {
        match self {
            Self::CreateSchema { .. } => "CREATE SCHEMA",
            Self::CreateView { .. } => "CREATE VIEW",
            Self::CreateMacro { .. } => "CREATE MACRO",
            Self::CreateIndex { .. } => "CREATE INDEX",
            Self::DropIndex { .. } => "DROP INDEX",
            Self::RenameIndex { .. } => "ALTER INDEX",
            Self::AddLabel(_) | Self::Rename { kind: ObjectKind::Type, .. } => "ALTER TYPE",
            Self::AlterSequence { .. } => "ALTER SEQUENCE",
            Self::Ignored { tag, .. } => tag,
            Self::Drop { kind: ObjectKind::Table, .. } => "DROP TABLE",
            Self::Drop { kind: ObjectKind::View, .. } => "DROP VIEW",
            Self::Drop { kind: ObjectKind::Macro | ObjectKind::TableMacro, .. } => "DROP MACRO",
            Self::Drop { kind: ObjectKind::Sequence, .. } => "DROP SEQUENCE",
            Self::Drop { kind: ObjectKind::Type, .. } => "DROP TYPE",
            Self::DropSchema { .. } => "DROP SCHEMA",
            Self::Undrop { .. } => "UNDROP TABLE",
            Self::AlterView { .. } | Self::Rename { kind: ObjectKind::View, .. } => "ALTER VIEW",
            Self::Rename { .. } | Self::Move { .. } => "ALTER TABLE",
            Self::Comment { .. } => "COMMENT",
        }
    }
}

impl ParsedStatement {
    /// Whether it creates a temporary object, or changes an object that may be one.
    pub fn may_define_temporary(&self) -> bool {
        use CatalogStatement::{AlterView, Comment, CreateIndex, CreateMacro, CreateView, Drop, DropIndex, Rename};
        match self {
            Self::CreateTable(CreateTable { name, .. })
            | Self::CreateTableAs(CreateTable { name, .. })
            | Self::CreateSequence { name, .. }
            | Self::CreateType { name, .. }
            | Self::Catalog(CreateView { name, .. } | CreateMacro { name, .. }) => {
                name.schema.as_deref().is_some_and(|schema| SchemaName::from(schema).is_temporary_alias())
            }
            Self::Catalog(Drop { .. } | Rename { .. } | Comment { .. } | CreateIndex { .. } | DropIndex { .. })
            | Self::Catalog(AlterView { .. })
            | Self::AlterTable(_) => true,
            Self::ExplainWrite(head) => head.write.may_define_temporary(),
            _ => false,
        }
    }
}

impl From<CatalogStatement> for ParsedStatement {
    fn from(statement: CatalogStatement) -> Self {
        Self::Catalog(statement)
    }
}

impl Parser<'_> {
    pub(super) fn object_kind(&mut self) -> Option<ObjectKind> {
        const KINDS: [(&[&str], ObjectKind); 9] = [
            (&["TABLE"], ObjectKind::Table),
            (&["VIEW"], ObjectKind::View),
            (&["MATERIALIZED", "VIEW"], ObjectKind::View),
            (&["MACRO", "TABLE"], ObjectKind::TableMacro),
            (&["MACRO"], ObjectKind::Macro),
            (&["FUNCTION"], ObjectKind::Macro),
            (&["SEQUENCE"], ObjectKind::Sequence),
            (&["TYPE"], ObjectKind::Type),
            (&["DOMAIN"], ObjectKind::Type),
        ];
        KINDS.into_iter().find(|(words, _)| self.take_words(words)).map(|(_, kind)| kind)
    }

    pub(super) fn schema_name(&mut self) -> Result<String, HeadError> {
        let at = self.at;
        match self.dotted_name("a schema's name")?.as_slice() {
            [name] => Ok(name.clone()),
            [database, name] if DatabaseName::is_known(database) => Ok(name.clone()),
            _ => Err(self.other_database(at)),
        }
    }

    /// Parses one or more items with commas between them.
    pub(super) fn comma_separated<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, HeadError>,
    ) -> Result<Vec<T>, HeadError> {
        let mut items = vec![item(self)?];
        while self.take_symbol(',') {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses the rest of an ALTER if it changes a relation's name or a view's options. Otherwise, reads nothing.
    pub(super) fn alter_name(&mut self) -> Result<Option<ParsedStatement>, HeadError> {
        if let Some(statement) = self.alter_other()? {
            return self.end(statement.into()).map(Some);
        }
        let (at, is_view) = (self.at, self.is("VIEW"));
        if let Some(kind) = self.object_kind().filter(|kind| kind.is_relation()) {
            let if_exists = self.take_words(&["IF", "EXISTS"]);
            let name = self.table_name()?;
            if self.take_words(&["RENAME", "TO"]) {
                let to = self.name("the new name")?;
                let cascade = kind == ObjectKind::Table && self.take("CASCADE");
                return self.end(CatalogStatement::Rename { kind, name, to, if_exists, cascade }.into()).map(Some);
            }
            let (sets, has_list) = (self.is("SET"), self.next_token().is_some_and(|token| token.is_symbol('(')));
            if is_view && has_list && (self.take("SET") || self.take("RESET")) {
                let is_invoker = self.view_options(sets)?;
                return self.end(CatalogStatement::AlterView { name, if_exists, is_invoker }.into()).map(Some);
            }
            if kind == ObjectKind::View {
                if let Some(statement) = self.alter_continuous_aggregate()? {
                    return Ok(Some(statement));
                }
                return Err(self.refuse("this change of a view", "use CREATE OR REPLACE [MATERIALIZED] VIEW"));
            }
            if self.take_words(&["SET", "SCHEMA"]) {
                let schema = self.schema_name()?;
                return self.end(CatalogStatement::Move { name, schema, if_exists }.into()).map(Some);
            }
        }
        self.at = at;
        Ok(None)
    }

    /// The same for a change of an index, a type or a sequence.
    fn alter_other(&mut self) -> Result<Option<CatalogStatement>, HeadError> {
        if self.take("INDEX") {
            let (if_exists, name) = (self.take_phrase("IF EXISTS"), self.object_name()?);
            self.expect_word("RENAME").and_then(|()| self.expect_word("TO"))?;
            return Ok(Some(CatalogStatement::RenameIndex { name, to: self.name("the new name")?, if_exists }));
        }
        if self.take("TYPE") || self.take("DOMAIN") {
            return self.alter_type().map(Some);
        }
        self.take("SEQUENCE").then(|| self.alter_sequence()).transpose()
    }

    /// Parses the rest of a COMMENT after its first word.
    pub(super) fn comment(&mut self) -> Result<ParsedStatement, HeadError> {
        self.expect_word("ON")?;
        if self.is("INDEX") || self.is("CONSTRAINT") {
            let notice = "the comment has no effect: indexes and constraints keep none";
            return Ok(CatalogStatement::Ignored { tag: "COMMENT", notice }.into());
        }
        let on = if let Some(kind) = self.object_kind() {
            Commented::Object(kind, self.object_name()?)
        } else if self.take("SCHEMA") {
            Commented::Schema(self.schema_name()?)
        } else if self.take("COLUMN") {
            let mut parts = self.dotted_name("a table's name")?;
            let found = parts.pop().zip(ObjectName::from_parts(&parts));
            let (column, relation) = found.ok_or(self.syntax_error("table.column"))?;
            Commented::Column(relation, column)
        } else {
            let advice = "schemas, tables, views, columns, macros, sequences and types have comments";
            return Err(self.refuse("a comment on this", advice));
        };
        self.expect_word("IS")?;
        let comment = if self.take("NULL") { None } else { Some(self.comment_text()?) };
        self.end(CatalogStatement::Comment { on, comment }.into())
    }

    pub(super) fn comment_text(&mut self) -> Result<String, HeadError> {
        let written = self.peek().map_or("", |token| token.text);
        let quoted = || Some(written.strip_prefix('\'')?.strip_suffix('\'')?.replace("''", "'"));
        let dollar_quoted = || {
            let (tag, rest) = written.strip_prefix('$')?.split_once('$')?;
            Some(rest.strip_suffix(&format!("${tag}$"))?.to_owned())
        };
        let text = quoted().or_else(dollar_quoted).ok_or(self.syntax_error("'a text', $$a text$$ or NULL"))?;
        self.at += 1;
        Ok(text)
    }
}
