//! Options of `raftduck kv`.

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{Args, Subcommand};

/// The commands for keys.
#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Prints a key's value as it is.
    Get {
        /// The key.
        key: String,
        /// Prints it as JSON, with its revision, and its TTL or its lease.
        #[arg(long)]
        json: bool,
    },
    /// Sets a key's value.
    Set {
        /// The key. Keys that are equal up to their first `/` are stored together.
        key: String,
        /// The value; `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Deletes the value after this time, such as 30s, unless it was changed before.
        #[arg(long, value_name = "TIME")]
        ttl: Option<jiff::SignedDuration>,
        /// Deletes the value when this key's is deleted or ends, unless it was changed before.
        #[arg(long, value_name = "KEY", conflicts_with = "ttl")]
        lease: Option<String>,
        #[command(flatten)]
        when: When,
    },
    /// Prints changes of keys as they happen, until Ctrl-C.
    Watch {
        /// The keys' prefix, which includes their first `/`, such as `users/`.
        #[arg(required_unless_present = "key", conflicts_with = "key")]
        prefix: Option<String>,
        /// Only this key.
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        /// Begins after this revision.
        #[arg(long, value_name = "REVISION")]
        after: Option<u64>,
    },
    /// Deletes a key, or all keys with a prefix.
    Delete {
        /// The key.
        #[arg(required_unless_present = "prefix")]
        key: Option<String>,
        /// Deletes all keys that begin with this, such as `users/`.
        #[arg(long, conflicts_with_all = ["key", "absent", "revision"], value_parser = NonEmpty::new())]
        prefix: Option<String>,
        #[command(flatten)]
        when: When,
    },
    /// Lists keys with their revisions and values.
    List {
        /// The keys' prefix.
        #[arg(default_value = "")]
        prefix: String,
        /// Lists only the keys.
        #[arg(long)]
        keys_only: bool,
    },
    /// Sets, reads and deletes keys of its own on a running cluster, and prints how long that takes.
    Benchmark(BenchmarkOptions),
    /// Changes several keys atomically, under conditions: JSON on standard input, as POST /v1/kv takes it.
    Txn,
}

/// The condition under which a key is changed.
#[derive(Args, Clone, Copy, Debug)]
#[group(multiple = false)]
pub struct When {
    /// Only if it has no value.
    #[arg(long)]
    pub absent: bool,
    /// Only if its value is of this revision.
    #[arg(long, value_name = "REVISION")]
    pub revision: Option<u64>,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct BenchmarkOptions {
    /// Keys to set, to read and to delete.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub operations: u64,
    /// Concurrent clients, each with one request at a time.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=4096))]
    pub clients: u16,
    /// Bytes of each value.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(..=1 << 20))]
    pub size: u32,
}
