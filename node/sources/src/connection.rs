//! The servers that an admin has named. No error quotes a URL, since it may have a password.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, bail, ensure};
use percent_encoding::percent_decode_str;

use crate::error::{Error, Result};

const COMMON_OPTIONS: [&str; 5] = ["sslmode", "sslrootcert", "sslcert", "sslkey", "password_file"];
const KAFKA_OPTIONS: [&str; 3] = ["sasl", "registry", "allow"];
/// The options that have only certain values.
const CHOICES: [(&str, &[&str]); 2] = [
    ("sslmode", &["disable", "prefer", "require", "verify-ca", "verify-full"]),
    ("sasl", &["plain", "scram-sha-256", "scram-sha-512"]),
];

/// The URL of each connection, or the path of a file that has it.
#[derive(Clone, Default)]
pub struct Connections(BTreeMap<String, String>);

impl Connections {
    /// Takes settings of the form `NAME=URL` or `NAME=PATH`.
    pub fn new<'a>(settings: impl IntoIterator<Item = &'a str>) -> anyhow::Result<Self> {
        let mut all = BTreeMap::new();
        for setting in settings {
            let is_name =
                |name: &str| !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || "_-".contains(it));
            let named = setting.split_once('=').filter(|(name, _)| is_name(name));
            let (name, url) = named.context("a connection has the form NAME=URL")?;
            Connection::read(url).with_context(|| format!("connection {name}"))?;
            ensure!(all.insert(name.to_lowercase(), url.to_owned()).is_none(), "two connections have the name {name}");
        }
        Ok(Self(all))
    }

    /// Reads its files again, so that a new password counts.
    pub(crate) fn get(&self, name: &str, scheme: &str) -> Result<Connection> {
        let url = self.0.get(&name.to_lowercase()).ok_or_else(|| {
            let advice = format!("an admin adds it with --connection {name}={scheme}://…");
            Error::Transient(format!("the gateway has no connection {name}: {advice}"))
        })?;
        match Connection::read(url) {
            Ok(connection) if connection.scheme == scheme => Ok(connection),
            Ok(other) => Err(Error::Fatal(format!("connection {name} is for {}", other.scheme))),
            Err(error) => Err(Error::transient(error.context(format!("connection {name}")))),
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[derive(Clone)]
pub(crate) struct Connection {
    scheme: &'static str,
    pub addresses: Vec<Address>,
    pub user: String,
    pub password: String,
    pub database: String,
    options: Vec<(String, String)>,
}

impl Connection {
    fn read(setting: &str) -> anyhow::Result<Self> {
        let content = |path: &str| std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"));
        let mut connection = if setting.starts_with(['/', '.']) {
            let (path, options) = setting.split_once('?').unwrap_or((setting, ""));
            Self::parse(content(path)?.trim_start_matches('\u{feff}').trim(), options)?
        } else {
            Self::parse(setting, "")?
        };
        if let Some(path) = connection.option("password_file") {
            connection.password =
                content(path)?.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned();
        }
        Ok(connection)
    }

    /// Parses `scheme://user:password@host:port,host:port/database?options`, which URL libraries refuse.
    fn parse(url: &str, more_options: &str) -> anyhow::Result<Self> {
        let (scheme, port, rest) = match url.split_once("://") {
            Some(("postgres" | "postgresql", rest)) => ("postgres", 5432, rest),
            Some(("kafka", rest)) => ("kafka", 9092, rest),
            _ => bail!("its URL has to begin with postgres:// or kafka://"),
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (hosts, database) = rest.split_once('/').unwrap_or((rest, ""));
        ensure!(scheme == "kafka" || !user.is_empty(), "its URL has no user; in a password, write ? as %3F");
        let addresses: Option<_> = hosts.split(',').map(|host| address(host, port)).collect();
        let addresses = addresses.context("its URL has no valid host and port")?;
        let known = [&COMMON_OPTIONS[..], if scheme == "kafka" { &KAFKA_OPTIONS } else { &[] }].concat();
        let mut options = Vec::new();
        for option in query.split('&').chain(more_options.split('&')).filter(|option| !option.is_empty()) {
            let named = option.split_once('=').filter(|(name, _)| known.contains(name));
            let (name, value) =
                named.with_context(|| format!("its URL may have only the options {}", known.join(", ")))?;
            let mut value = decoded(value);
            if let Some((_, choices)) = CHOICES.iter().find(|(limited, _)| *limited == name) {
                value.make_ascii_lowercase();
                ensure!(choices.contains(&value.as_str()), "{name} is one of {}", choices.join(", "));
            }
            options.push((name.to_owned(), value));
        }
        let [user, password, database] = [user, password, database].map(decoded);
        Ok(Self { scheme, addresses, user, password, database, options })
    }

    pub(crate) fn option(&self, wanted: &str) -> Option<&str> {
        self.options.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    /// Whether a source may go to an address that a server has named.
    pub(crate) fn allows(&self, address: &Address) -> bool {
        let patterns = self.options.iter().filter(|(name, _)| name == "allow").flat_map(|(_, list)| list.split(','));
        let mut patterns = patterns.filter_map(|pattern| Some((pattern, glob::Pattern::new(pattern).ok()?)));
        let is_numeric = |text: &str| !text.contains(char::is_alphabetic);
        self.addresses.contains(address)
            || patterns.any(|(text, pattern)| {
                // 10.0.* must not match the name 10.0.example.com.
                (text == "*" || !is_numeric(text) || is_numeric(&address.host))
                    && (pattern.matches(&address.host) || pattern.matches(&address.to_string()))
            })
    }
}

fn address(text: &str, default_port: u16) -> Option<Address> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, default_port),
    };
    (!host.is_empty()).then(|| Address { host: host.trim_matches(['[', ']']).to_lowercase(), port })
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_several_hosts_and_any_password() {
        let found = Connection::read("postgresql://me:p@/%3F:@a,[::1]:7/shop?sslmode=REQUIRE").unwrap();
        assert_eq!(Vec::from_iter(found.addresses.iter().map(Address::to_string)), ["a:5432", "[::1]:7"]);
        assert_eq!([&found.user, &found.password, &found.database], ["me", "p@/?:", "shop"]);
        assert_eq!(found.option("sslmode"), Some("require"));
    }

    #[test]
    fn no_error_has_the_password() {
        for setting in ["postgres://u:secret@h?a=b", "a=u:secret@h", "a=kafka://u:1?secret@h", "a=postgres://u:secret"]
        {
            assert!(!format!("{:#}", Connections::new([setting]).err().unwrap()).contains("secret"), "{setting}");
        }
    }

    #[test]
    fn only_named_addresses_are_allowed() {
        let connection = Connection::read("kafka://first?allow=*.kafka.svc,10.0.*&allow=b:9093").unwrap();
        let allows = |text| connection.allows(&address(text, 9092).unwrap());
        assert!(["first", "a.kafka.svc:1", "10.0.1.2", "b:9093"].into_iter().all(allows));
        assert!(!["first:22", "a.kafka.svc.example", "10.0.example", "b"].into_iter().any(allows));
    }
}
