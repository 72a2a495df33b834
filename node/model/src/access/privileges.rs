//! Sets of privileges.

use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};

/// It is stored as the letters that psql's `\dp` shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Privileges(u16);

const NAMES: [(Privileges, &str, char); 12] = [
    (Privileges::INSERT, "INSERT", 'a'),
    (Privileges::SELECT, "SELECT", 'r'),
    (Privileges::UPDATE, "UPDATE", 'w'),
    (Privileges::DELETE, "DELETE", 'd'),
    (Privileges::TRUNCATE, "TRUNCATE", 'D'),
    (Privileges::REFERENCES, "REFERENCES", 'x'),
    (Privileges::TRIGGER, "TRIGGER", 't'),
    (Privileges::USAGE, "USAGE", 'U'),
    (Privileges::CREATE, "CREATE", 'C'),
    (Privileges::TEMPORARY, "TEMPORARY", 'T'),
    (Privileges::CONNECT, "CONNECT", 'c'),
    (Privileges::MAINTAIN, "MAINTAIN", 'm'),
];

impl Privileges {
    pub const NONE: Self = Self(0);
    pub const INSERT: Self = Self(1);
    pub const SELECT: Self = Self(1 << 1);
    pub const UPDATE: Self = Self(1 << 2);
    pub const DELETE: Self = Self(1 << 3);
    pub const TRUNCATE: Self = Self(1 << 4);
    /// This and TRIGGER allow nothing. PostgreSQL's dumps grant them.
    pub const REFERENCES: Self = Self(1 << 5);
    pub const TRIGGER: Self = Self(1 << 6);
    pub const USAGE: Self = Self(1 << 7);
    pub const CREATE: Self = Self(1 << 8);
    pub const TEMPORARY: Self = Self(1 << 9);
    pub const CONNECT: Self = Self(1 << 10);
    /// REFRESH MATERIALIZED VIEW.
    pub const MAINTAIN: Self = Self(1 << 11);
    pub const ALL: Self = Self(u16::MAX);

    /// The commands that policies are about.
    pub const ROWS: Self = Self(Self::INSERT.0 | Self::SELECT.0 | Self::UPDATE.0 | Self::DELETE.0);
    /// What can be granted on single columns.
    pub const COLUMNS: Self = Self(Self::INSERT.0 | Self::SELECT.0 | Self::UPDATE.0 | Self::REFERENCES.0);
    /// What the role `write` has on every object.
    pub const WRITE: Self = Self(Self::ROWS.0 | Self::TRUNCATE.0 | Self::MAINTAIN.0 | Self::USAGE.0);

    pub fn named(name: &str) -> Option<Self> {
        let name = if name.eq_ignore_ascii_case("TEMP") { "TEMPORARY" } else { name };
        NAMES.iter().find(|(_, known, _)| known.eq_ignore_ascii_case(name)).map(|(privilege, ..)| *privilege)
    }

    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    pub fn contains(self, other: Self) -> bool {
        self & other == other
    }

    pub fn intersects(self, other: Self) -> bool {
        !(self & other).is_empty()
    }

    /// Each privilege alone.
    pub fn each(self) -> impl Iterator<Item = Self> {
        self.entries().map(|(privilege, ..)| privilege)
    }

    fn entries(self) -> impl Iterator<Item = (Self, &'static str, char)> {
        NAMES.into_iter().filter(move |(privilege, ..)| self.contains(*privilege))
    }
}

impl fmt::Display for Privileges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.entries().map(|(_, name, _)| name)).join(", "))
    }
}

impl From<String> for Privileges {
    fn from(letters: String) -> Self {
        NAMES.iter().filter(|(.., letter)| letters.contains(*letter)).map(|(privilege, ..)| *privilege).collect()
    }
}

impl From<Privileges> for String {
    fn from(privileges: Privileges) -> Self {
        privileges.entries().map(|(.., letter)| letter).collect()
    }
}

impl FromIterator<Self> for Privileges {
    fn from_iter<I: IntoIterator<Item = Self>>(all: I) -> Self {
        all.into_iter().fold(Self::NONE, BitOr::bitor)
    }
}

impl BitOr for Privileges {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Privileges {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Privileges {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}
