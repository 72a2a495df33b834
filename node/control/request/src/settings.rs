//! The settings of a session.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use raftduck_model::limits;
use raftduck_sql::token::{Kind, Token, scan};

use crate::problem::{Code, Problem};

/// The size limit of the names and values that one session has set.
const SETTINGS_BYTES: usize = 8 << 10;

enum Values {
    Any,
    /// The gateway behaves in one way, which the default and these other spellings name.
    Only(&'static [&'static str]),
    /// What is expected, and a function that returns the canonical form.
    Parsed(&'static str, fn(&str) -> Option<String>),
}

const FIXED: Values = Values::Only(&[]);
const SWITCH: Values = Values::Parsed("on or off", switch);
const MILLIS: Values = Values::Parsed("a time such as 30s", millis);
const ISOLATION: Values = Values::Parsed("an isolation level, such as repeatable read", isolation);

/// Names, defaults and possible values. Most exist because PostgreSQL's clients send or read them.
const DEFINITIONS: &[(&str, &str, Values)] = &[
    ("application_name", "", Values::Any),
    ("bytea_output", "hex", FIXED),
    ("check_function_bodies", "on", SWITCH),
    ("client_encoding", "UTF8", Values::Only(&["utf-8", "'utf-8'", "'utf8'", "unicode", "sql_ascii"])),
    ("client_min_messages", "notice", Values::Any),
    ("DateStyle", "ISO, MDY", Values::Only(&["iso", "iso,mdy", "iso, ymd", "iso, dmy"])),
    ("default_table_access_method", "heap", FIXED),
    ("default_tablespace", "", Values::Only(&["pg_default"])),
    ("default_transaction_isolation", "read committed", ISOLATION),
    ("default_transaction_read_only", "off", SWITCH),
    ("default_with_oids", "off", Values::Only(&["false"])),
    ("escape_string_warning", "off", SWITCH),
    ("extra_float_digits", "1", Values::Any),
    ("idle_in_transaction_session_timeout", "0", MILLIS),
    ("idle_session_timeout", "0", MILLIS),
    ("in_hot_standby", "off", FIXED),
    ("integer_datetimes", "on", FIXED),
    ("IntervalStyle", "postgres", Values::Parsed("postgres or iso_8601", interval_style)),
    ("is_superuser", "off", FIXED),
    ("jit", "off", SWITCH),
    ("lc_collate", "C", FIXED),
    ("lock_timeout", "0", Values::Any),
    ("max_identifier_length", "255", FIXED),
    ("max_index_keys", "32", FIXED),
    ("password_encryption", "scram-sha-256", FIXED),
    ("postgres_semantics", "off", SWITCH),
    ("role", "none", Values::Parsed("a role", |name| Some(name.to_ascii_lowercase()))),
    ("row_security", "on", SWITCH),
    ("search_path", "main", Values::Parsed("a list of schemas", |text| schemas(text).map(|_| text.to_owned()))),
    ("server_encoding", "UTF8", FIXED),
    ("server_version", "16.0", FIXED),
    ("server_version_num", "160000", FIXED),
    ("standard_conforming_strings", "on", Values::Only(&["true"])),
    ("statement_timeout", "1min", Values::Parsed("a time such as 30s", |text| timeout(text).map(|_| text.to_owned()))),
    ("synchronize_seqscans", "off", SWITCH),
    ("synchronous_commit", "on", Values::Any),
    ("TimeZone", "UTC", Values::Parsed("a time zone such as Europe/Berlin", time_zone)),
    ("transaction_isolation", "read committed", ISOLATION),
    ("transaction_read_only", "off", SWITCH),
    ("transaction_timeout", "0", FIXED),
    ("xmloption", "content", FIXED),
];

#[derive(Clone, Default, Debug)]
pub struct Settings {
    changed: BTreeMap<String, String>,
    search_path: Vec<String>,
}

fn definition(name: &str) -> Option<&'static (&'static str, &'static str, Values)> {
    let name = if name.eq_ignore_ascii_case("schema") { "search_path" } else { name };
    DEFINITIONS.iter().find(|(known, ..)| known.eq_ignore_ascii_case(name))
}

/// A setting's name as SHOW spells it. Names with a dot are the application's own.
pub fn canonical_name(name: &str) -> Option<String> {
    let own = || name.contains('.').then(|| name.to_ascii_lowercase());
    definition(name).map(|(name, ..)| (*name).to_owned()).or_else(own)
}

pub fn unknown(name: &str) -> Problem {
    Problem::new(Code::NotSupported, format!("there is no setting {name:?}"))
        .hint("SHOW ALL lists those of a session; memory and threads belong to the cluster's configuration")
        .with_sqlstate("42704")
}

impl Settings {
    pub fn get(&self, name: &str) -> Option<&str> {
        match definition(name) {
            Some(("transaction_isolation", ..)) => Some(self.isolation()),
            Some((name, default, _)) => Some(self.changed.get(*name).map_or(*default, String::as_str)),
            None => self.changed.get(&name.to_ascii_lowercase()).map(String::as_str),
        }
    }

    pub fn all(&self) -> Vec<(String, String)> {
        let own = self.changed.keys().map(String::as_str).filter(|name| name.contains('.'));
        let names = DEFINITIONS.iter().map(|(name, ..)| *name).chain(own);
        names.filter_map(|name| Some((name.to_owned(), self.get(name)?.to_owned()))).collect()
    }

    /// Those that differ from their defaults.
    pub fn changed(&self) -> BTreeMap<String, String> {
        let mut changed = self.changed.clone();
        changed.retain(|name, value| definition(name).is_none_or(|(_, default, _)| *default != value.as_str()));
        changed
    }

    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Problem> {
        let name = canonical_name(name).ok_or_else(|| unknown(name))?;
        let others = self.changed.iter().filter(|(other, _)| **other != name);
        if others.map(|(name, value)| name.len() + value.len()).sum::<usize>() + name.len() + value.len()
            > SETTINGS_BYTES
        {
            return Err(Problem::new(
                Code::TooLarge,
                format!("a session's settings have at most {SETTINGS_BYTES} bytes"),
            ));
        }
        let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
        let value = unquoted.filter(|_| name != "search_path").unwrap_or(value);
        let invalid = |expected| Problem::new(Code::BadRequest, format!("{name} must be {expected}, not {value:?}"));
        let value = match definition(&name) {
            None | Some((_, _, Values::Any)) => value.to_owned(),
            Some((_, default, Values::Only(others))) => {
                let is_same = others.iter().chain([default]).any(|same| same.eq_ignore_ascii_case(value));
                return if is_same { Ok(()) } else { Err(invalid(default)) };
            }
            Some((_, _, Values::Parsed(expected, parse))) => parse(value).ok_or_else(|| invalid(expected))?,
        };
        if name == "search_path" {
            self.search_path = schemas(&value).unwrap_or_default();
        }
        self.changed.insert(name, value);
        Ok(())
    }

    /// What SET ROLE has set.
    pub fn role(&self) -> Option<&str> {
        self.changed.get("role").map(String::as_str).filter(|role| *role != "none")
    }

    pub fn for_policies(&self) -> BTreeMap<String, String> {
        let relevant = self.changed.iter().filter(|(name, _)| name.contains('.') || *name == "row_security");
        relevant.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    pub fn search_path(&self) -> &[String] {
        &self.search_path
    }

    /// The IANA name of the time zone.
    pub fn time_zone(&self) -> &str {
        self.changed.get("TimeZone").map_or("UTC", String::as_str)
    }

    /// The seconds by which the time zone is ahead of UTC now. `None` if it is UTC.
    pub fn utc_offset(&self) -> Option<i32> {
        let name = Some(self.time_zone()).filter(|name| *name != "UTC")?;
        Some(jiff::tz::db().get(name).ok()?.to_offset(jiff::Timestamp::now()).seconds())
    }

    pub fn statement_timeout(&self) -> Option<Duration> {
        timeout(self.changed.get("statement_timeout")?)
    }

    /// How long a statement waits for a lock that it has asked for.
    pub fn lock_timeout(&self) -> Option<Duration> {
        timeout(self.changed.get("lock_timeout")?).filter(|time| *time < limits::STATEMENT_TIME)
    }

    pub fn isolation(&self) -> &str {
        let set = self.changed.get("transaction_isolation").or(self.changed.get("default_transaction_isolation"));
        set.map_or("read committed", String::as_str)
    }

    /// Whether all statements of a transaction read one snapshot.
    pub fn is_repeatable(&self) -> bool {
        matches!(self.isolation(), "repeatable read" | "serializable")
    }

    pub fn is_read_only(&self) -> bool {
        let set = self.changed.get("transaction_read_only").or(self.changed.get("default_transaction_read_only"));
        set.is_some_and(|value| value == "on")
    }
}

fn isolation(text: &str) -> Option<String> {
    const LEVELS: [&str; 4] = ["read uncommitted", "read committed", "repeatable read", "serializable"];
    LEVELS.into_iter().find(|level| level.eq_ignore_ascii_case(text)).map(str::to_owned)
}

fn switch(text: &str) -> Option<String> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "1" => Some("on".to_owned()),
        "off" | "false" | "no" | "0" => Some("off".to_owned()),
        _ => None,
    }
}

/// A number alone means milliseconds.
fn duration(text: &str) -> Option<Duration> {
    let with_unit = || text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok();
    text.parse().ok().map(Duration::from_millis).or_else(|| Duration::try_from(with_unit()?).ok())
}

/// The time that a timeout allows. Zero means no limit.
pub fn allowed_time(timeout: Duration) -> Duration {
    if timeout.is_zero() { limits::STATEMENT_TIME } else { timeout.min(limits::STATEMENT_TIME) }
}

fn timeout(text: &str) -> Option<Duration> {
    duration(text).map(allowed_time)
}

/// A time as its number of milliseconds.
fn millis(text: &str) -> Option<String> {
    duration(text).map(|time| time.as_millis().to_string())
}

fn time_zone(text: &str) -> Option<String> {
    // JDBC sends `GMT-02:00`. As in POSIX and in the zones `Etc/GMT-2`, the sign means west.
    let west = || text.strip_prefix("GMT")?.strip_suffix(":00")?.parse::<i8>().ok();
    let name = match text.parse::<i8>().ok().map(i8::saturating_neg).or_else(west) {
        Some(hours) => format!("Etc/GMT{hours:+}"),
        None => text.to_owned(),
    };
    if ["UTC", "Etc/UTC", "GMT", "Etc/GMT+0"].iter().any(|utc| utc.eq_ignore_ascii_case(&name)) {
        return Some("UTC".to_owned());
    }
    jiff::tz::db().get(&name).ok()?.iana_name().map(str::to_owned)
}

/// The schemas of a search path, which may be qualified by the database.
fn schemas(path: &str) -> Option<Vec<String>> {
    let tokens: Vec<_> = scan(path).filter(|token| token.kind != Kind::Blank).collect();
    let is_database = |token: &Token<'_>| token.name().is_some_and(|name| name.eq_ignore_ascii_case("raftduck"));
    let schema = |name: &[Token<'_>]| match name {
        [database] if is_database(database) => Some("main".to_owned()),
        [user] if user.text == "$user" => Some(user.text.to_owned()),
        [schema] => schema.name(),
        [database, dot, schema] if is_database(database) && dot.is_symbol('.') => schema.name(),
        _ => None,
    };
    tokens.split(|token| token.is_symbol(',')).filter(|name| !name.is_empty()).map(schema).collect()
}

fn interval_style(text: &str) -> Option<String> {
    Some(text.to_ascii_lowercase()).filter(|style| ["postgres", "iso_8601"].contains(&style.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_checked_and_get_their_canonical_form() {
        for (name, value, expected) in [
            ("timezone", "europe/berlin", Some("Europe/Berlin")),
            ("timezone", "GMT-02:00", Some("Etc/GMT-2")),
            ("timezone", "-7", Some("Etc/GMT+7")),
            ("timezone", "Mars/Olympus", None),
            ("datestyle", "ISO", Some("ISO, MDY")),
            ("datestyle", "German", None),
            ("statement_timeout", "-1s", None),
            ("idle_session_timeout", "1d", Some("86400000")),
            ("idle_session_timeout", "-1", None),
            ("memory_limit", "1GB", None),
            ("app.user", "7", Some("7")),
        ] {
            let mut settings = Settings::default();
            assert_eq!(settings.set(name, value).ok().and_then(|()| settings.get(name)), expected, "{name} {value}");
        }
        assert_eq!(schemas("\"a,b\", raftduck.c").unwrap(), ["a,b", "c"]);
    }

    #[test]
    fn timeouts_may_be_long_and_zero_is_no_limit() {
        let hours = |hours: u64| Some(Duration::from_secs(hours * 3_600));
        for (value, limit) in
            [("7200000", hours(2)), ("180min", hours(3)), ("2d", hours(48)), ("0", None), ("99d", None)]
        {
            let mut settings = Settings::default();
            settings.set("statement_timeout", value).unwrap();
            settings.set("lock_timeout", value).unwrap();
            assert_eq!(settings.statement_timeout(), limit.or(Some(limits::STATEMENT_TIME)), "{value}");
            assert_eq!(settings.lock_timeout(), limit, "{value}");
        }
        assert!(u32::try_from(limits::STATEMENT_TIME.as_millis()).is_ok());
    }
}
