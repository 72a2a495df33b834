//! A client's keys. Each call checks the token's role, and that it may use the keys.

use raftduck_cluster::keys;
use raftduck_cluster::keys::changes::{KeyFilter, Kind, Watcher};
use raftduck_cluster::keys::{KeyReader, KeyTransaction};
use raftduck_model::access::Privileges;
use raftduck_model::kv::{Expiry, KeyEvent};
use raftduck_request::caller::{Role, Target};
use raftduck_request::problem::{Code, Problem};
use raftduck_wire::http::{Consistency, TransactionAnswer};
use raftduck_wire::proto::store::{KeyWithValue, KeysResponse, Staleness};

use super::Session;

impl Session {
    /// The key with its value, if it exists, and how outdated that may be.
    pub async fn key(
        &self,
        key: &str,
        consistency: Consistency,
    ) -> Result<(Option<KeyWithValue>, Option<Staleness>), Problem> {
        self.require_for(Privileges::SELECT, Target::Key(key))?;
        self.key_reader(consistency).get(key).await
    }

    /// The first `limit` keys with this prefix that come after `after`, and whether there are more.
    pub async fn keys(
        &self,
        prefix: &str,
        after: &str,
        limit: u32,
        keys_only: bool,
        consistency: Consistency,
    ) -> Result<KeysResponse, Problem> {
        self.require_for(Privileges::SELECT, Target::Prefix(prefix))?;
        self.key_reader(consistency).list(prefix, after, limit, keys_only).await
    }

    /// Executes a transaction once. A retry with the same idempotency key gets the first result.
    pub async fn change_keys(&self, wanted: KeyTransaction, key: Option<&str>) -> Result<TransactionAnswer, Problem> {
        self.admit(Role::Write, Ok(()))?;
        // Of the internal keys, which are no text, a client changes only the marks of its own.
        let changes = wanted.then.iter().chain(&wanted.otherwise);
        let changed = changes.map(|change| change.key.strip_prefix(Expiry::PREFIX).unwrap_or(&change.key));
        // A condition tells what a key holds.
        let compared = wanted.compare.iter().map(|compare| (&*compare.key, Privileges::SELECT));
        for (name, needed) in compared.chain(changed.chain(wanted.leases()).map(|name| (name, Privileges::UPDATE))) {
            let name = str::from_utf8(name).map_err(|_| Problem::new(Code::BadRequest, "a key is text in UTF-8"))?;
            self.bearer().check_for(Target::Key(name), Some(needed))?;
        }
        let control = &self.gateway().control;
        let written = keys::transact(control, wanted, key, control.deadline()).await?;
        Ok(TransactionAnswer { held: written.held, revision: written.index.0 })
    }

    /// Watches one key, or all with a prefix, after a revision or from now on. Also returns the first changes.
    pub async fn watch_keys(
        &self,
        name: &str,
        is_exact: bool,
        after: Option<u64>,
    ) -> Result<(Watcher, Vec<KeyEvent>), Problem> {
        if !is_exact && !name.contains('/') {
            return Err(Problem::new(Code::BadRequest, "the prefix of watched keys goes beyond their first /")
                .hint("keys that are alike up to there are kept together; {\"key\": …} watches a single key"));
        }
        self.require_for(Privileges::SELECT, if is_exact { Target::Key(name) } else { Target::Prefix(name) })?;
        self.watch(name, Kind::Keys, KeyFilter { prefix: name.to_owned().into(), exact: is_exact }, after).await
    }

    /// Watches keys in the partition of `name`.
    pub(super) async fn watch(
        &self,
        name: &str,
        kind: Kind,
        keys: KeyFilter,
        after: Option<u64>,
    ) -> Result<(Watcher, Vec<KeyEvent>), Problem> {
        let (gateway, caller) = (self.gateway(), self.bearer().caller);
        let control = &gateway.control;
        control.view().meta.bucket_count().ok_or_else(Problem::not_ready)?;
        let begin = |_| Watcher::begin(&gateway.changes, control, caller, (name, kind), keys.clone(), after);
        control.router.across_splits(control.deadline(), begin).await
    }

    pub(super) fn key_reader(&self, consistency: Consistency) -> KeyReader<'_> {
        let control = &self.gateway().control;
        KeyReader { control, consistency, deadline: control.deadline() }
    }
}
