use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Fingerprint, Rng};

use crate::reduction::Reduction;

/// Generates and records a run's random options, for swarm testing.
///
/// Enabling all faults at once blocks the progress that rare bugs need. So each run selects its own subset of
/// faults and their intensity (Groce et al., *Swarm Testing*, ISSTA 2012).
///
/// An option depends only on the seed, its name and how often that name was used before. Adding or pinning
/// one leaves the others unchanged; see [`Reduction`]. List choices from mildest to harshest, because
/// shrinking moves toward the first. Pick the cluster size here too, so that it can shrink.
///
/// ```
/// use quorate_sim::Swarm;
/// let mut swarm = Swarm::from_seed(7);
/// let nodes = swarm.pick("nodes", &[1u64, 3, 5]);
/// let tiny = swarm.chance("tiny_window", 250_000);
/// assert_eq!(swarm.to_string(), format!("nodes={nodes} tiny_window={}", if tiny { "yes" } else { "no" }));
/// ```
#[derive(Clone, Debug)]
pub struct Swarm {
    seed: u64,
    rng: Rng,
    drawn: Vec<Draw>,
    counts: BTreeMap<&'static str, u32>,
    reduction: Arc<Reduction>,
}

/// One recorded option of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Draw {
    /// The option's name. Repeated names get a suffix: `.2`, `.3` and so on.
    pub name: String,
    /// The chosen value, as printed in reports.
    pub value: String,
    /// The choice's index from the mildest, or a bit mask for [`Swarm::some`]. `None` for [`Swarm::note`].
    pub choice: Option<u64>,
    /// Whether the choice is a set of bits, each of which can be left out.
    pub(crate) is_set: bool,
}

impl Swarm {
    /// Creates a swarm from a seed.
    pub fn from_seed(seed: u64) -> Self {
        Self::reduced(seed, Arc::default())
    }

    /// Creates a swarm with a reduction applied.
    pub(crate) fn reduced(seed: u64, reduction: Arc<Reduction>) -> Self {
        let rng = Rng::from_seed(seed ^ reduction.salt.wrapping_mul(SALT));
        Self { seed, rng, drawn: Vec::new(), counts: BTreeMap::new(), reduction }
    }

    /// Picks one of `choices` uniformly. Repeat a choice to give it more weight.
    ///
    /// # Panics
    ///
    /// If `choices` is empty.
    pub fn pick<T: Clone + fmt::Display>(&mut self, name: &'static str, choices: &[T]) -> T {
        assert!(!choices.is_empty(), "swarm option {name} needs at least one choice");
        let most = choices.len() as u64 - 1;
        self.choose(
            name,
            |rng| rng.index(choices.len()) as u64,
            |index| {
                let choice = &choices[index.min(most) as usize];
                // Map equal choices to the first, or shrinking would confuse them.
                let value = choice.to_string();
                let first = choices.iter().position(|other| other.to_string() == value).unwrap_or(0);
                (choice.clone(), value, first as u64)
            },
        )
    }

    /// Returns `true` with the given probability, in parts per million. Shrinks to `false`.
    pub fn chance(&mut self, name: &'static str, millionths: u32) -> bool {
        self.choose(
            name,
            |rng| u64::from(rng.chance(millionths)),
            |index| {
                let yes = index > 0;
                (yes, if yes { "yes" } else { "no" }.into(), u64::from(yes))
            },
        )
    }

    /// Picks a number in `range`. Shrinks toward the start.
    pub fn number(&mut self, name: &'static str, range: Range<u64>) -> u64 {
        let most = range.end.saturating_sub(range.start).saturating_sub(1);
        self.choose(
            name,
            |rng| rng.range(0..most.saturating_add(1)),
            |index| {
                let number = range.start + index.min(most);
                (number, number.to_string(), index.min(most))
            },
        )
    }

    /// Picks a duration in `range`. Shrinks toward the start.
    pub fn duration(&mut self, name: &'static str, range: Range<Duration>) -> Duration {
        let most = range.end.saturating_sub(range.start);
        self.choose(
            name,
            |rng| rng.duration(Duration::ZERO..most).as_nanos() as u64,
            |index| {
                let extra = Duration::from_nanos(index).min(most);
                let duration = range.start + extra;
                (duration, format!("{:.3}ms", duration.as_secs_f64() * 1e3), extra.as_nanos() as u64)
            },
        )
    }

    /// Picks a non-empty subset of the first 63 `choices`, including each with the given probability in parts
    /// per million.
    ///
    /// # Panics
    ///
    /// If `choices` is empty.
    pub fn some<T: Clone + fmt::Display>(
        &mut self,
        name: &'static str,
        choices: &[T],
        millionths: u32,
    ) -> Vec<T> {
        assert!(!choices.is_empty(), "swarm option {name} needs at least one choice");
        let choices = &choices[..choices.len().min(63)];
        let all = (1u64 << choices.len()) - 1;
        let draw = |rng: &mut Rng| {
            let set = (0..choices.len()).map(|bit| u64::from(rng.chance(millionths)) << bit).sum();
            if set == 0 { 1 << rng.index(choices.len()) } else { set }
        };
        let chosen = self.choose(name, draw, |set| {
            let set = if set & all == 0 { 1 } else { set & all };
            let chosen: Vec<T> = choices
                .iter()
                .enumerate()
                .filter(|(bit, _)| set >> bit & 1 == 1)
                .map(|(_, c)| c.clone())
                .collect();
            let value = chosen.iter().map(T::to_string).collect::<Vec<_>>().join(",");
            (chosen, value, set)
        });
        if let Some(draw) = self.drawn.last_mut() {
            draw.is_set = true;
        }
        chosen
    }

    /// Records a derived option so that reports show it.
    pub fn note(&mut self, name: &'static str, value: impl fmt::Display) {
        let draw = Draw { name: name.into(), value: value.to_string(), choice: None, is_set: false };
        self.drawn.push(draw);
    }

    /// Returns the options recorded so far, in order.
    pub fn drawn(&self) -> &[Draw] {
        &self.drawn
    }

    /// Returns an RNG for unnamed choices. These depend on call order and are not shrunk.
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    pub(crate) fn reduction(&self) -> Arc<Reduction> {
        self.reduction.clone()
    }

    fn choose<T>(
        &mut self,
        name: &'static str,
        draw: impl FnOnce(&mut Rng) -> u64,
        take: impl FnOnce(u64) -> (T, String, u64),
    ) -> T {
        let count = self.counts.entry(name).or_default();
        *count += 1;
        let unique = if *count == 1 { name.to_owned() } else { format!("{name}.{count}") };
        let mut key = Fingerprint::default();
        (self.seed, *count, name.as_bytes()).hash(&mut key);
        let held = self.reduction.options.get(&unique).copied();
        let index = held.unwrap_or_else(|| draw(&mut Rng::from_seed(key.finish())));
        let (taken, value, choice) = take(index);
        self.drawn.push(Draw { name: unique, value, choice: Some(choice), is_set: false });
        taken
    }
}

/// `name=value` for each option, in the order of the draws.
impl fmt::Display for Swarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, draw) in self.drawn.iter().enumerate() {
            let gap = if place == 0 { "" } else { " " };
            write!(f, "{gap}{}={}", draw.name, draw.value)?;
        }
        Ok(())
    }
}

const SALT: u64 = 0x9e37_79b9_7f4a_7c15;
