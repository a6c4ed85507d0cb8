//! The parameters of a run, generated from its seed.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_quorum::config::{AntiEntropy, AskFirst, HandOff, Hedge, HintLimits, Repair};
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, View};
use quorate_sim::faults::{ClockPromise, DiskPromise};
use quorate_sim::{Faults, Promise, Swarm};
use quorate_storage::KeyspaceId;

/// Last-writer keys that sessions read and write.
pub(crate) const LATEST: KeyspaceId = KeyspaceId::new(1);
/// Causal keys with siblings.
pub(crate) const CARTS: KeyspaceId = KeyspaceId::new(2);
pub(crate) const REGISTER: KeyspaceId = KeyspaceId::new(3);
pub(crate) const CONSENSUS: KeyspaceId = KeyspaceId::new(4);
pub(crate) const SETS: KeyspaceId = KeyspaceId::new(5);
pub(crate) const MAPS: KeyspaceId = KeyspaceId::new(6);
pub(crate) const COUNTERS: KeyspaceId = KeyspaceId::new(7);

/// The workloads, each repeated according to its weight.
pub(crate) const MODES: &[&str] =
    &["latest", LATEST_DELETES, "carts", "carts", CART_SESSIONS, "register", "register", "consensus"];
pub(crate) const CRDTS: &[&str] = &["sets", "maps", "counters"];
/// These runs also have nodes that are unwell but still answer, and some use real files.
pub(crate) const DATA_TYPES: &[&str] = &["sets", "maps", "counters", EXPIRING];
/// Last-writer keys whose values mostly have a time to live.
const EXPIRING: &str = "expiring";
/// Last-writer keys that are also deleted, without sessions.
const LATEST_DELETES: &str = "latest_deletes";
/// Causal keys that sessions read and write.
pub(crate) const CART_SESSIONS: &str = "cart_sessions";

#[derive(Debug)]
pub(crate) struct Options {
    /// All nodes there are, members or not.
    pub(crate) nodes: u64,
    /// The initial view.
    pub(crate) first: View,
    /// Whether clients use session tokens and mixed consistency levels.
    pub(crate) sessions: bool,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) keys: u64,
    pub(crate) clients: u64,
    pub(crate) operations: u64,
    pub(crate) think_max: Duration,
    /// Whether all clients occasionally read a key in a burst while it is being written.
    pub(crate) rushes: bool,
    pub(crate) chaos: Duration,
    /// How long a sync takes at most.
    pub(crate) sync_max: Duration,
    /// How long a read of the disk takes at most.
    pub(crate) read_max: Duration,
    /// The longest time for which a node batches inputs; zero for no batching.
    pub(crate) turn_max: Duration,
    /// How many mistakes the operator makes at most, and how likely one is at a restart, in millionths.
    pub(crate) losses: u32,
    pub(crate) loss_chance: u32,
    /// How long one node is down before the faults end. In some runs this exceeds the tombstone grace period.
    /// Zero for none.
    pub(crate) absence: Duration,
    /// Whether clients delete everything once that node is down, and then only read.
    pub(crate) farewell: bool,
    /// Whether new members are cut off from most old ones just before a change is completed.
    pub(crate) split: bool,
    /// Whether that partition heals when the change completes, or outlasts it.
    pub(crate) split_healed: bool,
    /// Whether the operator removes members that are partitioned from their peers but still serve clients.
    pub(crate) evicts: bool,
    /// The interval between membership changes. Zero for none.
    pub(crate) change_every: Duration,
    /// One operation in this many is a delete.
    pub(crate) deletes: u64,
    /// Whether clients without sessions also write at level ONE and to sloppy quorums.
    pub(crate) weak_writes: bool,
    /// Whether several operators use procedures and submit views at once, instead of one who submits views.
    pub(crate) procedures: bool,
    /// Whether they end with a change that stays open for long, with old volumes on two nodes, or with a
    /// restore.
    pub(crate) long_change: bool,
    pub(crate) old_volumes: bool,
    pub(crate) restores: bool,
    /// Whether they first change the members while the clocks are days apart, or beside a corrupt record.
    pub(crate) wrong_clocks: bool,
    pub(crate) damage: bool,
    /// Whether the clocks are days apart from the start. Last-writer-wins writes and sessions rule that out.
    pub(crate) offset_clocks: bool,
    /// Whether one node of the quiet cluster gets a clock that is 30 s fast, has its disk stall, or loses its
    /// last commits.
    pub(crate) fast_clock: bool,
    pub(crate) stalled_disk: bool,
    pub(crate) lost_commits: bool,
    /// The longest time to live; zero if no value expires.
    pub(crate) ttl_max: Duration,
    /// Whether the nodes keep their data in redb files with a journal.
    pub(crate) journal: bool,
    /// The limit on each of a node's internal caps.
    pub(crate) cap_max: usize,
    /// Whether the operator cancels some changes.
    pub(crate) aborts: bool,
    /// The speed of each link; zero for no limit.
    pub(crate) bytes_per_second: u32,
    /// The length to which values are padded.
    pub(crate) value_bytes: usize,
    pub(crate) faults: Faults,
    repair: Repair,
    ask: AskFirst,
    hand_off: HandOff,
    compare_every: Duration,
    horizon: Duration,
    pub(crate) resend_after: Duration,
    fill_bytes_max: u32,
}

/// The fault model: all network and node faults, clock skew within the bound, and the loss of one disk at a
/// time.
fn promise(is_prompt: bool) -> Promise {
    let clocks = ClockPromise {
        skew_max: Duration::from_millis(100),
        drift_ppm_max: 100_000,
        jump_max: Duration::from_millis(50),
    };
    let disks = DiskPromise { stalls: true, ..DiskPromise::default() };
    // Tombstones are purged after the grace period, so no message may be delayed for longer.
    Promise { clocks, disks, delay: !is_prompt, ..Promise::default() }
}

impl Options {
    pub(crate) fn draw(swarm: &mut Swarm, modes: &[&str]) -> Self {
        let ms = Duration::from_millis;
        // An eviction needs a spare member, membership changes and weak writes. A lost disk would excuse a
        // lost write.
        let procedures = swarm.chance("procedures", 500_000);
        let evicts = !procedures && swarm.chance("evicts", 200_000);
        let members_min = match (procedures, evicts) {
            (true, _) => 1,
            (_, true) => 4,
            _ => 3,
        };
        let sizes: &[u64] = if procedures { &[1, 2, 2, 3, 3, 3, 4, 4, 5, 6, 7] } else { &[3, 3, 3, 4, 5, 6] };
        let nodes = swarm.pick("nodes", sizes).max(members_min);
        let members = swarm.number("members", members_min..nodes + 1);
        let replicas = if procedures { swarm.pick("replicas", &[3, 3, 3, 3, 1, 2, 4, 5]) } else { 3 };
        let first = View::new(replicas, (1..=members).map(|node| Member::new(NodeId::new(node))));
        let name = swarm.pick("keyspace", modes);
        let sessions = matches!(name, "latest" | CART_SESSIONS);
        let keyspace = match name {
            "latest" | LATEST_DELETES | EXPIRING => LATEST,
            "carts" | CART_SESSIONS => CARTS,
            "register" => REGISTER,
            "sets" => SETS,
            "maps" => MAPS,
            "counters" => COUNTERS,
            _ => CONSENSUS,
        };
        // A long change puts only weak writes at risk, and a short horizon would excuse their loss.
        let long_change = procedures && swarm.chance("long_change", 200_000);
        let is_prompt = !long_change && swarm.chance("short_horizon", 500_000);
        let chaos = ms(swarm.pick("chaos_ms", &[3_000, 6_000, 12_000]));
        let operations = swarm.pick("operations", &[40, 80, 160]);
        let clients = swarm.pick("clients", &[2, 4, 6]);
        let changes = procedures || evicts || swarm.chance("changes", 600_000) && nodes > 3;
        let ask = match swarm.pick("ask", &["all", "enough", "live"]) {
            "all" => AskFirst::Everyone,
            "enough" => AskFirst::Enough { hedge: Hedge::After(ms(10)) },
            _ => AskFirst::Enough { hedge: Hedge::LIVE },
        };
        let repair = match swarm.pick("repair", &["blocking", "background", "off"]) {
            "blocking" => Repair::Blocking,
            "background" => Repair::Background,
            _ => Repair::Off,
        };
        let absence = ms(swarm.pick("absence_ms", &[0, 0, 0, 1_000, 5_000, 8_000]));
        let farewell = !absence.is_zero() && swarm.chance("farewell", 500_000);
        // The clients finish their operations halfway through the faults, or at their end.
        let think_max = chaos * clients as u32 * swarm.pick("leisure", &[1, 2]) / operations as u32;
        let bytes_per_second = swarm.pick("bytes_per_second", &[0, 0, 0, 100_000, 1_250_000]);
        let is_large = bytes_per_second > 1_000_000 && keyspace != CARTS && !sessions;
        let has_data_types = modes == DATA_TYPES;
        let expires = name == EXPIRING;
        Self {
            fast_clock: has_data_types && swarm.chance("fast_clock", if expires { 800_000 } else { 200_000 }),
            stalled_disk: has_data_types && swarm.chance("stalled_disk", 400_000),
            lost_commits: has_data_types && swarm.chance("lost_commits", 600_000),
            ttl_max: if expires {
                ms(swarm.pick("ttl_max_ms", &[500, 5_000, 20_000]))
            } else {
                Duration::ZERO
            },
            // Windows does not let an open file be copied.
            journal: has_data_types && cfg!(unix) && swarm.chance("journal", 100_000),
            procedures,
            long_change,
            old_volumes: procedures && swarm.chance("old_volumes", 500_000),
            restores: procedures && swarm.chance("restores", 500_000),
            // Most clocks may be days ahead, and values would then expire.
            wrong_clocks: procedures && !expires && swarm.chance("wrong_clocks", 300_000),
            damage: procedures && swarm.chance("damage", 500_000),
            offset_clocks: keyspace != LATEST && !sessions && swarm.chance("offset_clocks", 250_000),
            cap_max: swarm.pick("cap_max", &[1, 2, usize::MAX, usize::MAX]),
            aborts: changes && swarm.chance("aborts", 300_000),
            weak_writes: (evicts || long_change || swarm.chance("weak_writes", 500_000)) && !sessions,
            bytes_per_second,
            value_bytes: if is_large && swarm.chance("large_values", 500_000) { 17_000 } else { 0 },
            nodes,
            first,
            keyspace,
            sessions,
            // In some runs, more keys than a session token can track.
            keys: if sessions {
                swarm.pick("session_keys", &[1, 2, 5, 40])
            } else {
                swarm.pick("keys", &[1, 2, 5])
            },
            clients,
            operations,
            think_max,
            rushes: swarm.chance("rushes", 500_000),
            // There must be something to delete that the absent node has.
            chaos: if farewell { chaos.max(absence + ms(1_500)) } else { chaos },
            sync_max: Duration::from_micros(swarm.pick("sync_max_us", &[100, 1_000, 20_000])),
            read_max: Duration::from_micros(swarm.pick("read_max_us", &[0, 0, 500, 10_000])),
            turn_max: Duration::from_micros(swarm.pick("turn_max_us", &[0, 0, 100, 1_000])),
            losses: if evicts || procedures { 0 } else { swarm.pick("disks_lost", &[0, 0, 1, 3, 6]) },
            loss_chance: 500_000,
            absence,
            farewell,
            split: changes && swarm.chance("split", 500_000),
            split_healed: changes && swarm.chance("split_mended", 500_000),
            evicts,
            change_every: if changes {
                ms(swarm.pick("change_every_ms", &[200, 500, 1_500]))
            } else {
                Duration::ZERO
            },
            deletes: swarm.pick("deletes", &[0, 8, 3]),
            faults: Faults::draw_within(swarm, &promise(is_prompt)),
            repair,
            ask,
            hand_off: if swarm.chance("hints", 500_000) { HandOff::After(ms(200)) } else { HandOff::Never },
            compare_every: ms(swarm.pick("compare_every_ms", &[200, 1_000])),
            horizon: if is_prompt { HORIZON_SHORT } else { Duration::from_secs(120) },
            resend_after: ms(swarm.pick("resend_ms", &[30, 100, 300])),
            fill_bytes_max: swarm.pick("fill_bytes_max", &[1024, 1 << 18]),
        }
    }

    /// Whether data on a single replica can be lost: with its disk, or by a membership change while it is
    /// unreachable.
    pub(crate) fn loses_copies(&self) -> bool {
        self.losses > 0 || !self.change_every.is_zero()
    }

    /// Whether every acknowledged write must survive, at any level: no disk is lost, and no hint or hand-over
    /// expires.
    pub(crate) fn keeps_all(&self) -> bool {
        self.losses == 0 && self.horizon != HORIZON_SHORT
    }

    /// The workload's keyspace, if it holds sets, maps or counters.
    pub(crate) fn data_type(&self) -> Option<Keyspace> {
        match self.keyspace {
            SETS => Some(Keyspace::SET),
            MAPS => Some(Keyspace::MAP),
            COUNTERS => Some(Keyspace::COUNTER),
            _ => None,
        }
    }

    /// Whether a compaction can drop a weak update that only a removed node holds.
    pub(crate) fn compacts_without_former_replicas(&self) -> bool {
        self.data_type().is_some() && !self.change_every.is_zero()
    }

    /// Whether a run lasts long enough for a session to report a lost version as expired.
    pub(crate) fn expires_sessions(&self) -> bool {
        self.horizon == HORIZON_SHORT
    }

    /// Whether a version on a single replica can vanish, or stay out of reach beyond the grace period.
    pub(crate) fn strands_copies(&self) -> bool {
        self.absence > self.horizon || self.loses_copies()
    }

    pub(crate) fn config(&self, node: NodeId, view: View) -> Config {
        let mut config = Config::new(node, view);
        config.keyspaces = BTreeMap::from([
            (LATEST, Keyspace::LAST_WRITER),
            (CARTS, Keyspace::CAUSAL),
            (REGISTER, Keyspace::REGISTER),
            (CONSENSUS, Keyspace::CONSENSUS),
        ]);
        config.keyspaces.extend(self.data_type().map(|keyspace| (self.keyspace, keyspace)));
        (config.repair, config.ask, config.hand_off) = (self.repair, self.ask, self.hand_off);
        config.anti_entropy =
            Some(AntiEntropy { every: self.compare_every, sums_bytes: 4096, ..AntiEntropy::default() });
        config.operation_max = Duration::from_secs(1);
        let life = Duration::from_secs(if self.horizon == HORIZON_SHORT { 1 } else { 100 });
        config.hints = HintLimits { life, ..HintLimits::default() };
        config.tombstones_after = self.horizon;
        config.resend_after = self.resend_after;
        config.fill_bytes_max = self.fill_bytes_max;
        config
    }
}

/// How far a wall clock is ahead of the simulator's: two days slow, right, and two days fast.
pub(crate) const CLOCK_OFFSETS: [Duration; 3] =
    [Duration::ZERO, Duration::from_secs(2 * 86_400), Duration::from_secs(4 * 86_400)];

/// A tombstone grace period that is shorter than a run.
const HORIZON_SHORT: Duration = Duration::from_millis(3_500);
