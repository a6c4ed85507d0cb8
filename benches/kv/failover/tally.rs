//! What was due, and what the watches have seen of it. Times count from the tally's creation.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Versions;
use crate::load::value;

pub(crate) struct Tally {
    origin: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The highest version that each key's watch has seen.
    seen: Versions,
    /// Each put's due time, and its first arrival. A retried put may be applied twice.
    arrivals: BTreeMap<Duration, Option<Duration>>,
    writes_end: Option<Duration>,
    faults: Faults,
}

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Faults {
    pub(super) missed: u64,
    pub(super) repeated: u64,
    /// Watches that ended with an error. They miss no event unless their key is written later.
    pub(super) ended: u64,
}

impl Tally {
    pub(super) fn new() -> Self {
        Self { origin: Instant::now(), state: Mutex::default() }
    }

    pub(super) fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    /// Waits until `due`, and returns a value that carries it. Returns `None` if the writes end before then.
    pub(super) async fn value_when_due(&self, due: Duration) -> Option<Vec<u8>> {
        sleep_until(self.origin + due).await;
        let mut state = self.state();
        if state.writes_end.is_some_and(|end| end < due) {
            return None;
        }
        state.arrivals.insert(due, None);
        let nanos = due.as_nanos() as u64;
        Some([&nanos.to_be_bytes(), &value(nanos)[8..]].concat())
    }

    /// Puts that are already due are still made.
    pub(super) fn stop_writes(&self) {
        self.state().writes_end = Some(self.now());
    }

    pub(super) fn event(&self, key: &[u8], version: u64, value: &[u8]) {
        let due = Duration::from_nanos(u64::from_be_bytes(*value.first_chunk().expect("it has a time")));
        let (now, state) = (self.now(), &mut *self.state());
        state.arrivals.get_mut(&due).expect("the value was put").get_or_insert(now);
        let seen = state.seen.entry(key.to_vec()).or_default();
        if version > *seen {
            state.faults.missed += version - *seen - 1;
            *seen = version;
        } else {
            state.faults.repeated += 1;
        }
    }

    pub(super) fn watch_ended(&self, cause: impl Display) {
        let mut state = self.state();
        if state.faults.ended == 0 {
            eprintln!("  the first watch to end: {cause}");
        }
        state.faults.ended += 1;
    }

    pub(super) fn has_reached(&self, written: &Versions) -> bool {
        let state = self.state();
        written.iter().all(|(key, version)| state.seen.get(key) >= Some(version))
    }

    /// Also counts the versions by which a watch ends behind `written` as missed, and ahead of it as
    /// repeated.
    pub(super) fn faults(&self, written: &Versions) -> Faults {
        let excess = |of: &Versions, over: &Versions| -> u64 {
            of.iter().map(|(key, version)| version.saturating_sub(*over.get(key).unwrap_or(&0))).sum()
        };
        let State { seen, faults, .. } = &*self.state();
        let (missed, repeated) = (excess(written, seen), excess(seen, written));
        Faults { missed: faults.missed + missed, repeated: faults.repeated + repeated, ..*faults }
    }

    /// The delivery times of the puts that were due before `end`. A put that has not arrived counts until
    /// now.
    pub(super) fn delivery_millis(&self, end: Duration) -> Vec<f64> {
        let (now, state) = (self.now(), self.state());
        let times = state.arrivals.range(..end).map(|(due, arrival)| arrival.unwrap_or(now) - *due);
        times.map(|time| time.as_secs_f64() * 1e3).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no watch panics")
    }
}
