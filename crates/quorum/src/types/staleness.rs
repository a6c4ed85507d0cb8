//! Probabilistically bounded staleness (PBS).

use std::time::Duration;

use quorate_core::Rng;

/// Recent replica response times, from which [`staleness`](Self::staleness) estimates the probability of a
/// stale read.
///
/// ```
/// use std::time::Duration;
/// use quorate_quorum::status::AnswerTimes;
///
/// let mut times = AnswerTimes::default();
/// for micros in 1..=500 {
///     times.read(Duration::from_micros(micros));
///     times.written(Duration::from_micros(10 * micros));
/// }
/// let stale = |r, w, after| {
///     times.staleness(3, r, w, Duration::from_millis(after)).expect("there are samples")
/// };
/// assert!(stale(1, 1, 0) > stale(1, 1, 1), "later reads are less often stale");
/// assert_eq!(stale(1, 1, 100), 0.0);
/// assert_eq!(stale(2, 2, 0), 0.0, "quorums overlap");
/// ```
#[doc(alias("PBS", "latency"))]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AnswerTimes {
    reads: Samples,
    writes: Samples,
}

/// The most recent durations, in microseconds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Samples {
    latest: Vec<u32>,
    next: usize,
}

impl AnswerTimes {
    /// Records a replica's response time for a read.
    pub fn read(&mut self, took: Duration) {
        self.reads.add(took);
    }

    /// Records a replica's response time for a write.
    pub fn written(&mut self, took: Duration) {
        self.writes.add(took);
    }

    /// Estimates the probability that a read misses the only write, acknowledged `after` earlier, with `n`
    /// replicas, read quorum `r` and write quorum `w`.
    ///
    /// Returns `None` with fewer than 50 read or write samples, or if `r` or `w` is outside `1..=n`.
    ///
    /// It runs 10,000 Monte Carlo trials, taking half a response time for each direction (Bailis et al. 2012,
    /// "Probabilistically Bounded Staleness for Practical Partial Quorums", section 5.1). This takes about 1
    /// ms. The model ignores replica failures and repair.
    pub fn staleness(&self, n: u8, r: u8, w: u8, after: Duration) -> Option<f64> {
        let n = usize::from(n);
        let r = usize::from(r);
        let w = usize::from(w);
        let least = self.reads.latest.len().min(self.writes.latest.len());
        if least < SAMPLES_MIN || r == 0 || w == 0 || r.max(w) > n {
            return None;
        }
        let after = after.as_micros() as f64;
        let mut rng = Rng::from_seed(0x5b5);
        let mut reached = vec![0.0; n];
        let mut acked = vec![0.0; n];
        let mut asked = vec![(0.0, 0); n];
        let mut stale = 0_u32;
        for _ in 0..TRIALS {
            for owner in 0..n {
                reached[owner] = self.writes.half(&mut rng);
                acked[owner] = reached[owner] + self.writes.half(&mut rng);
            }
            acked.sort_by(f64::total_cmp);
            let begins = acked[w - 1] + after;
            for (owner, asked) in asked.iter_mut().enumerate() {
                let there = self.reads.half(&mut rng);
                // A replica answers with its state when the read arrives, so it is stale if the write arrives
                // later.
                let is_stale = begins + there < reached[owner];
                *asked = (there + self.reads.half(&mut rng), usize::from(is_stale));
            }
            asked.sort_by(|one, other| one.0.total_cmp(&other.0));
            stale += u32::from(asked[..r].iter().all(|(_, is_stale)| *is_stale == 1));
        }
        Some(f64::from(stale) / f64::from(TRIALS))
    }
}

impl Samples {
    fn add(&mut self, took: Duration) {
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        match self.latest.get_mut(self.next) {
            Some(oldest) => *oldest = micros,
            None => self.latest.push(micros),
        }
        self.next = (self.next + 1) % SAMPLES_MAX;
    }

    fn half(&self, rng: &mut Rng) -> f64 {
        f64::from(self.latest[rng.index(self.latest.len())]) / 2.0
    }
}

const SAMPLES_MIN: usize = 50;
const SAMPLES_MAX: usize = 512;
const TRIALS: u32 = 10_000;
