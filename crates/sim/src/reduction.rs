use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use quorate_core::Rng;

/// The result of shrinking: options to pin, and faults and tasks to skip, when running a seed.
///
/// Pass its text form in `QUORATE_REDUCE` to replay a shrunk run.
///
/// ```
/// use quorate_sim::seeds::Reduction;
/// let text = "salt=3 loss_ppm=0 nodes=0 without-faults=cut.5,crash.0-2 without-tasks=0-17,20";
/// let reduction: Reduction = text.parse()?;
/// assert_eq!(reduction.to_string(), text);
/// # Ok::<(), quorate_sim::seeds::ReductionError>(())
/// ```
#[doc(alias("shrinking", "delta debugging"))]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reduction {
    /// Varies the run's randomness without changing its options. 0 leaves it unchanged.
    pub salt: u64,
    /// Pinned options, by name. Each value is a [`Draw::choice`](crate::seeds::Draw::choice).
    pub options: BTreeMap<String, u64>,
    /// The faults to skip.
    pub without_faults: BTreeSet<FaultId>,
    /// The calls to [`World::task`](crate::World::task) to skip, numbered from 0.
    pub without_tasks: BTreeSet<u64>,
}

/// Identifies one injected fault in a run.
#[doc(alias = "injected fault")]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FaultId {
    /// The kind of fault.
    pub kind: FaultKind,
    /// Its index among the faults of that kind, from 0.
    pub number: u64,
}

impl FaultId {
    /// Gives each fault its own RNG, so that removing one does not change the others.
    pub(crate) fn rng(self, seed: u64) -> Rng {
        let kind = (self.kind as u64 + 1).wrapping_mul(0xd6e8_feb8_6659_fd93);
        Rng::from_seed(seed ^ kind ^ self.number.wrapping_mul(0xa076_1d64_78bd_642f))
    }

    /// A second RNG for the fault, which is independent of the one that selects its effect.
    pub(crate) fn timing_rng(self, seed: u64) -> Rng {
        Self { number: self.number | (1 << 63), ..self }.rng(seed)
    }
}

/// A kind of injected fault that shrinking can remove individually.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FaultKind {
    /// A network partition.
    Cut,
    /// A link slowdown.
    Slow,
    /// A clog: links buffer messages temporarily.
    Clog,
    /// A scheduled crash.
    Crash,
    /// A crash of a newly elected leader.
    LeaderCrash,
    /// A process pause.
    Pause,
    /// A disk stall.
    Stall,
    /// A clock jump.
    Jump,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Cut,
        Self::Slow,
        Self::Clog,
        Self::Crash,
        Self::LeaderCrash,
        Self::Pause,
        Self::Stall,
        Self::Jump,
    ];

    /// Returns the name used in a [`Reduction`]'s text form.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Slow => "slow",
            Self::Clog => "clog",
            Self::Crash => "crash",
            Self::LeaderCrash => "coup",
            Self::Pause => "pause",
            Self::Stall => "stall",
            Self::Jump => "jump",
        }
    }
}

/// An error from parsing a [`Reduction`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReductionError {
    /// The invalid token.
    pub word: String,
}

impl Reduction {
    /// Returns whether the reduction leaves the run unchanged.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Reduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        if self.salt != 0 {
            words.push(format!("salt={}", self.salt));
        }
        words.extend(self.options.iter().map(|(name, choice)| format!("{name}={choice}")));
        let mut faults = Vec::new();
        for kind in FaultKind::ALL {
            let numbers = self.without_faults.iter().filter(|s| s.kind == kind).map(|s| s.number);
            faults.extend(spans(numbers).into_iter().map(|span| format!("{}.{span}", kind.name())));
        }
        if !faults.is_empty() {
            words.push(format!("{WITHOUT_FAULTS}={}", faults.join(",")));
        }
        let tasks = spans(self.without_tasks.iter().copied());
        if !tasks.is_empty() {
            words.push(format!("{WITHOUT_TASKS}={}", tasks.join(",")));
        }
        f.write_str(&words.join(" "))
    }
}

impl FromStr for Reduction {
    type Err = ReductionError;

    fn from_str(text: &str) -> Result<Self, ReductionError> {
        let mut reduction = Self::default();
        for word in text.split_whitespace() {
            reduction.read(word).ok_or_else(|| ReductionError { word: word.into() })?;
        }
        Ok(reduction)
    }
}

impl Reduction {
    fn read(&mut self, word: &str) -> Option<()> {
        let (name, value) = word.split_once('=')?;
        match name {
            "" => return None,
            "salt" => self.salt = value.parse().ok()?,
            WITHOUT_FAULTS => {
                for part in value.split(',') {
                    let (kind, span) = part.split_once('.')?;
                    let kind = FaultKind::ALL.into_iter().find(|known| known.name() == kind)?;
                    self.without_faults.extend(read_span(span)?.map(|number| FaultId { kind, number }));
                }
            }
            WITHOUT_TASKS => {
                for part in value.split(',') {
                    self.without_tasks.extend(read_span(part)?);
                }
            }
            name => {
                self.options.insert(name.into(), value.parse().ok()?);
            }
        }
        Some(())
    }
}

/// Formats consecutive numbers as `first-last`.
fn spans(numbers: impl Iterator<Item = u64>) -> Vec<String> {
    let mut spans: Vec<(u64, u64)> = Vec::new();
    for number in numbers {
        match spans.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => spans.push((number, number)),
        }
    }
    let text = |(first, last)| if first == last { format!("{first}") } else { format!("{first}-{last}") };
    spans.into_iter().map(text).collect()
}

fn read_span(text: &str) -> Option<std::ops::RangeInclusive<u64>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
    (first <= last && last - first < SPAN_MAX).then_some(first..=last)
}

impl fmt::Display for ReductionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "invalid reduction token {:?}; expected a form like \"nodes=0 without-tasks=3-9\"",
            self.word
        )
    }
}

impl std::error::Error for ReductionError {}

const WITHOUT_FAULTS: &str = "without-faults";
const WITHOUT_TASKS: &str = "without-tasks";
/// Bounds the memory that one parsed range can take.
const SPAN_MAX: u64 = 10_000_000;
