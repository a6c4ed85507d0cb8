//! A node's settings, and how to check and load them.

mod check;
mod draws;
#[cfg(feature = "serde")]
mod file;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use quorate_core::NodeId;
pub use quorate_core::{Checkable, InvalidConfig};

pub use self::draws::Draws;
#[cfg(feature = "driver")]
pub(crate) use self::draws::random;
use crate::types::entry::Membership;
use crate::types::error::UnusableAddress;
use crate::types::seed::Seed;

/// A node's settings. The defaults suit a local network and disks that sync within milliseconds.
///
/// | The nodes are | Call on [`new`](Self::new) |
/// |---|---|
/// | behind a name, and may be added or replaced | [`seed`](Self::seed()) |
/// | a fixed list of IDs and addresses | [`members`](Self::members) |
/// | running, and one of them adds this node with `Node::change_members` | neither |
///
/// Most deployments then set only these fields:
///
/// | Field | Set it |
/// |---|---|
/// | [`election_timeout_min`](Self::election_timeout_min) | if a round trip and a sync take over 30 ms |
/// | [`election_timeout_max`](Self::election_timeout_max) | to twice `election_timeout_min` |
/// | [`proposal_timeout`](Self::proposal_timeout) | if a proposal should not wait for 5 s |
/// | [`read_timeout`](Self::read_timeout) | if a read should not wait for 5 s |
/// | [`command_bytes_max`](Self::command_bytes_max) | for commands over 1 MiB |
/// | [`apply_on_thread`](Self::apply_on_thread) | if `apply` is slow or blocks |
///
/// ```
/// use std::time::Duration;
/// use quorate_raft::Config;
///
/// let mut config =
///     Config::new(1).members([(1, "db1:7000"), (2, "db2:7000"), (3, "db3:7000")]);
/// config.election_timeout_min = Duration::from_secs(1);
/// config.election_timeout_max = Duration::from_secs(2);
/// config.check()?;
/// # Ok::<(), quorate_raft::config::InvalidConfig>(())
/// ```
///
/// # Loading
///
/// With the `serde` feature, a config loads from any serde format. Only `node` is required, and an unknown
/// field is an error. Loading does not [`check`](Config::check) the values.
///
/// ```toml
/// node = 1
/// members = [
///   { node = 1, address = "db1:7000" },
///   { node = 2, address = "db2:7000" },
///   { node = 3, address = "db3:7000" },
/// ]
/// election_timeout_min = "1s"
/// election_timeout_max = "2s"
/// ```
///
/// With a [`Seed`] in place of the list:
///
/// ```toml
/// node = 1
/// [seed]
/// addresses = ["db.example.org:7000"]
/// size = 3
/// autopilot = { remove_after = "10m" }
/// ```
///
/// `members` acts as [`Config::members`]. A config is saved with the fields that it sets instead:
/// `bootstrap`, a list of IDs, and `addresses`, in the form of `members`. Saving fails if a voter in
/// `bootstrap` has an opaque value. The fields `bootstrap_requires_all`, `quarantine`, `format_version` and
/// `format_revision` of a saved config have no effect.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This node's ID.
    pub node: NodeId,
    /// The Raft group's ID, the same on all its nodes. It separates groups that share a transport. Default 0.
    pub group: u64,
    /// The service that the group belongs to, for logs and metrics.
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    pub(crate) service: Option<String>,
    /// Why this node must not help to form the group, not even after `init`.
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    pub(crate) bootstrap_ban: Option<&'static str>,
    /// The initial voters of a new cluster, usually set by [`Config::members`]. The cluster
    /// forms only when all of them are running.
    pub bootstrap: Option<Membership>,
    /// Addresses to pass to the transport, usually set by [`Config::members`]. An address set by a
    /// membership change takes precedence. At most 512 bytes each.
    pub addresses: BTreeMap<NodeId, String>,
    /// Finds the other nodes behind a name, in place of a member list. Set by [`Config::seed()`]. Only `Node`
    /// acts on it.
    pub seed: Option<Seed>,
    /// The first entry of [`Config::members`] that gave an ID a second address.
    pub(crate) repeated: Option<UnusableAddress>,
    /// Whether the group is meant to outgrow `bootstrap`. Its creator knows that it is new, so it forms
    /// without `bootstrap_wait`.
    pub(crate) grows: bool,
    /// Whether the node holds a new group's first election without waiting for a timeout.
    pub(crate) campaigns_first: bool,
    /// How long an empty node listens for an existing cluster before it forms one as the only node in
    /// [`Config::members`], or reports the members that have not answered. Keep it above the transport's
    /// longest reconnect delay. Default 2.5 s.
    pub bootstrap_wait: Duration,
    /// Whether the leader gives the vote back to a voter on a new disk once it has caught up. On by default.
    /// When off, promote it with [`Change::add_voter`](crate::types::membership::Change::add_voter).
    pub promote_replaced_disks: bool,
    /// The longest a membership change waits for new voters to catch up, and `Node::snapshot` for its
    /// snapshot. Default 60 s.
    pub change_timeout: Duration,
    /// Whether a new [application version](crate::StateMachine::application_version) waits for
    /// `Node::commit_version`, so that all members can go back to the older program until then. Set it on all
    /// nodes. Off by default: the leader commits the version once all members have declared it.
    #[doc(alias("finalize", "preserve_downgrade_option"))]
    pub manual_version_commit: bool,
    /// Has the node declare no newer application version than its cluster has, as a member with an older
    /// program does. It is for the tests of `quorate-kv`, `quorate-sharded` and `quorate::Cluster`.
    #[doc(hidden)]
    pub withholds_version: bool,
    /// The largest configuration that the messages and the storage can hold.
    pub(crate) configuration_bytes_max: usize,
    /// The largest command that the messages and the storage can hold.
    pub(crate) entry_bytes_max: usize,

    /// The shortest election timeout. Each timeout is random, between this and `election_timeout_max`.
    /// Default 300 ms.
    ///
    /// Use about ten times the sum of a round trip and a slow sync. A shorter timeout detects a failed leader
    /// sooner, but stalls cause more elections.
    pub election_timeout_min: Duration,
    /// The longest election timeout. A wider range makes split votes rarer. Default 600 ms.
    pub election_timeout_max: Duration,
    /// The interval between heartbeats. At most a third of `election_timeout_min`, so that two can be lost.
    /// Default 60 ms.
    pub heartbeat_interval: Duration,
    /// PreVote: a node checks that it could win an election before it raises its term. Without it, a node
    /// that returns from a partition deposes a healthy leader. On by default.
    pub pre_vote: bool,
    /// CheckQuorum: a leader that hears from no quorum steps down after one to two times
    /// `election_timeout_max`. A node that hears from a leader also ignores vote requests, except in a
    /// leadership transfer. Without it, a partitioned leader keeps its role. On by default.
    pub check_quorum: bool,
    /// Whether followers learn of a commit from the next append or heartbeat, instead of from a message of
    /// their own. That saves up to a third of the messages, but a follower may apply an entry up to
    /// `heartbeat_interval` later, which its local and sequential reads notice. A follower that is forwarding
    /// proposals or reads still learns at once. Off by default.
    #[doc(alias = "CommitTimeout")]
    pub piggyback_commits: bool,

    /// Turns on leader leases for `Node::lease_read`, and states the most that this node's monotonic clock
    /// runs fast or slow, in parts per million. At most 250,000. Default `None`: the node neither holds nor
    /// grants a lease.
    ///
    /// A lease needs this on the leader and on a majority of the voters. If a clock breaks its bound, lease
    /// reads can be stale; nothing else is affected. A larger bound shortens the lease and delays an election
    /// by that share of `election_timeout_min`. 50,000 (5%) leaves a wide margin for hardware clocks.
    #[doc(alias("leader lease", "clock drift"))]
    pub lease_drift_ppm: Option<u32>,

    /// A node is unhealthy when none of its pending writes becomes durable for this long. With
    /// [`check_quorum`](Config::check_quorum), a leader also steps down. A voter that is behind and makes no
    /// progress for this long counts as unavailable. It must be at least `election_timeout_max`. Default 3 s.
    pub disk_stall_max: Duration,

    /// How long a proposal waits to be committed and applied. Default 5 s.
    pub proposal_timeout: Duration,
    /// How long a read waits for confirmation and for this node to catch up. Default 5 s.
    pub read_timeout: Duration,

    /// The largest encoded command, in bytes. `Node` lowers it to fit the transport and the storage. A
    /// `Typed` command also passes if it fits in bincode, and takes at most eight times the limit with its
    /// names. Default 1 MiB.
    pub command_bytes_max: usize,
    /// The most pending proposals on this node; more are refused. Default 16,384.
    pub proposals_max: usize,
    /// The most pending reads on this node; more are refused. Default 16,384.
    pub reads_max: usize,
    /// The most bytes of pending commands; more are refused. A leader counts a command until it is both
    /// committed and on its own disk. A pending `Typed` command is also kept as a value, which is not
    /// counted. Default 64 MiB.
    pub uncommitted_bytes_max: usize,

    /// The most bytes of entries in one append, unless a single entry is larger. Default 256 KiB.
    pub append_bytes_max: usize,
    /// The most appends or snapshot chunks in flight to one follower. Default 64.
    pub inflight_messages_max: usize,
    /// The most bytes of entries or of a snapshot in flight to one follower. Default 8 MiB.
    ///
    /// It also bounds this node's proposals that are in the log and not yet applied, but not below 1 MiB.
    /// Further ones wait on the node.
    pub inflight_bytes_max: usize,
    /// The most bytes in the cache of recent entries. Older entries are read from storage. A `Node` caches an
    /// entry only until it is applied and, on a leader, replicated to all members. Default 16 MiB.
    pub tail_bytes_max: usize,
    /// The most bytes of entries in one apply batch, unless a single entry is larger. Default 1 MiB.
    pub apply_bytes_max: usize,

    /// The node takes a snapshot and compacts its log after this many bytes of entries, or after the size of
    /// the last snapshot if that is larger. For a state in memory of 1 MiB or more, each member starts about
    /// 5 % earlier than the voter with the next lower ID, so that they take turns. Default 64 MiB.
    #[doc(alias = "log compaction")]
    pub snapshot_after_bytes: u64,
    /// The node also takes a snapshot after this many entries, if they are larger than the last snapshot. The
    /// default, `None`, is one for each 2 KiB of `snapshot_after_bytes`, and at least 32,768.
    pub snapshot_after_entries: Option<u64>,
    /// The most entries before the snapshot that stay in the log, for lagging followers. Default 10,000.
    ///
    /// While a member lacks older entries, the nodes keep those too, up to an eighth of the state's size. A
    /// value below the default turns that off, and so does setting `snapshot_keep_bytes`.
    pub snapshot_keep_entries: u64,
    /// The most bytes of those entries. The default, `None`, is 2 KiB for each of `snapshot_keep_entries`,
    /// and at least 16 MiB. Entries that were applied before a restart count only by number, until this many
    /// bytes follow them.
    ///
    /// The default also lets the log follow a small state on disk that
    /// [reports its size](crate::state_machine::DiskStateMachine::size_bytes). The node then compacts after that many bytes,
    /// or 4 MiB if that is more. It keeps the entries since the compaction before, and on a leader those that
    /// a member lacks, up to the limits above.
    #[doc(alias = "log retention")]
    pub snapshot_keep_bytes: Option<u64>,
    /// The size in bytes of the files in which a large snapshot is stored. An interrupted download resumes
    /// after the last complete one. Each costs two syncs, and two of them are in memory while a snapshot is
    /// written. Default 4 MiB.
    pub snapshot_part_bytes: usize,
    /// The size of a snapshot chunk, in bytes. Default 256 KiB.
    pub snapshot_chunk_bytes: usize,
    /// The largest snapshot to accept from a leader, in bytes. It does not limit a snapshot that is streamed
    /// to an on-disk state machine. Default 4 GiB.
    pub snapshot_bytes_max: u64,

    /// Whether `apply` runs on a thread of Tokio's blocking pool, so that a slow batch delays neither
    /// heartbeats nor timeouts. It costs two thread switches for each batch. Off by default; always on for an
    /// on-disk state machine.
    ///
    /// Without it, a slow batch delays the heartbeats of all groups only on a runtime with one thread.
    pub apply_on_thread: bool,
    /// Whether snapshots and restores run on Tokio's blocking pool. On by default. Turn it off only in a
    /// simulation, which a second thread would keep from replaying. It is always off under
    /// `quorate_sim::driver`.
    pub snapshot_on_thread: bool,
    /// For simulations: the wall clock at the node's start, from which Tokio's clock then counts. The
    /// default, `None`, reads the system's clock, or the simulated one under `quorate_sim::driver`.
    pub start_time: Option<SystemTime>,
    /// How far the leader's wall clock may be ahead of a majority of the voters' clocks. Beyond that, it
    /// stamps commands with the majority's time. Default 5 s.
    pub clock_skew_max: Duration,
    /// The shortest time between the leader's comparisons of the replicas'
    /// [digests](crate::StateMachine::state_digest). It makes none while the state is unchanged, and waits at
    /// least 200 times as long as a digest takes. `None` turns them off, so that replicas that
    /// [differ](crate::manual::repair#replicas-that-differ) go on serving. Default 2 s.
    #[doc(alias("corruption check", "consistency check"))]
    pub divergence_check_interval: Option<Duration>,
    /// The shortest pause between two passes of the scrub, which rereads a `Log`, its snapshots and an
    /// on-disk state machine at about 4 MiB/s. The pause is at least nine times as long as the last pass.
    /// `None` turns it off. Default 60 s.
    pub scrub_interval: Option<Duration>,
    /// After this long without a call, a group stops its heartbeats and election timers until the next one.
    /// For nodes with many groups; set it on all of them. It rules out a
    /// [`seed`](Config::seed()). Default `None`.
    ///
    /// `TransportGroups` then sends one heartbeat to each peer for all groups, and wakes the
    /// groups if a peer fails. On other links, a failed leader is noticed at the next call.
    #[doc(alias("quiesce", "hibernate"))]
    pub sleep_after: Option<Duration>,
    /// How long a session that this node opens lasts without a command. A retry must come within this time.
    /// Default 5 minutes.
    pub session_timeout: Duration,
    /// This node opens no session while the cluster has this many, unless it can evict an idle one of a
    /// `client::Client`. Each keeps its last response on all nodes. Default 16,384.
    pub sessions_max: usize,
    /// How many bytes of responses above 512 bytes the sessions of `client::Client`s keep. The oldest are
    /// dropped first, and a retry of such a command fails with `ResponseLost`. Default 16 MiB.
    pub session_bytes_max: usize,
    /// How many bytes of the change feed's latest events this node keeps for subscribers. Each event counts
    /// 128 bytes more than its size. Default 16 MiB.
    pub feed_bytes_max: usize,
}

impl Config {
    /// The defaults. On an empty storage the node waits for an existing cluster to contact it. To form a new
    /// cluster, add [`Config::seed()`] or [`Config::members`].
    pub fn new(node: impl Into<NodeId>) -> Self {
        Self {
            node: node.into(),
            group: 0,
            service: None,
            bootstrap_ban: None,
            bootstrap: None,
            addresses: BTreeMap::new(),
            seed: None,
            repeated: None,
            grows: false,
            campaigns_first: false,
            bootstrap_wait: Duration::from_millis(2500),
            promote_replaced_disks: true,
            change_timeout: Duration::from_secs(60),
            manual_version_commit: false,
            withholds_version: false,
            configuration_bytes_max: 15 << 10,
            entry_bytes_max: usize::MAX,
            election_timeout_min: Duration::from_millis(300),
            election_timeout_max: Duration::from_millis(600),
            heartbeat_interval: Duration::from_millis(60),
            pre_vote: true,
            check_quorum: true,
            piggyback_commits: false,
            lease_drift_ppm: None,
            disk_stall_max: Duration::from_secs(3),
            proposal_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(5),
            command_bytes_max: 1 << 20,
            proposals_max: 16_384,
            reads_max: 16_384,
            uncommitted_bytes_max: 64 << 20,
            append_bytes_max: 256 << 10,
            inflight_messages_max: 64,
            inflight_bytes_max: 8 << 20,
            tail_bytes_max: 16 << 20,
            apply_bytes_max: 1 << 20,
            snapshot_after_bytes: 64 << 20,
            snapshot_keep_entries: KEEP_ENTRIES_DEFAULT,
            snapshot_chunk_bytes: 256 << 10,
            snapshot_bytes_max: 4 << 30,
            snapshot_after_entries: None,
            snapshot_keep_bytes: None,
            snapshot_part_bytes: 4 << 20,
            apply_on_thread: false,
            snapshot_on_thread: true,
            start_time: None,
            clock_skew_max: Duration::from_secs(5),
            divergence_check_interval: Some(Duration::from_secs(2)),
            scrub_interval: Some(Duration::from_secs(60)),
            sleep_after: None,
            session_timeout: Duration::from_secs(300),
            sessions_max: 16_384,
            session_bytes_max: 16 << 20,
            feed_bytes_max: 16 << 20,
        }
    }

    /// For a fixed list of nodes: lists the cluster's members and their addresses. Keep it for restarts and
    /// after a lost disk.
    ///
    /// A new cluster forms only when all listed nodes are running with empty storage and the same list. In
    /// any other case the node resumes from its storage or waits to join. Editing the list never changes the
    /// membership of an existing cluster; use `Node::change_members`, and then update the list.
    ///
    /// An address may be empty if the transport already knows it.
    ///
    /// A list that gives one ID two addresses, or two IDs one address, fails [`check`](Config::check).
    ///
    /// ```
    /// use quorate_raft::Config;
    ///
    /// let config = Config::new(2).members([(1, "db1:7000"), (2, "db2:7000"), (3, "db3:7000")]);
    /// config.check()?;
    /// # Ok::<(), quorate_raft::config::InvalidConfig>(())
    /// ```
    #[doc(alias("initial cluster", "peers", "join"))]
    pub fn members<N: Into<NodeId>, A: ToString>(
        mut self,
        members: impl IntoIterator<Item = (N, A)>,
    ) -> Self {
        self.addresses.clear();
        self.repeated = None;
        for (node, address) in members {
            let node = node.into();
            let address = address.to_string().trim().to_owned();
            if let Some(earlier) = self.addresses.insert(node, address.clone()).filter(|it| *it != address) {
                self.repeated.get_or_insert(UnusableAddress::repeated(node, &earlier, address));
            }
        }
        let is_listed = self.addresses.contains_key(&self.node);
        self.bootstrap = is_listed.then(|| self.addresses.keys().copied().collect());
        self
    }

    /// For nodes behind a name: forms or joins the cluster of those processes. All of them can run the same
    /// program with the same settings.
    ///
    /// [Deployment](crate::manual::deployment) states what a seed must list.
    #[must_use]
    pub fn seed(self, seed: Seed) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Sets the [group's ID](#structfield.group).
    #[must_use]
    pub fn group(self, group: u64) -> Self {
        Self { group, ..self }
    }

    /// Has logs and metrics name the service that this group belongs to. It is for `quorate::Cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn of_service(self, name: &str) -> Self {
        Self { service: Some(name.to_owned()), ..self }
    }

    /// Keeps a node with a seed from forming the group, if there is a `reason`. It is for `quorate::Cluster`
    /// and `quorate-sharded`, which know of lost data that the group's log does not show.
    #[doc(hidden)]
    #[must_use]
    pub fn ban_bootstrap(self, reason: Option<&'static str>) -> Self {
        Self { bootstrap_ban: self.bootstrap_ban.or(reason), ..self }
    }

    pub(crate) fn after_entries(&self) -> u64 {
        self.snapshot_after_entries.unwrap_or((self.snapshot_after_bytes >> 11).max(1 << 15))
    }

    pub(crate) fn keep_bytes(&self) -> u64 {
        self.snapshot_keep_bytes.unwrap_or(self.snapshot_keep_entries.saturating_mul(2 << 10).max(16 << 20))
    }

    /// Whether the user has bounded the log more tightly than the defaults do. It then keeps no further
    /// entries for a member.
    pub(crate) fn limits_retention(&self) -> bool {
        self.snapshot_keep_bytes.is_some() || self.snapshot_keep_entries < KEEP_ENTRIES_DEFAULT
    }

    /// For `quorate-sharded`, which adds the other members itself.
    #[doc(hidden)]
    #[must_use]
    pub fn bootstrap_alone(self) -> Self {
        Self { grows: true, bootstrap: Some(Membership::from_iter([self.node])), ..self }
    }

    /// For `quorate-sharded`, on one voter of a group that starts from a `recovery::Founding`.
    #[doc(hidden)]
    #[must_use]
    pub fn campaign_first(self) -> Self {
        Self { campaigns_first: true, ..self }
    }

    pub(crate) fn initial_members(&self) -> Vec<NodeId> {
        self.bootstrap.iter().flat_map(|first| first.voters.keys().copied()).collect()
    }

    /// Checks the settings. Starting a node does this too.
    ///
    /// ```
    /// let mut config = quorate_raft::Config::new(1);
    /// config.reads_max = 0;
    /// assert_eq!(
    ///     config.check().unwrap_err().to_string(),
    ///     "invalid config: `reads_max` is 0; allowed: above zero"
    /// );
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidConfig`] gives the first invalid field, its range and its value.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        check::check(self)
    }
}

/// Applies the same rules as [`Config::check`].
impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        check::check(self)
    }
}

const KEEP_ENTRIES_DEFAULT: u64 = 10_000;
