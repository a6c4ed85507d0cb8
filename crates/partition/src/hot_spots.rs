//! Decides when and where to split a partition, from its size and a sample of its requests.
//!
//! ```
//! use std::time::Duration;
//!
//! use quorate_partition::PartitionMap;
//! use quorate_partition::hot_spots::{Advice, Config, Detector};
//!
//! # fn main() -> Result<(), quorate_partition::Error> {
//! let map = PartitionMap::ranges([1])?;
//! let partition = map.lookup(b"");
//! let mut config = Config::default();
//! config.split_bytes = 300;
//! config.merge_bytes = 50;
//! let mut detector = Detector::new(config)?;
//! let sizes = [("a", 100), ("b", 100), ("c", 100), ("d", 100)];
//! let advice = detector.evaluate(Duration::ZERO, partition, 400, sizes);
//! assert_eq!(advice, Some(Advice::SplitBySize(b"c".to_vec())));
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Checkable, InvalidConfig, Rng};

use crate::{Error, Partition, PartitionId};

/// The thresholds of a [`Detector`].
///
/// Each merge threshold must be below half of its split threshold. The halves of an even split are then not
/// cold, and two cold partitions do not split after they merge.
#[derive(Clone, Debug)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
#[non_exhaustive]
pub struct Config {
    /// A partition above this size splits. Smaller ones move faster, but there are more of them. Default: 512
    /// MiB.
    pub split_bytes: u64,
    /// A partition is cold only at or below this size. Default: 64 MiB.
    pub merge_bytes: u64,
    /// A partition that stays above this many requests a second, on average, splits. Default: 2,500.
    pub split_load: u64,
    /// A partition is cold only at or below this many requests a second. Default: 250.
    pub merge_load: u64,
    /// The shortest period over which load is measured, above zero. Default: 1 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub window: Duration,
    /// How long a partition must stay hot before it splits. Longer ignores more bursts. Those that are six
    /// times this apart count separately. Default: 10 s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub sustain: Duration,
    /// How long a partition must stay small and idle before it is cold. Keep it far above `sustain`, so that
    /// a pause in the load does not undo a split. The default, `None`, is 30 times `sustain`: 5 minutes.
    #[cfg_attr(
        feature = "serde",
        serde(with = "quorate_core::config::duration::option", skip_serializing_if = "Option::is_none")
    )]
    pub merge_after: Option<Duration>,
    /// How long the detector is silent about a partition after it advised a split or found none. Default: 60
    /// s.
    #[cfg_attr(feature = "serde", serde(with = "quorate_core::config::duration"))]
    pub cooldown: Duration,
    /// How many keys are sampled for each partition, at least 2. More give a more even split. Default: 128.
    pub samples: usize,
    /// Seeds the sampling. Default: 0.
    pub seed: u64,
}

impl Config {
    fn validate(&self) -> Result<(), Error> {
        let Self { split_bytes, merge_bytes, split_load, merge_load, samples, window, .. } = *self;
        let below_half = |merge: u64, split| merge.saturating_mul(2) < split;
        Error::require(
            below_half(merge_bytes, split_bytes),
            "merge_bytes",
            merge_bytes,
            "below half of `split_bytes`",
        )?;
        Error::require(
            below_half(merge_load, split_load),
            "merge_load",
            merge_load,
            "below half of `split_load`",
        )?;
        Error::require(samples >= 2, "samples", samples, "at least 2")?;
        Error::positive("window", window)
    }
}

impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.validate().map_err(Error::into_invalid_config)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            split_bytes: 512 << 20,
            merge_bytes: 64 << 20,
            split_load: 2500,
            merge_load: 250,
            window: Duration::from_secs(1),
            sustain: Duration::from_secs(10),
            merge_after: None,
            cooldown: Duration::from_secs(60),
            samples: 128,
            seed: 0,
        }
    }
}

/// What to do about a partition. Split points are [positions](crate::Scheme) for
/// [`Plan::split`](crate::Plan::split).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Advice {
    /// The partition is too large. This position halves its bytes.
    SplitBySize(Vec<u8>),
    /// The partition is hot. This position halves its sampled requests.
    SplitByLoad(Vec<u8>),
    /// This key, or its hash slot, has over three quarters of the load or all of the bytes, so no split
    /// helps. Or the load moves through the keys in order, as with time stamps, and has reached this one.
    #[doc(alias("hot key"))]
    Unsplittable(Vec<u8>),
    /// The partition has stayed small and idle. Merge it with a neighbour that is also cold.
    Cold,
}

/// Watches the partitions that a node serves. It does no I/O and reads no clock.
#[doc(alias("load-based splitting"))]
#[derive(Clone, Debug)]
pub struct Detector {
    config: Config,
    rng: Rng,
    watched: BTreeMap<PartitionId, Watch>,
}

#[derive(Clone, Debug, Default)]
struct Watch {
    /// A partition keeps its start, so a different end means that it has split or merged.
    end: Option<Vec<u8>>,
    window_start: Option<Duration>,
    requests: u64,
    load: u64,
    /// A uniform sample of the `sampled` requests since the partition became hot (reservoir sampling), each
    /// with its number.
    sample: Vec<(u64, Vec<u8>)>,
    sampled: u64,
    /// The requests above `split_load` since it became hot, less those below. They bridge the lulls between
    /// bursts.
    surplus: f64,
    hot_for: Duration,
    cold_for: Duration,
    silent_until: Duration,
}

impl Detector {
    /// Creates a detector.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if a field is outside its range.
    pub fn new(config: Config) -> Result<Self, Error> {
        config.validate()?;
        Ok(Self { rng: Rng::from_seed(config.seed), config, watched: BTreeMap::new() })
    }

    /// Counts one request. A key outside the partition is ignored.
    pub fn record(&mut self, partition: &Partition, key: &[u8]) {
        if !partition.contains(key) {
            return;
        }
        let watch = watch(&mut self.watched, partition);
        watch.requests += 1;
        watch.sampled += 1;
        if watch.sample.len() < self.config.samples {
            watch.sample.push((watch.sampled, key.to_vec()));
        } else if let Some(evicted) = watch.sample.get_mut(self.rng.range(0..watch.sampled) as usize) {
            evicted.0 = watch.sampled;
            key.clone_into(&mut evicted.1);
        }
    }

    /// Judges a partition of `bytes` bytes. Call it about once per `window`, with the time since any fixed
    /// instant.
    ///
    /// `sizes` lists the partition's keys with their sizes, or a uniform sample of them, in any order. It is
    /// read only if the partition is too large; if it is empty, there is no advice by size.
    pub fn evaluate<K: AsRef<[u8]>>(
        &mut self,
        now: Duration,
        partition: &Partition,
        bytes: u64,
        sizes: impl IntoIterator<Item = (K, u64)>,
    ) -> Option<Advice> {
        let config = &self.config;
        let watch = watch(&mut self.watched, partition);
        watch.measure(now, bytes, config);
        if now < watch.silent_until {
            return None;
        }
        let has_lasted = |time: Duration, required: Duration| !time.is_zero() && time >= required;
        let by_size = (bytes > config.split_bytes).then(|| halve(partition, sizes, 1.0, Advice::SplitBySize));
        let by_load = || watch.advise(partition);
        let is_hot = has_lasted(watch.hot_for, config.sustain) && watch.load > config.split_load;
        let Some(advice) = by_size.flatten().or_else(|| is_hot.then(by_load)?) else {
            let merge_after = config.merge_after.unwrap_or(config.sustain.saturating_mul(MERGE_AFTER_FACTOR));
            return has_lasted(watch.cold_for, merge_after).then_some(Advice::Cold);
        };
        watch.silent_until = now.saturating_add(config.cooldown);
        Some(advice)
    }

    /// The partition's requests a second in its latest window, for [`Usage`](crate::planner::Usage).
    pub fn load(&self, partition: PartitionId) -> u64 {
        self.watched.get(&partition).map_or(0, |watch| watch.load)
    }

    /// Frees the state of a partition that this node no longer serves.
    pub fn forget(&mut self, partition: PartitionId) {
        self.watched.remove(&partition);
    }
}

impl Watch {
    fn advise(&self, partition: &Partition) -> Option<Advice> {
        let advice =
            halve(partition, self.sample.iter().map(|(_, key)| (key, 1)), 0.75, Advice::SplitByLoad)?;
        let (Advice::SplitByLoad(at), quarter @ QUARTER_MIN..) = (&advice, self.sample.len() / 4) else {
            return Some(advice);
        };
        // If the load has crossed the split point, one half would get all of it.
        let mut sample = Vec::from_iter(&self.sample);
        sample.sort_unstable();
        let [oldest, newest] = [&sample[..quarter], &sample[sample.len() - quarter..]].map(|part| {
            let right = part.iter().filter(|(_, key)| *partition.scheme.position(key) >= **at);
            right.count() as f64 / quarter as f64
        });
        let has_crossed = (newest - oldest).abs() > 0.5 && !(0.25..=0.75).contains(&newest);
        Some(if has_crossed { Advice::Unsplittable(sample.last()?.1.clone()) } else { advice })
    }

    fn measure(&mut self, now: Duration, bytes: u64, config: &Config) {
        if bytes > config.merge_bytes {
            self.cold_for = Duration::ZERO;
        }
        if let Some(start) = self.window_start.filter(|start| *start <= now) {
            let elapsed = now - start;
            if elapsed < config.window {
                return;
            }
            self.load = (self.requests as f64 / elapsed.as_secs_f64()).round() as u64;
            let extend =
                |time: Duration, holds| if holds { time.saturating_add(elapsed) } else { Duration::ZERO };
            let threshold = config.split_load as f64;
            let surplus = self.surplus + (self.load as f64 - threshold) * elapsed.as_secs_f64();
            self.surplus = surplus.clamp(0.0, threshold * LULL_MAX * config.sustain.as_secs_f64());
            self.hot_for = extend(self.hot_for, surplus > 0.0);
            self.cold_for =
                extend(self.cold_for, self.load <= config.merge_load && bytes <= config.merge_bytes);
        }
        self.window_start = Some(now);
        self.requests = 0;
        // After a cooldown, only recent requests count.
        if self.hot_for.is_zero() || now.saturating_add(config.sustain) < self.silent_until {
            self.sample.clear();
            self.sampled = 0;
        }
    }
}

fn watch<'a>(watched: &'a mut BTreeMap<PartitionId, Watch>, partition: &Partition) -> &'a mut Watch {
    let watch = watched.entry(partition.id).or_default();
    if watch.end.as_deref() != partition.end() {
        *watch = Watch { end: partition.end().map(<[u8]>::to_vec), ..Watch::default() };
    }
    watch
}

/// Finds the position that divides the weight most evenly, unless one position has more than `share_max` of
/// it.
fn halve<K: AsRef<[u8]>>(
    partition: &Partition,
    weights: impl IntoIterator<Item = (K, u64)>,
    share_max: f64,
    split: fn(Vec<u8>) -> Advice,
) -> Option<Advice> {
    let mut positions: BTreeMap<Vec<u8>, (u128, K)> = BTreeMap::new();
    for (key, weight) in weights.into_iter().filter(|(key, _)| partition.contains(key.as_ref())) {
        let position = partition.scheme.position(key.as_ref()).into_owned();
        positions.entry(position).or_insert((0, key)).0 += u128::from(weight);
    }
    let total: u128 = positions.values().map(|(weight, _)| weight).sum();
    let (heaviest, key) = positions.values().max_by_key(|(weight, _)| *weight)?;
    if positions.len() == 1 || *heaviest as f64 > total as f64 * share_max {
        return Some(Advice::Unsplittable(key.as_ref().to_vec()));
    }
    let mut left = 0;
    let imbalances = positions.into_iter().map(|(position, (weight, _))| {
        let imbalance = total.abs_diff(2 * left);
        left += weight;
        (imbalance, position)
    });
    imbalances.skip(1).min().map(|(_, position)| split(position))
}

/// The fewest keys in a quarter of the sample that can show a trend.
const QUARTER_MIN: usize = 4;
/// The longest lull between bursts that belong together, as a multiple of `sustain`.
const LULL_MAX: f64 = 6.0;
/// The default `merge_after`, as a multiple of `sustain`.
const MERGE_AFTER_FACTOR: u32 = 30;
