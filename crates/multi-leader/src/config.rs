//! The configuration, and the trait that checks it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;
pub use quorate_core::{Checkable, InvalidConfig};
use quorate_storage::internal::config::first_broken;

use super::conflicts::Conflicts;
use super::scope::Scope;

/// Configuration of one site.
#[derive(Clone, Debug)]
pub struct Config {
    /// This site's node ID.
    pub node: NodeId,
    /// The linked sites, at most 64, and the keys sent to each. Configure each link at both ends. Any
    /// connected topology works.
    pub links: BTreeMap<NodeId, Scope>,
    /// The conflict resolution policy, which must be the same at all sites. It has no default, because it
    /// decides whether a conflict discards an acknowledged write. A site does not start without one.
    pub conflicts: Option<Conflicts>,
    /// Maximum tombstones kept, at about 200 bytes each on disk. A site that misses more deletes does a full
    /// resynchronization. Default: 65,536; zero is allowed.
    ///
    /// Up to 1,048,576 tombstones are also kept for active peers that have not pulled them, so that one
    /// resynchronization is enough. A peer is active if it pulled within twice the sum of
    /// [`idle`](Self::idle) and [`resend_after`](Self::resend_after).
    ///
    /// A tombstone for writes that have not arrived here is kept until they arrive. Under last-writer-wins, a
    /// tombstone is also kept until all earlier writes of all sites have arrived, so none is evicted while a
    /// site is unreachable. Remove the links to a site that has left permanently.
    pub removed_max: u64,
    /// Maximum clock skew. A timestamp further in the future causes [`Event::Ahead`](super::Event::Ahead) and
    /// does not advance the local clock. Default: 500 ms.
    pub drift_max: Duration,
    /// Record bytes per message; a larger record is sent alone. Each link has one batch in flight. Default:
    /// 256 KiB; minimum: 1 KiB.
    pub batch_bytes_max: usize,
    /// Heartbeat interval: how long a pull waits for changes before it gets an empty reply. Default: 1 s;
    /// minimum: 1 ms.
    pub idle: Duration,
    /// Time beyond [`idle`](Self::idle) after which an unanswered request is resent. Use about ten round
    /// trips. It doubles with each resend, until the whole wait has doubled. Data in flight is not sent
    /// again, so a slow link needs no larger value. A pull is resent at once to a site that has just started.
    /// Default: 1 s; minimum: 1 ms.
    pub resend_after: Duration,
    /// Maximum value size in bytes, up to 64 MiB. Default: 1 MiB.
    pub value_bytes_max: usize,
    /// Maximum total size of a key's versions; a write that would exceed it is rejected. Default: 2 MiB;
    /// minimum: [`value_bytes_max`](Self::value_bytes_max).
    ///
    /// A record must fit in one transport message. If versions are [kept](Conflicts::Keep), each concurrently
    /// writing site can add this many bytes. An [oversized](super::Event::Oversized) record is not replicated
    /// until a write replaces its versions. Other keys are.
    pub record_bytes_max: usize,
    /// Maximum versions per key; a write that would add more is rejected. Only writes with an explicit
    /// context can create more than one per site. Default: 64; range: 1 to 65,535.
    pub versions_max: usize,
    /// Maximum queued client requests. Default: 16,384; minimum: 1.
    pub requests_max: usize,
}

impl Config {
    /// Creates a configuration with no links and defaults for a wide-area network. It is valid once you name
    /// its policy with [`conflicts`](Self::conflicts()).
    pub fn new(node: impl Into<NodeId>) -> Self {
        Self {
            node: node.into(),
            links: BTreeMap::new(),
            conflicts: None,
            removed_max: 65_536,
            drift_max: Duration::from_millis(500),
            batch_bytes_max: 256 << 10,
            idle: Duration::from_secs(1),
            resend_after: Duration::from_secs(1),
            value_bytes_max: 1 << 20,
            record_bytes_max: 2 << 20,
            versions_max: 64,
            requests_max: 16_384,
        }
    }

    /// Adds a link that sends all keys to `to`.
    #[must_use]
    pub fn link(self, to: impl Into<NodeId>) -> Self {
        self.filtered_link(to, Scope::everything())
    }

    /// Adds a link that sends only the keys in `scope`. The other site's configuration controls the reverse
    /// direction.
    #[must_use]
    pub fn filtered_link(mut self, to: impl Into<NodeId>, scope: Scope) -> Self {
        self.links.insert(to.into(), scope);
        self
    }

    /// Sets the conflict resolution policy, which is required.
    #[must_use]
    pub fn conflicts(mut self, conflicts: Conflicts) -> Self {
        self.conflicts = Some(conflicts);
        self
    }

    pub(crate) fn policy(&self) -> Conflicts {
        self.conflicts.expect("a site starts only with a valid configuration, which names its policy")
    }

    /// Returns how long a pull that was resent `resends` times waits for its reply.
    pub(crate) fn pull_wait(&self, resends: u32) -> Duration {
        let backoff = self.resend_after.saturating_mul(1 << resends.min(16));
        self.idle.saturating_add(backoff).min(self.idle.saturating_add(self.resend_after).saturating_mul(2))
    }

    pub(crate) fn validate(&self) -> Result<(), InvalidConfig> {
        let milli = Duration::from_millis(1);
        first_broken(&[
            ("links", &self.links, !self.links.contains_key(&self.node), "must not include this site"),
            ("links", &self.links, self.links.len() <= 64, "must have at most 64 entries"),
            (
                "links",
                &self.links,
                self.links.values().all(Scope::is_valid),
                "a scope allows 1,024 prefixes of up to 4,096 bytes",
            ),
            ("batch_bytes_max", &self.batch_bytes_max, self.batch_bytes_max >= 1024, "must be 1 KiB or more"),
            ("idle", &self.idle, self.idle >= milli, "must be a millisecond or longer"),
            (
                "resend_after",
                &self.resend_after,
                self.resend_after >= milli,
                "must be a millisecond or longer",
            ),
            (
                "value_bytes_max",
                &self.value_bytes_max,
                self.value_bytes_max <= 64 << 20,
                "must be at most 64 MiB",
            ),
            (
                "record_bytes_max",
                &self.record_bytes_max,
                self.record_bytes_max >= self.value_bytes_max,
                "must be value_bytes_max or more",
            ),
            (
                "versions_max",
                &self.versions_max,
                (1..=65_535).contains(&self.versions_max),
                "must be between 1 and 65,535",
            ),
            ("requests_max", &self.requests_max, self.requests_max >= 1, "must be at least one"),
            (
                "conflicts",
                &self.conflicts,
                self.conflicts.is_some(),
                "must be a policy, such as `Keep` for all concurrent writes or `LastWriter` to discard all but one",
            ),
        ])
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate()
    }
}

#[cfg(feature = "serde")]
quorate_core::serde_config! {
    Config::new(node: NodeId) {
        links: BTreeMap<NodeId, Scope>,
        conflicts: Option<Conflicts>,
        removed_max: u64,
        #[serde(with = "quorate_core::config::duration::option")]
        drift_max: Duration,
        batch_bytes_max: usize,
        #[serde(with = "quorate_core::config::duration::option")]
        idle: Duration,
        #[serde(with = "quorate_core::config::duration::option")]
        resend_after: Duration,
        value_bytes_max: usize,
        record_bytes_max: usize,
        versions_max: usize,
        requests_max: usize,
    }
}
