//! Finds the named location that a user means, and checks that it is there for that purpose.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::bucket::Bucket;
use crate::connect::{RETRY, connect};
use crate::error::{Error, Result};
use crate::location::Location;
use crate::path;
use crate::setting::{Access, NamedLocation};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Import,
    Export,
    Backup,
    Restore,
    /// For the rows that tables move there.
    Move,
}

/// All locations that a process may use.
#[derive(Clone, Default)]
pub struct Locations {
    entries: Arc<[Entry]>,
    backup_anywhere: bool,
}

struct Entry {
    setting: NamedLocation,
    /// Kept for its connections, until the secrets change.
    client: Mutex<Option<Bucket>>,
}

impl Locations {
    /// With `backup_anywhere`, backups and restores may also use directories that have no name.
    pub fn new(named: Vec<NamedLocation>, backup_anywhere: bool) -> Result<Self> {
        for location in &named {
            let name = &location.name;
            if named.iter().filter(|other| other.name == *name).count() > 1 {
                return Err(Error::Invalid(format!("two locations have the name {name}")));
            }
            if location.access == Access::Backup
                && let Some(outer) =
                    named.iter().find(|outer| outer.access != Access::Backup && outer.contains(location))
            {
                let outer = &outer.name;
                return Err(Error::Invalid(format!(
                    "location {name} is only for backups, but COPY reaches it through {outer}"
                )));
            }
        }
        let entries = named.into_iter().map(|setting| Entry { setting, client: Mutex::default() }).collect();
        Ok(Self { entries, backup_anywhere })
    }

    /// The folder `target`: `NAME`, `NAME/PATH`, or a URL or directory within a named location. Reads the credentials
    /// again, and sends nothing.
    pub fn resolve(&self, target: &str, purpose: Purpose) -> Result<Location> {
        let (root, rest) = self.split(target, purpose)?;
        root.child(&rest)
    }

    /// Like [`Self::resolve`], but returns the named location and the rest of `target`, which may be a pattern.
    pub fn split(&self, target: &str, purpose: Purpose) -> Result<(Location, String)> {
        let target = target.strip_prefix("file://").unwrap_or(target);
        let matches = self.entries.iter().filter_map(|entry| {
            let NamedLocation { name, url, .. } = &entry.setting;
            Some((entry, path::below(name, target).or_else(|| path::below(url, target))?))
        });
        if let Some((entry, rest)) = matches.min_by_key(|(entry, rest)| (rest.len(), entry.allows(purpose).is_err())) {
            path::folder(rest)?;
            let opened = entry.allows(purpose).and_then(|()| entry.open());
            let location = opened.map_err(|error| error.about(&format!("location {}", entry.setting.name)))?;
            return Ok((location, rest.to_owned()));
        }
        if self.backup_anywhere && matches!(purpose, Purpose::Backup | Purpose::Restore) && target.starts_with('/') {
            return Ok((Location::directory(target), String::new()));
        }
        // The target is not quoted, since people put keys into URLs.
        let names: Vec<_> = self.entries.iter().map(|entry| entry.setting.name.as_str()).collect();
        let names = if names.is_empty() { "it has none".to_owned() } else { names.join(", ") };
        let (which, whom) =
            if purpose == Purpose::Move { ("the", " to all workers and gateways") } else { ("the gateway's", "") };
        Err(Error::Denied(format!(
            "the path is in none of {which} locations ({names}): an admin adds one{whom} with --location NAME=URL"
        )))
    }
}

impl Entry {
    fn allows(&self, purpose: Purpose) -> Result<()> {
        match (self.setting.access, purpose) {
            (Access::Read, Purpose::Export | Purpose::Backup | Purpose::Move) => {
                Err(Error::Denied("it is read-only".to_owned()))
            }
            (Access::Backup, Purpose::Import | Purpose::Export) => {
                Err(Error::Denied("it is only for backups".to_owned()))
            }
            _ => Ok(()),
        }
    }

    fn open(&self) -> Result<Location> {
        let Some(setting) = &self.setting.bucket else { return Ok(Location::directory(&self.setting.url)) };
        let secrets = Arc::new(setting.credentials.read()?);
        let mut client = self.client.lock();
        let bucket = match client.take().filter(|bucket| bucket.secrets == secrets) {
            Some(bucket) => bucket,
            None => connect(setting, secrets, RETRY)?,
        };
        Location::new(Arc::new(client.insert(bucket).clone()), setting.root_url.clone()).child(&setting.prefix)
    }
}

impl fmt::Debug for Locations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.iter().map(|entry| &entry.setting)).finish()
    }
}
