//! Limits for the requests of one token, so that no client takes all resources.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use raftduck_formats::{MemoryReserver, ReserveError};
use raftduck_model::ByteSize;

/// With less memory, hardly any statement runs.
const LEAST_MEMORY: u64 = 64 << 20;

/// The limits that follow a token's role in the tokens file. Without them, only the general limits apply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TokenLimits {
    /// Statements that run at the same time on each gateway. Others wait for their turn.
    pub statements: Option<NonZeroUsize>,
    /// The longest time of a statement, whatever timeout it asks for.
    pub time: Option<Duration>,
    /// The memory limit of a query process, of the rows that the gateway holds for a write, and of each sort, join and
    /// aggregation on a store, if that is lower than the general limit.
    pub memory: Option<ByteSize>,
}

impl TokenLimits {
    /// Applies the limit to the memory for rows that a statement finds and writes.
    pub fn within(self, room: MemoryReserver) -> MemoryReserver {
        let Some(ByteSize(most)) = self.memory else { return room };
        Arc::new(move |bytes| if bytes as u64 > most { Err(ReserveError::TooLarge) } else { room(bytes) })
    }

    /// One of a role's quotas, such as `max_time`.
    pub fn of_setting(name: &str, value: &str) -> Option<Self> {
        Self::parse([format!("{}={value}", name.strip_prefix("max_")?).as_str()].into_iter())
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self {
            statements: self.statements.or(other.statements),
            time: self.time.or(other.time),
            memory: self.memory.or(other.memory),
        }
    }

    /// The stricter of each limit.
    pub(super) fn least(self, other: Self) -> Self {
        Self {
            statements: self.statements.into_iter().chain(other.statements).min(),
            time: self.time.into_iter().chain(other.time).min(),
            memory: self.memory.into_iter().chain(other.memory).min_by_key(|memory| memory.0),
        }
    }

    /// Parses words such as `statements=4`, `time=30s` and `memory=512MiB`, in any order. Returns `None` if a word is
    /// unknown, invalid or repeated.
    pub fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut bounds = Self::default();
        for word in words {
            match word.split_once('=')? {
                ("statements", count) if bounds.statements.is_none() => bounds.statements = Some(count.parse().ok()?),
                ("time", time) if bounds.time.is_none() => {
                    let time = Duration::try_from(time.parse::<SignedDuration>().ok()?).ok()?;
                    // Requests state their timeout in milliseconds.
                    bounds.time = Some(time).filter(|time| time.as_millis() > 0);
                    bounds.time?;
                }
                ("memory", memory) if bounds.memory.is_none() => {
                    bounds.memory = Some(memory.parse().ok().filter(|memory: &ByteSize| memory.0 >= LEAST_MEMORY)?);
                }
                _ => return None,
            }
        }
        Some(bounds)
    }
}
