//! Scripts, and the statements that change a session and not the database: settings and transactions.

use raftduck_model::catalog::ObjectName;

use crate::head::parser::Parser;
use crate::head::{HeadError, TableLocks};
use crate::token::{Kind, Token, scan};

/// No such statement is longer.
const MAX_TOKENS: usize = 20_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionStatement {
    /// SET, RESET and USE. Without a value, the setting gets its default. Names in a value are quoted as written.
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    ResetAll,
    DiscardAll,
    /// Shows one setting, or all.
    Show(Option<String>),
    Begin(Modes),
    /// COMMIT AND CHAIN or ROLLBACK AND CHAIN, which begin a transaction with the modes of the one that they end.
    Chain(Ending),
    SetTransaction(Modes),
    /// SET SESSION CHARACTERISTICS AS TRANSACTION.
    SetDefaultModes(Modes),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// Shows the status of the transaction with this id, or of the session's own.
    ShowTransaction(Option<String>),
    KillTransaction(String),
    /// LOCK TABLE, with the tables whose writers it excludes.
    Lock(TableLocks),
    /// CREATE, ALTER or DROP SOURCE, which is parsed where it runs.
    Source {
        tag: &'static str,
        sql: String,
    },
    /// Its options and tables make no difference: a store has one file for all.
    Vacuum,
    /// Accepted with a notice that gives this reason, and without effect.
    Ignored {
        tag: &'static str,
        reason: &'static str,
    },
}

const SOURCE_TAGS: [&str; 3] = ["CREATE SOURCE", "ALTER SOURCE", "DROP SOURCE"];

/// What a client asks of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Modes {
    pub is_read_only: Option<bool>,
    /// As the setting `transaction_isolation` spells it.
    pub isolation: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    Commit,
    Rollback,
}

impl From<Ending> for SessionStatement {
    fn from(ending: Ending) -> Self {
        match ending {
            Ending::Commit => Self::Commit,
            Ending::Rollback => Self::Rollback,
        }
    }
}

/// The statements of a script with their offsets, without semicolons and without empty ones.
pub fn split_script(sql: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut tokens = scan(sql);
    std::iter::from_fn(move || {
        let start = tokens.find(|token| token.kind != Kind::Blank && !token.is_symbol(';'))?.offset;
        let end = tokens.find(|token| token.is_symbol(';')).map_or(sql.len(), |token| token.offset);
        Some((start, sql.get(start..end)?))
    })
}

impl SessionStatement {
    /// Returns `None` for statements of other kinds.
    pub fn parse(sql: &str) -> Result<Option<Self>, HeadError> {
        let mut tokens = scan(sql).filter(|token| token.kind != Kind::Blank);
        let Some(first) = tokens.next().filter(|token| token.kind == Kind::Word) else { return Ok(None) };
        let parse: fn(&mut Parser<'_>) -> Result<Self, HeadError> = match first.text.to_ascii_uppercase().as_str() {
            "SET" => |parser| parser.set(),
            "RESET" => |parser| parser.reset(),
            "SHOW" => |parser| parser.show_setting(),
            "USE" => |parser| {
                Ok(Self::Set { name: "schema".to_owned(), value: Some(parser.setting_item()?), is_local: false })
            },
            "DISCARD" => |parser| parser.expect_word("ALL").map(|()| Self::DiscardAll),
            "BEGIN" | "START" => |parser| parser.skip_noise().modes().map(Self::Begin),
            "COMMIT" | "END" => |parser| Ok(parser.skip_noise().ending(Ending::Commit)),
            "ROLLBACK" | "ABORT" => |parser| parser.rollback(),
            "KILL" => |parser| {
                parser.expect_word("TRANSACTION").and_then(|()| parser.transaction_id()).map(Self::KillTransaction)
            },
            "LOCK" => |parser| parser.lock(),
            "ANALYZE" => |parser| Ok(parser.ignore("ANALYZE", "workers keep their statistics up to date")),
            "VACUUM" => |parser| {
                parser.skip_statement();
                Ok(Self::Vacuum)
            },
            "SAVEPOINT" => |parser| parser.folded_name().map(Self::Savepoint),
            "RELEASE" => |parser| parser.savepoint().map(Self::Release),
            verb => {
                let tag = SOURCE_TAGS.into_iter().find(|tag| tag.strip_suffix(" SOURCE") == Some(verb));
                let tag = tag.filter(|_| tokens.next().is_some_and(|token| token.is_word("SOURCE")));
                return Ok(tag.map(|tag| Self::Source { tag, sql: sql.to_owned() }));
            }
        };
        let rest: Vec<_> = tokens.by_ref().take(MAX_TOKENS).collect();
        let mut parser = Parser { text: sql, tokens: &rest, at: 0 };
        let statement = parse(&mut parser).and_then(|statement| {
            while parser.take_symbol(';') {}
            let is_over = parser.peek().is_none() && tokens.next().is_none();
            if is_over { Ok(statement) } else { Err(parser.syntax_error("the end of the statement")) }
        });
        // Other forms of SHOW are about the catalog.
        if first.is_word("SHOW") { Ok(statement.ok()) } else { statement.map(Some) }
    }

    pub fn outlasts_session(&self) -> bool {
        matches!(
            self,
            Self::KillTransaction(_) | Self::Vacuum | Self::Source { .. } | Self::Ignored { tag: "ANALYZE", .. }
        )
    }

    /// The statement's name, as PostgreSQL reports it.
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Set { value: None, .. } | Self::ResetAll => "RESET",
            Self::Set { .. } | Self::SetTransaction(_) | Self::SetDefaultModes(_) => "SET",
            Self::DiscardAll => "DISCARD ALL",
            Self::Show(_) | Self::ShowTransaction(_) => "SHOW",
            Self::KillTransaction(_) => "KILL",
            Self::Lock(_) => "LOCK TABLE",
            Self::Ignored { tag, .. } | Self::Source { tag, .. } => tag,
            Self::Vacuum => "VACUUM",
            Self::Begin(_) => "BEGIN",
            Self::Chain(ending) => Self::from(*ending).tag(),
            Self::Commit => "COMMIT",
            Self::Rollback | Self::RollbackTo(_) => "ROLLBACK",
            Self::Savepoint(_) => "SAVEPOINT",
            Self::Release(_) => "RELEASE",
        }
    }
}

impl Parser<'_> {
    fn take_any(&mut self, phrases: &[&str]) -> bool {
        phrases.iter().any(|words| self.take_phrase(words))
    }

    fn read(&mut self, what: &'static str, read: impl Fn(&Token<'_>) -> Option<String>) -> Result<String, HeadError> {
        let text = self.peek().as_ref().and_then(read).ok_or_else(|| self.syntax_error(what))?;
        self.at += 1;
        Ok(text)
    }

    fn ignore(&mut self, tag: &'static str, reason: &'static str) -> SessionStatement {
        self.skip_statement();
        SessionStatement::Ignored { tag, reason }
    }

    fn skip_statement(&mut self) {
        self.at += self.tokens.iter().skip(self.at).take_while(|token| !token.is_symbol(';')).count();
    }

    fn skip_noise(&mut self) -> &mut Self {
        self.take_any(&["TRANSACTION", "WORK"]);
        self
    }

    fn folded_name(&mut self) -> Result<String, HeadError> {
        self.read("a name of up to 255 bytes", |token| token.name().filter(|name| name.len() < 256))
            .map(|name| name.to_ascii_lowercase())
    }

    fn savepoint(&mut self) -> Result<String, HeadError> {
        self.take("SAVEPOINT");
        self.folded_name()
    }

    fn rollback(&mut self) -> Result<SessionStatement, HeadError> {
        if self.skip_noise().take("TO") {
            return self.savepoint().map(SessionStatement::RollbackTo);
        }
        Ok(self.ending(Ending::Rollback))
    }

    fn ending(&mut self, ending: Ending) -> SessionStatement {
        if self.take_phrase("AND CHAIN") {
            return SessionStatement::Chain(ending);
        }
        self.take_phrase("AND NO CHAIN");
        ending.into()
    }

    fn lock(&mut self) -> Result<SessionStatement, HeadError> {
        const MODES: [&str; 7] = [
            "ROW SHARE",
            "ROW EXCLUSIVE",
            "SHARE UPDATE EXCLUSIVE",
            "SHARE ROW EXCLUSIVE",
            "SHARE",
            "EXCLUSIVE",
            "ACCESS EXCLUSIVE",
        ];
        self.take("TABLE");
        let mut tables = Vec::new();
        while tables.is_empty() || self.take_symbol(',') {
            self.take("ONLY");
            let mut parts = vec![self.folded_name()?];
            while self.take_symbol('.') {
                parts.push(self.folded_name()?);
            }
            tables.push(ObjectName::from_parts(&parts).ok_or_else(|| self.syntax_error("a table of this database"))?);
        }
        if self.take_phrase("IN ACCESS SHARE MODE") {
            // It is the mode of queries, which need no lock.
            tables.clear();
        } else if self.take("IN") && !(self.take_any(&MODES) && self.take("MODE")) {
            return Err(self.syntax_error("a lock mode"));
        }
        Ok(SessionStatement::Lock(TableLocks { tables, nowait: self.take("NOWAIT"), all_relations: Vec::new() }))
    }

    fn modes(&mut self) -> Result<Modes, HeadError> {
        let mut modes = Modes::default();
        loop {
            if self.take_phrase("READ ONLY") {
                modes.is_read_only = Some(true);
            } else if self.take_phrase("READ WRITE") {
                modes.is_read_only = Some(false);
            } else if self.take_phrase("ISOLATION LEVEL") {
                const LEVELS: [&str; 4] = ["read uncommitted", "read committed", "repeatable read", "serializable"];
                let level = LEVELS.into_iter().find(|level| self.take_phrase(level));
                modes.isolation = Some(level.ok_or_else(|| self.syntax_error("an isolation level"))?);
            } else if !self.take_symbol(',') && !self.take_any(&["DEFERRABLE", "NOT DEFERRABLE"]) {
                return Ok(modes);
            }
        }
    }

    fn setting_name(&mut self) -> Result<String, HeadError> {
        const PHRASES: [(&str, &str); 3] = [
            ("TIME ZONE", "timezone"),
            ("TRANSACTION ISOLATION LEVEL", "transaction_isolation"),
            ("NAMES", "client_encoding"),
        ];
        if let Some((_, name)) = PHRASES.iter().find(|(words, _)| self.take_phrase(words)) {
            return Ok((*name).to_owned());
        }
        let name = self.folded_name()?;
        if self.take_symbol('.') { Ok(format!("{name}.{}", self.folded_name()?)) } else { Ok(name) }
    }

    fn transaction_id(&mut self) -> Result<String, HeadError> {
        self.read("an id in quotes", |token| Some(token.text.strip_prefix('\'')?.strip_suffix('\'')?.to_owned()))
    }

    fn show_setting(&mut self) -> Result<SessionStatement, HeadError> {
        let is_level = self.next_token().is_some_and(|word| word.is_word("ISOLATION"));
        if !is_level && self.take("TRANSACTION") {
            return Ok(SessionStatement::ShowTransaction(self.transaction_id().ok()));
        }
        Ok(SessionStatement::Show(if self.take("ALL") { None } else { Some(self.setting_name()?) }))
    }

    fn reset(&mut self) -> Result<SessionStatement, HeadError> {
        if self.take("ALL") {
            return Ok(SessionStatement::ResetAll);
        }
        self.take("SESSION");
        Ok(SessionStatement::Set { name: self.setting_name()?, value: None, is_local: false })
    }

    fn set(&mut self) -> Result<SessionStatement, HeadError> {
        for (word, advice) in [
            ("GLOBAL", "SET holds for one script or connection"),
            ("VARIABLE", "send parameters with the statement"),
            ("SESSION AUTHORIZATION", "use SET ROLE"),
        ] {
            if self.take_phrase(word) {
                return Err(HeadError::Refused { what: format!("SET {word}"), advice, offset: 0 });
            }
        }
        if self.take("CONSTRAINTS") {
            return Ok(self.ignore("SET CONSTRAINTS", "no constraint is deferred"));
        }
        if self.take_phrase("SESSION CHARACTERISTICS AS TRANSACTION") {
            return self.modes().map(SessionStatement::SetDefaultModes);
        }
        let is_local = !self.take("SESSION") && self.take("LOCAL");
        if self.take("TRANSACTION") {
            return self.modes().map(SessionStatement::SetTransaction);
        }
        let name = self.setting_name()?;
        _ = self.take_symbol('=') || self.take("TO");
        if self.take("DEFAULT") || name == "timezone" && self.take("LOCAL") {
            return Ok(SessionStatement::Set { name, value: None, is_local });
        }
        let mut items = vec![self.setting_item()?];
        while self.take_symbol(',') {
            items.push(self.setting_item()?);
        }
        Ok(SessionStatement::Set { name, value: Some(items.join(", ")), is_local })
    }

    /// A string, a number, or a name of one or two parts.
    fn setting_item(&mut self) -> Result<String, HeadError> {
        let text = |token: &Token<'_>| match token.kind {
            Kind::Text => Some(token.text.strip_prefix('\'')?.strip_suffix('\'')?.replace("''", "'")),
            Kind::Word | Kind::Quoted | Kind::Number => Some(token.text.to_owned()),
            _ => None,
        };
        let sign = if !self.take_symbol('+') && self.take_symbol('-') { "-" } else { "" };
        let item = sign.to_owned() + &self.read("a value", text)?;
        if self.take_symbol('.') { Ok(format!("{item}.{}", self.read("a name", text)?)) } else { Ok(item) }
    }
}

#[cfg(test)]
mod tests {
    use super::SessionStatement::*;
    use super::*;

    #[test]
    fn a_script_is_split_outside_of_strings_and_comments() {
        let statements: Vec<_> = split_script(";SELECT ';' /* ; */;; FROM t; -- end;").collect();
        assert_eq!(statements, [(1, "SELECT ';' /* ; */"), (22, "FROM t")]);
    }

    #[test]
    fn the_spellings_of_both_dialects_are_read() {
        let set = |name: &str, value: &str| Set { name: name.into(), value: Some(value.into()), is_local: false };
        let strict = Modes { is_read_only: Some(true), isolation: Some("repeatable read") };
        for (sql, expected) in [
            ("SET SESSION TIME ZONE 'Asia/Tokyo';", Some(set("timezone", "Asia/Tokyo"))),
            ("set search_path to \"a,b\", main", Some(set("search_path", "\"a,b\", main"))),
            ("USE raftduck.sales", Some(set("schema", "raftduck.sales"))),
            ("START TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", Some(Begin(strict))),
            ("ROLLBACK WORK TO SAVEPOINT \"_pg3_1\"", Some(RollbackTo("_pg3_1".into()))),
            ("COMMIT AND CHAIN", Some(Chain(Ending::Commit))),
            ("abort work and chain", Some(Chain(Ending::Rollback))),
            ("END AND NO CHAIN", Some(Commit)),
            ("SHOW ALL TABLES", None),
            ("SELECT 1", None),
        ] {
            assert_eq!(SessionStatement::parse(sql), Ok(expected), "{sql}");
        }
        for sql in ["SET a =", "ROLLBACK TO s AND CHAIN", "BEGIN; DROP TABLE t", "SET GLOBAL a = 1"] {
            assert!(SessionStatement::parse(sql).is_err(), "{sql}");
        }
    }
}
