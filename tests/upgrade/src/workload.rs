//! The form in which the load uses each service: keys that hold a count.

use std::collections::BTreeMap;
use std::fmt::Display;

use async_trait::async_trait;
use quorate::core::{HasOutcome, Outcome};

use crate::protocol::{Answer, Failure, Guarantee};

#[async_trait]
pub(crate) trait Workload: Send + Sync {
    /// Stores `count`, or increments the key, which then has that count.
    async fn write(&self, key: String, count: u64) -> Answer<()>;

    async fn read(&self, key: String) -> Answer<u64>;

    fn guarantee(&self) -> Guarantee {
        Guarantee::Fresh
    }
}

/// The workloads of one process, by name.
#[derive(Default)]
pub(crate) struct Workloads(BTreeMap<&'static str, Box<dyn Workload>>);

impl Workloads {
    pub(crate) fn add(&mut self, name: &'static str, workload: impl Workload + 'static) {
        self.0.insert(name, Box::new(workload));
    }

    pub(crate) fn get(&self, name: &str) -> Answer<&dyn Workload> {
        let workload = self.0.get(name).ok_or_else(|| Failure::Wrong(format!("no workload {name}")))?;
        Ok(workload.as_ref())
    }

    pub(crate) fn guarantees(&self) -> BTreeMap<&'static str, Guarantee> {
        self.0.iter().map(|(name, workload)| (*name, workload.guarantee())).collect()
    }
}

impl<E: HasOutcome + Display> From<E> for Failure {
    fn from(error: E) -> Self {
        match error.outcome() {
            Outcome::NotDone => Self::NotDone(error.to_string()),
            _ => Self::Unknown(error.to_string()),
        }
    }
}

/// For a step that comes before the write.
pub(crate) fn not_done(error: impl Display) -> Failure {
    Failure::NotDone(error.to_string())
}

/// For a step that follows the write, or whose error has no outcome.
pub(crate) fn unknown(error: impl Display) -> Failure {
    Failure::Unknown(error.to_string())
}

/// A count as a value. One count is long enough for several frames of a channel, and for kv to store it apart
/// from its key.
pub(crate) fn encode(count: u64) -> String {
    let width = if count == 3 { 5000 } else { 1 };
    format!("{count:0width$}")
}

pub(crate) fn decode(value: Option<impl AsRef<[u8]>>) -> Answer<u64> {
    let Some(value) = value else { return Ok(0) };
    let text = String::from_utf8_lossy(value.as_ref());
    let count = text.parse().ok().filter(|count| encode(*count) == text);
    count.ok_or_else(|| Failure::Wrong(format!("{text:?} was never written")))
}

/// The highest of a key's concurrent values.
pub(crate) fn highest(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Answer<u64> {
    values.into_iter().try_fold(0, |highest, value| Ok(decode(Some(value))?.max(highest)))
}

/// Checks the count that a write's response or event has.
pub(crate) fn expect_count(found: u64, written: u64) -> Answer<()> {
    if found != written {
        return Err(Failure::Wrong(format!("write {written} has given the count {found}")));
    }
    Ok(())
}
