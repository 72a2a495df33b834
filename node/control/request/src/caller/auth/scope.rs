//! The tables, keys and queues to which a token is limited.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use raftduck_jobs::check_name;
use raftduck_model::access::{AccessError, Privileges, Securable};
use raftduck_model::catalog::{Catalog, NamePattern, ObjectKind, QualifiedName};
use raftduck_model::meta::MetaError;
use raftduck_wire::http::STATEMENTS;

use super::{Acting, Bearer};
use crate::caller::reserved_keys::{INSERT_KEYS, STATEMENT_KEYS};
use crate::caller::{Role, SOURCES_SCHEMA};
use crate::problem::{Code, Problem};

/// The only tables, keys and queues that a token may use. It may use nothing else, such as the state of the cluster.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Scope {
    keys: Vec<Pattern>,
    queues: Vec<Pattern>,
    /// What it may use as its role allows.
    tables: Vec<NamePattern>,
    /// These, what it may only read, and the system tables that show it only its own.
    visible: Option<Arc<[NamePattern]>>,
    /// As in the tokens file, for errors.
    text: String,
}

/// What a request uses.
#[derive(Clone, Copy, Debug)]
pub enum Target<'a> {
    Key(&'a str),
    /// All keys with this prefix.
    Prefix(&'a str),
    Queue(&'a str),
    /// Anything else, at this path.
    Path(&'a str),
}

impl Target<'_> {
    /// Whether it has statements or rows of tables. Jobs in this queue even run with the rights of the gateway.
    pub(super) fn is_for_tables(self) -> bool {
        let mut own = [STATEMENT_KEYS, INSERT_KEYS].into_iter();
        match self {
            Self::Key(key) => own.any(|own| key.starts_with(own)),
            Self::Prefix(prefix) => own.any(|own| own.starts_with(prefix) || prefix.starts_with(own)),
            Self::Queue(queue) => queue == STATEMENTS,
            Self::Path(_) => true,
        }
    }
}

/// A single name, or all names with a prefix.
#[derive(PartialEq, Eq, Debug)]
struct Pattern {
    name: String,
    is_prefix: bool,
}

impl Pattern {
    /// Parses a pattern, in which any character may be escaped as in URLs. One that ends in `/` or `*` is a prefix.
    /// Returns `None` if it is invalid.
    fn parse(text: &str) -> Option<Self> {
        let start = text.strip_suffix('*');
        let name = start.unwrap_or(text);
        let is_valid = !text.is_empty() && !name.contains('*');
        let name = percent_decode_str(name).decode_utf8().ok().filter(|_| is_valid)?.into_owned();
        Some(Self { name, is_prefix: start.is_some() || text.ends_with('/') })
    }

    fn is_queue(&self) -> bool {
        let is_any = self.is_prefix && self.name.is_empty();
        is_any || (check_name(&self.name).is_ok() && self.name != STATEMENTS)
    }

    fn includes(&self, name: &str) -> bool {
        if self.is_prefix { name.starts_with(&*self.name) } else { name == self.name }
    }

    fn includes_all_with(&self, prefix: &str) -> bool {
        self.is_prefix && prefix.starts_with(&*self.name)
    }
}

/// Their rows depend on who asks.
const SYSTEM_TABLES: [&str; 10] = [
    "information_schema.*",
    "pg_catalog.*",
    "system.*",
    "raftduck.queries",
    "raftduck.query_log",
    "raftduck.table_sizes",
    "raftduck.moved_rows",
    "raftduck.sessions",
    "raftduck.locks",
    "raftduck.statements",
];

/// Parses `table`, `schema.table` or `schema.*`.
fn name_pattern(text: &str) -> Option<NamePattern> {
    let (schema, name) = text.split_once('.').unwrap_or(("main", text));
    let schema = Pattern::parse(schema).filter(|schema| !schema.is_prefix && !name.contains('.'))?;
    Some(NamePattern {
        name: QualifiedName::new(schema.name.as_str(), Pattern::parse(name)?.name),
        is_prefix: name.ends_with('*'),
    })
}

fn table_pattern(text: &str) -> Option<NamePattern> {
    name_pattern(text).filter(|pattern| !pattern.name.schema.is_system())
}

impl Scope {
    /// Whether a word of the tokens file is for [`Self::parse`].
    pub(super) fn is_part(word: &str) -> bool {
        ["keys=", "queues=", "tables=", "read="].iter().any(|kind| word.starts_with(kind))
    }

    /// What a token of this role may do with tables and views.
    pub(super) fn grants(&self, role: Role) -> Vec<(NamePattern, Privileges)> {
        let most = match role {
            Role::Read => Privileges::SELECT,
            Role::Write => Privileges::WRITE,
            Role::Admin => Privileges::ALL,
        };
        let visible = self.visible.iter().flat_map(|all| all.iter()).filter(|pattern| !pattern.name.schema.is_system());
        visible
            .map(|pattern| (pattern.clone(), if self.tables.contains(pattern) { most } else { Privileges::SELECT }))
            .collect()
    }

    /// The same for keys and queues, whose names end with a star if they are prefixes.
    pub fn other_grants(&self) -> impl Iterator<Item = Securable> {
        let name = |pattern: &Pattern| pattern.name.clone() + if pattern.is_prefix { "*" } else { "" };
        self.keys.iter().map(name).map(Securable::Keys).chain(self.queues.iter().map(name).map(Securable::Queue))
    }

    /// Parses words such as `keys=users/,config` and `queues=emails`. Returns `None` if one is invalid.
    pub fn parse(words: &[&str]) -> Option<Self> {
        let mut scope = Self { text: words.join(" "), ..Self::default() };
        let mut readable = Vec::new();
        for word in words {
            let (kind, names) = word.split_once('=')?;
            if matches!(kind, "tables" | "read") {
                let patterns = if kind == "read" { &mut readable } else { &mut scope.tables };
                patterns.extend(names.split(',').map(table_pattern).collect::<Option<Vec<_>>>()?);
                continue;
            }
            let names = names.split(',').map(Pattern::parse).collect::<Option<Vec<_>>>()?;
            match kind {
                "keys" => scope.keys.extend(names),
                "queues" if names.iter().all(Pattern::is_queue) => scope.queues.extend(names),
                _ => return None,
            }
        }
        readable.extend_from_slice(&scope.tables);
        let system = SYSTEM_TABLES.into_iter().filter_map(name_pattern);
        scope.visible = (!readable.is_empty()).then(|| readable.into_iter().chain(system).collect());
        Some(scope)
    }
}

impl Bearer {
    /// The only names that mean something in its statements, if it is limited.
    pub fn visible_names(&self) -> Option<Arc<[NamePattern]>> {
        let of_scope = || self.scope.as_ref().map(|scope| scope.visible.clone().unwrap_or_default());
        self.acting.as_ref().map_or_else(of_scope, |acting| acting.visible.clone())
    }

    /// Refuses what needs all rights of this role, whatever is granted on single objects.
    pub fn check_unlimited(&self, role: Role, what: &str) -> Result<(), Problem> {
        if self.acting.is_some() {
            return Ok(AccessError::unless(self.has_all_of(role), || {
                format!("to {what}: that needs the role {}", role.name())
            })?);
        }
        self.role.require(role)?;
        self.scope.as_ref().map_or(Ok(()), |scope| {
            Err(Problem::new(Code::Forbidden, format!("this token may not {what}"))
                .hint(format!("it is limited to {}", scope.text)))
        })
    }

    /// Whether it may use any table at all.
    pub fn has_tables(&self) -> bool {
        self.scope.as_ref().is_none_or(|scope| scope.visible.is_some())
    }

    /// Checks that it has these privileges on the whole object.
    pub fn check_change(
        &self,
        catalog: &Catalog,
        kind: ObjectKind,
        name: &QualifiedName,
        needed: Privileges,
    ) -> Result<(), Problem> {
        self.check_name(name)?;
        let check = |acting: &Arc<Acting>| catalog.access.check(&acting.rights, &Securable::object(kind, name), needed);
        Ok(self.acting.as_ref().map_or(Ok(()), check)?)
    }

    /// Checks that it may create a permanent object of this name.
    pub fn check_creation(&self, catalog: &Catalog, name: &QualifiedName) -> Result<(), Problem> {
        self.role.require(Role::Admin).and_then(|()| self.check_name(name))?;
        let acting = self.acting.as_ref().filter(|acting| !acting.rights.is_admin());
        if acting.is_some() && !catalog.has_schema(&name.schema) {
            return Err(MetaError::NoSuchSchema { name: name.schema.to_string() }.into());
        }
        let (schema, needed) = (Securable::schema(&name.schema), Privileges::CREATE | Privileges::USAGE);
        Ok(acting.map_or(Ok(()), |acting| catalog.access.check(&acting.rights, &schema, needed))?)
    }

    /// Refuses changes of what is the cluster's own, or outside of a token's scope. It does not matter whether that exists.
    pub fn check_name(&self, name: &QualifiedName) -> Result<(), Problem> {
        if name.schema.is_storage() {
            let detail = format!("the schema {} belongs to the cluster, and is read-only", name.schema);
            return Err(Problem::new(Code::Forbidden, detail));
        }
        if name.schema.eq_ignore_ascii_case(SOURCES_SCHEMA) {
            self.check_unlimited(Role::Admin, "change sources")?;
        }
        if self.scope.as_ref().is_none_or(|scope| scope.tables.iter().any(|pattern| pattern.matches(name))) {
            return Ok(());
        }
        Err(Problem::new(Code::Forbidden, format!("this token may not change {:?}", name.to_string())))
    }

    /// Refuses a request with 403 if its token is limited to keys and queues without this target.
    pub fn check(&self, target: Target<'_>) -> Result<(), Problem> {
        self.check_for(target, None)
    }

    /// The same, and a user needs this privilege.
    pub fn check_for(&self, target: Target<'_>, needed: Option<Privileges>) -> Result<(), Problem> {
        self.acting.as_ref().map_or(Ok(()), |acting| acting.check(target, needed))?;
        let Some(scope) = &self.scope else { return Ok(()) };
        let (what, name, is_named) = match target {
            Target::Key(key) => ("the key ", key, scope.keys.iter().any(|keys| keys.includes(key))),
            Target::Prefix(prefix) => {
                ("all keys that begin with ", prefix, scope.keys.iter().any(|keys| keys.includes_all_with(prefix)))
            }
            Target::Queue(queue) => ("the queue ", queue, scope.queues.iter().any(|queues| queues.includes(queue))),
            Target::Path(path) => ("", path, false),
        };
        let except = match (is_named, target.is_for_tables()) {
            (true, false) => return Ok(()),
            (true, true) => format!(", except for {STATEMENT_KEYS}, {INSERT_KEYS} and {STATEMENTS}"),
            (false, _) => String::new(),
        };
        let name: String = name.chars().take(200).collect();
        Err(Problem::new(Code::Forbidden, format!("this token may not use {what}{name:?}"))
            .hint(format!("it is limited to {}{except}", scope.text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::{Caller, Role};

    fn bearer(words: &[&str]) -> Bearer {
        let scope = Scope::parse(words).unwrap().into();
        Bearer { scope: Some(scope), ..Bearer::new(Caller::Token(1), Role::Admin) }
    }

    #[test]
    fn a_token_has_the_keys_and_queues_that_its_line_names() {
        use Target::{Key, Path, Prefix, Queue};
        let cases = [
            ("keys=users/", vec![Key("users/"), Key("users/1"), Prefix("users/"), Prefix("users/1")]),
            ("keys=users/1", vec![Key("users/1")]),
            ("keys=users/1*", vec![Key("users/1"), Key("users/10"), Prefix("users/1"), Prefix("users/10")]),
            ("keys=config,a%20%2A%2c", vec![Key("config"), Key("a *,")]),
            ("keys=*", vec![Key("users/1"), Key("inserts"), Key("raftduck.sql"), Prefix("users/"), Prefix("inserted")]),
            ("queues=emails,web-*", vec![Queue("emails"), Queue("web-1")]),
            ("queues=*", vec![Queue("emails"), Queue("raftduck")]),
        ];
        for (words, allowed) in cases {
            let bearer = bearer(&[words]);
            for target in allowed {
                assert!(bearer.check(target).is_ok(), "{words} {target:?}");
            }
        }
        for (words, refused) in [
            (
                "keys=users/",
                vec![Key("users"), Key("users2/1"), Key("Users/1"), Prefix("users"), Prefix(""), Queue("users/")],
            ),
            ("keys=users/1", vec![Key("users/10"), Key("users/1/a"), Prefix("users/1"), Prefix("users/")]),
            ("keys=users/1*", vec![Key("users/2"), Prefix("users/")]),
            ("keys=*", vec![Queue("emails"), Path("/v1/sql")]),
            // Gateways store rows of tables there, and the texts of statements.
            (
                "keys=*",
                vec![Key("inserts/job-1/7"), Key("statements/ab"), Prefix(""), Prefix("ins"), Prefix("inserts/j")],
            ),
            ("keys=inserts/", vec![Key("inserts/job-1/7"), Prefix("inserts/")]),
            ("queues=emails", vec![Queue("emails2"), Queue("email"), Key("emails"), Prefix("")]),
            ("queues=*", vec![Queue(STATEMENTS), Key("emails"), Path("/v1/queues")]),
            ("queues=raftduck*", vec![Queue(STATEMENTS)]),
        ] {
            let bearer = bearer(&[words]);
            for target in refused {
                let problem = bearer.check(target).unwrap_err();
                assert_eq!(problem.code(), Code::Forbidden, "{words} {target:?}");
                assert!(problem.body().hint.as_ref().unwrap().contains(words), "{problem:?}");
            }
        }
    }

    #[test]
    fn names_that_no_request_could_mean_are_refused() {
        for word in [
            "tables=",
            "tables=*.a",
            "tables=a.b.c",
            "read=raftduck.kv",
            "keys=",
            "keys=a,",
            "keys=users/*/name",
            "keys=**",
            "keys=%ff",
            "queues=",
            "queues=a/b",
            "queues=emails/",
            "queues=raftduck.sql",
            "queues=emails,raftduck.sql",
        ] {
            assert_eq!(Scope::parse(&[word]), None, "{word}");
        }
    }
}
