use std::time::Duration;

use crate::partition::PartitionKind;

/// A fault model: the faults that the protocol under test claims to tolerate.
///
/// [`Faults::draw_within`](crate::Faults::draw_within) selects only these. Match the protocol's
/// documentation: a wider model gives false alarms, and a narrower one misses bugs.
///
/// ```
/// use quorate_sim::links::PartitionKind;
/// use quorate_sim::{Faults, Promise, Swarm};
/// // A primary with one backup, over TCP: order and bytes are kept, and one node at a time may be down.
/// let promise = Promise {
///     reordering: false,
///     duplication: false,
///     partitions: vec![PartitionKind::Halves],
///     down_max: Some(1),
///     ..Promise::default()
/// };
/// let faults = Faults::draw_within(&mut Swarm::from_seed(7), &promise);
/// assert_eq!((faults.link.duplication, faults.link.reordering, faults.down_max), (0, 0, Some(1)));
/// ```
#[doc(alias("fault model", "failure model"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promise {
    /// Message loss.
    pub loss: bool,
    /// Message duplication.
    pub duplication: bool,
    /// Message reordering.
    pub reordering: bool,
    /// Slow and clogged links. With `reordering`, also long delays of single messages.
    pub delay: bool,
    /// Message corruption; see [`Node::corrupt`](crate::Node::corrupt).
    pub corruption: bool,
    /// The allowed partition shapes. Empty disables partitions.
    pub partitions: Vec<PartitionKind>,
    /// Crashes followed by restarts.
    pub crashes: bool,
    /// The maximum number of nodes down at once. `None` sets no limit and allows whole-cluster power
    /// failures. Nodes that crash themselves should consult [`Allowance`](crate::world::Allowance).
    pub down_max: Option<usize>,
    /// Process pauses.
    pub pauses: bool,
    /// The allowed clock faults.
    pub clocks: ClockPromise,
    /// The allowed disk faults.
    pub disks: DiskPromise,
}

/// The clock fault model. Monotonic clocks never run backward.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockPromise {
    /// The maximum wall-clock offset in either direction. In a run with jumps, the error can grow by up to
    /// [`jump_max`](Self::jump_max) more.
    pub skew_max: Duration,
    /// The maximum drift, in parts per million. 200 models a poor oscillator, and 100,000 a starved host.
    pub drift_ppm_max: u32,
    /// The maximum size of one jump: forward for monotonic clocks, either way for wall clocks.
    pub jump_max: Duration,
}

/// The disk fault model. The default allows no faults.
///
/// The world implements only stalls. The node injects the rest, using the rates in
/// [`Faults::disks`](crate::Faults::disks). [`Seeds`](crate::Seeds) fails a run that enables a fault not
/// declared by [`Node::disk_faults`](crate::Node::disk_faults).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskPromise {
    /// I/O stalls temporarily.
    pub stalls: bool,
    /// I/O completions are delayed and reordered.
    pub late_completions: bool,
    /// The disk runs out of space.
    pub full: bool,
    /// Writes and syncs fail.
    pub failures: bool,
    /// Stored bits flip (bit rot).
    pub rot: bool,
    /// A write lands at the wrong offset.
    pub misdirected_writes: bool,
    /// A sync reports success without persisting data.
    pub lying_syncs: bool,
    /// The maximum number of nodes that permanently lose their disk.
    pub lost_max: usize,
}

impl Promise {
    /// Returns a model with no faults, as a base for enabling them one by one.
    pub fn nothing() -> Self {
        Self {
            loss: false,
            duplication: false,
            reordering: false,
            delay: false,
            corruption: false,
            partitions: Vec::new(),
            crashes: false,
            down_max: None,
            pauses: false,
            clocks: ClockPromise::true_clocks(),
            disks: DiskPromise::default(),
        }
    }
}

/// The asynchronous crash-recovery model: all network and process faults, 10 minutes of skew, 10% drift and
/// 60-second jumps. Disk faults are off, because not every node has a disk.
impl Default for Promise {
    fn default() -> Self {
        Self {
            loss: true,
            duplication: true,
            reordering: true,
            delay: true,
            corruption: true,
            partitions: PartitionKind::ALL.to_vec(),
            crashes: true,
            down_max: None,
            pauses: true,
            clocks: ClockPromise {
                skew_max: Duration::from_secs(600),
                drift_ppm_max: 100_000,
                jump_max: Duration::from_secs(60),
            },
            disks: DiskPromise::default(),
        }
    }
}

impl ClockPromise {
    /// Returns a model with perfect clocks.
    pub const fn true_clocks() -> Self {
        Self { skew_max: Duration::ZERO, drift_ppm_max: 0, jump_max: Duration::ZERO }
    }
}
