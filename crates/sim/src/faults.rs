//! Fault models and the fault injection settings of a run.

mod draw;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Rng, Time};

use crate::network::Link;
use crate::partition::PartitionKind;
use crate::reduction::FaultKind;

pub use crate::promise::{ClockPromise, DiskPromise};

/// The fault injection settings of one run.
///
/// Generate them from the seed with [`draw`](Self::draw) or [`draw_within`](Self::draw_within), or set them
/// directly. Apply them with [`World::unleash`](crate::World::unleash). A schedule of `None` disables that
/// fault.
///
/// ```
/// use std::time::Duration;
/// use quorate_sim::faults::{Recurrence, Victim};
/// use quorate_sim::Faults;
///
/// // Crash the leader about once a second, and lose 1% of messages.
/// let ms = Duration::from_millis;
/// let mut faults = Faults::none();
/// faults.crashes = Some(Recurrence { every: ms(1_000), lasting: ms(50)..ms(500) });
/// faults.victims = vec![Victim::Prominent];
/// faults.link.loss = 10_000;
/// ```
#[doc(alias("fault injection", "nemesis", "chaos"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Faults {
    /// Latency and per-message faults on all links.
    pub link: Link,
    /// The schedule of network partitions. Requires at least one of `partition_kinds`.
    pub partitions: Option<Recurrence>,
    /// The partition shapes to choose from. They also select which links are slowed or clogged.
    pub partition_kinds: Vec<PartitionKind>,
    /// The schedule of link slowdowns.
    pub slowness: Option<Recurrence>,
    /// The maximum latency multiplier of a slow link.
    pub slow_factor_max: u32,
    /// The schedule of clogs. A clogged link buffers messages and then delivers them in a burst.
    pub clogs: Option<Recurrence>,
    /// The schedule of crashes and their downtime. Requires at least one of `victims`.
    pub crashes: Option<Recurrence>,
    /// The crash targets to choose from.
    pub victims: Vec<Victim>,
    /// Crashes of newly elected leaders, which expose bugs at the start of a term.
    pub leader_crashes: Option<LeaderCrash>,
    /// The maximum number of nodes down at once, or `None` for no limit. Scheduled crashes beyond it are
    /// skipped. Nodes that crash themselves should consult [`Allowance`](crate::world::Allowance).
    pub down_max: Option<usize>,
    /// The schedule of process pauses. A paused node's clock keeps running.
    pub pauses: Option<Recurrence>,
    /// Clock faults.
    pub clocks: Clocks,
    /// Disk faults.
    pub disks: Disks,
}

/// Clock faults: skew, drift and jumps. The default has none.
#[doc(alias("clock skew", "clock drift"))]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Clocks {
    /// The maximum initial wall-clock offset, in either direction. Despite drift, the total error stays
    /// within this plus [`jump_max`](Self::jump_max).
    pub skew_max: Duration,
    /// The maximum drift in either direction, in parts per million.
    pub drift_ppm_max: u32,
    /// The schedule of jumps. Monotonic clocks jump forward; wall clocks jump either way.
    pub jumps: Option<Recurrence>,
    /// The maximum size of one jump.
    pub jump_max: Duration,
}

/// Disk faults. The default has none.
///
/// The world implements stalls, for the tasks that [`Node::is_disk_task`](crate::Node::is_disk_task) selects.
/// The node must inject the other faults itself, for example through `set_chances`, `rot` and `crash` of
/// `quorate_wal::SimulatedDisk`; see `examples/hello_disk.rs`. Declare the supported faults in
/// [`Node::disk_faults`](crate::Node::disk_faults).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Disks {
    /// The schedule of disk stalls.
    pub stalls: Option<Recurrence>,
    /// The maximum delay of an I/O completion. Delays can reorder completions.
    pub completion_delay_max: Duration,
    /// The probability that an operation finds the disk full, in parts per million.
    pub full: u32,
    /// The probability of an I/O error, in parts per million.
    pub failures: u32,
    /// The probability that a crash leaves a flipped bit, in parts per million.
    pub rot: u32,
    /// The probability that a write lands at the wrong offset, in parts per million.
    pub misdirected_writes: u32,
    /// The probability that a sync reports success without persisting data, in parts per million.
    pub lying_syncs: u32,
    /// The maximum number of nodes that permanently lose their disk.
    pub lost_max: usize,
}

/// The schedule of a recurring fault.
#[doc(alias = "schedule")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recurrence {
    /// The mean interval between faults. Each interval is 0.5 to 1.5 times this.
    pub every: Duration,
    /// The range of each fault's duration.
    pub lasting: Range<Duration>,
}

/// Settings for crashing a newly elected leader.
///
/// The fault triggers when [`Node::prominent`](crate::Node::prominent) becomes true. It has no effect unless
/// the node overrides that method.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderCrash {
    /// The probability of a crash, in parts per million.
    pub chance: u32,
    /// The delay between the election and the crash.
    pub after: Range<Duration>,
    /// The downtime.
    pub lasting: Range<Duration>,
}

/// The target of a scheduled crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Victim {
    /// One random running node.
    One,
    /// A node for which [`Node::prominent`](crate::Node::prominent) is true, or a random node if there is
    /// none.
    Prominent,
    /// All nodes at once, as in a power failure.
    All,
}

impl Faults {
    /// The schedule of a recurring fault, if it is enabled.
    pub(crate) fn recurrence(&self, kind: FaultKind) -> Option<Recurrence> {
        match kind {
            FaultKind::Cut if !self.partition_kinds.is_empty() => self.partitions.clone(),
            FaultKind::Crash if !self.victims.is_empty() => self.crashes.clone(),
            FaultKind::Slow => self.slowness.clone(),
            FaultKind::Clog => self.clogs.clone(),
            FaultKind::Pause => self.pauses.clone(),
            FaultKind::Stall => self.disks.stalls.clone(),
            FaultKind::Jump => self.clocks.jumps.clone(),
            _ => None,
        }
    }

    /// Returns settings with no faults.
    pub fn none() -> Self {
        Self {
            link: Link::quiet(),
            partitions: None,
            partition_kinds: Vec::new(),
            slowness: None,
            slow_factor_max: 1,
            clogs: None,
            crashes: None,
            victims: Vec::new(),
            leader_crashes: None,
            down_max: None,
            pauses: None,
            clocks: Clocks::default(),
            disks: Disks::default(),
        }
    }
}

impl Clocks {
    /// Whether there are no clock faults.
    #[cfg(feature = "tokio")]
    pub(crate) fn are_exact(&self) -> bool {
        self.skew_max.is_zero() && self.drift_ppm_max == 0 && self.jumps.is_none()
    }
}

impl Disks {
    /// Describes the first enabled fault that `method` does not declare.
    pub(crate) fn beyond(&self, declared: &DiskPromise, method: &str) -> Option<String> {
        let all = [
            (self.stalls.is_some() && !declared.stalls, "stalls"),
            (!self.completion_delay_max.is_zero() && !declared.late_completions, "late_completions"),
            (self.full > 0 && !declared.full, "full"),
            (self.failures > 0 && !declared.failures, "failures"),
            (self.rot > 0 && !declared.rot, "rot"),
            (self.misdirected_writes > 0 && !declared.misdirected_writes, "misdirected_writes"),
            (self.lying_syncs > 0 && !declared.lying_syncs, "lying_syncs"),
            (self.lost_max > declared.lost_max, "lost_max"),
        ];
        let (_, fault) = all.into_iter().find(|(is_beyond, _)| *is_beyond)?;
        Some(format!("`{fault}` exceeds the disk faults in {method}; declare it or disable it"))
    }
}

impl Recurrence {
    pub(crate) fn next(&self, now: Time, rng: &mut Rng) -> Time {
        now + rng.duration(self.every / 2..self.every.saturating_mul(3) / 2)
    }
}

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One => "one",
            Self::Prominent => "prominent",
            Self::All => "all",
        })
    }
}
