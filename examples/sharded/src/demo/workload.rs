//! Background requests, and a record of what the store must hold.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Rng;
use quorate_sharded::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};

use crate::store::Entry;
use crate::{BoxError, Client};

/// Reads loaded keys and writes new ones beside them, in equal parts.
pub struct Workload {
    client: Client,
    loaded: Vec<Bytes>,
    expected: BTreeMap<Bytes, Bytes>,
    /// The keys whose writes have an unknown outcome.
    uncertain: BTreeSet<Bytes>,
    requests: u64,
    failures: u64,
    rng: Rng,
}

/// A finished request: its key, the value that it wrote, its result and its latency.
type Finished = (Bytes, Option<Bytes>, Result<Option<Bytes>, Error>, Duration);

impl Workload {
    /// Requests a second. A slow request does not delay the next one, so stalls show in the latency.
    pub const RATE: u32 = 500;

    /// Creates a workload for a store that holds exactly these entries, of which there is at least one.
    pub fn new(client: Client, entries: Vec<Entry>) -> Self {
        let expected = BTreeMap::from_iter(entries);
        let (loaded, rng) = (expected.keys().cloned().collect(), Rng::from_seed(1));
        Self { client, loaded, expected, uncertain: BTreeSet::new(), requests: 0, failures: 0, rng }
    }

    /// Sends requests until `task` ends, and returns their latencies. It fails if a read returns a wrong
    /// value.
    pub async fn during<T>(
        &mut self,
        task: impl Future<Output = Result<T, BoxError>>,
    ) -> Result<Vec<Duration>, BoxError> {
        let (mut task, mut ticks) = (pin!(task), interval(Duration::from_secs(1) / Self::RATE));
        let (mut pending, mut latencies) = (JoinSet::new(), Vec::new());
        loop {
            tokio::select! {
                result = &mut task => break drop(result?),
                Some(finished) = pending.join_next() => latencies.push(self.record(finished?)?),
                _ = ticks.tick() => drop(pending.spawn(self.request())),
            }
        }
        while let Some(finished) = pending.join_next().await {
            latencies.push(self.record(finished?)?);
        }
        Ok(latencies)
    }

    /// How many requests have failed or have an unknown outcome.
    pub fn failures(&self) -> u64 {
        self.failures
    }

    /// Scans the store, compares it with the acknowledged writes, and returns its entries.
    pub async fn verify(&self) -> Result<Vec<Entry>, BoxError> {
        let entries = self.client.scan(Bytes::new(), None).await?;
        let certain = Vec::from_iter(entries.iter().filter(|(key, _)| !self.uncertain.contains(key)));
        if !certain.iter().map(|(key, value)| (key, value)).eq(&self.expected) {
            let (found, expected) = (certain.len(), self.expected.len());
            return Err(
                format!("the store's {found} entries differ from the {expected} that were written").into()
            );
        }
        Ok(entries)
    }

    /// Deletes all keys but one in `keep_one_in`, and returns how many that were.
    pub async fn thin_out(&mut self, keep_one_in: usize) -> Result<usize, BoxError> {
        let keys = self.expected.keys().enumerate().filter(|(index, _)| index % keep_one_in != 0);
        let deletes = BTreeMap::from_iter(keys.map(|(_, key)| (key.clone(), None)));
        self.expected.retain(|key, _| !deletes.contains_key(key));
        let count = deletes.len();
        self.client.put_all(deletes, |_| {}).await?;
        Ok(count)
    }

    fn request(&mut self) -> impl Future<Output = Finished> + use<> {
        self.requests += 1;
        let mut key = self.loaded[self.rng.index(self.loaded.len())].clone();
        let value = (self.requests % 2 == 0).then(|| Bytes::from(self.requests.to_string()));
        if let Some(value) = &value {
            // No key from a file has a tab.
            key = [&key[..key.len().min(16)], value].join(&b'\t').into();
        }
        let (client, start) = (self.client.clone(), Instant::now());
        async move {
            let result = match value.clone() {
                Some(value) => client.put(key.clone(), Some(value)).await.map(|()| None),
                None => client.get(key.clone()).await,
            };
            (key, value, result, start.elapsed())
        }
    }

    fn record(&mut self, (key, written, result, latency): Finished) -> Result<Duration, BoxError> {
        self.failures += u64::from(result.is_err());
        match (written, result) {
            (Some(value), Ok(_)) => drop(self.expected.insert(key, value)),
            (Some(_), Err(Error::Indeterminate(_))) => drop(self.uncertain.insert(key)),
            (None, Ok(read)) if read.as_ref() != self.expected.get(&key) => {
                return Err(format!("a read of {key:?} returned {read:?}, which was not written").into());
            }
            _ => {}
        }
        Ok(latency)
    }
}
