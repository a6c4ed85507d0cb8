//! The leaderless store, with each consistency mode and data type at `QUORUM`.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::{Client, Cluster};
use quorate::replication::quorum::crdt::{Counter, Map, Set};
use quorate::replication::quorum::keyspace::{Causal, Consensus, KeyRange, LastWriter, Register, Typed};
use quorate::replication::quorum::{Keyspace, KeyspaceId};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::protocol::{Answer, Failure};
use crate::workload::{Workload, Workloads, decode, encode, highest, not_done};

const KEYSPACES: [(&str, Keyspace); 8] = [
    ("sessions", Keyspace::LAST_WRITER),
    ("typed", Keyspace::LAST_WRITER),
    ("causal", Keyspace::CAUSAL),
    ("registers", Keyspace::REGISTER),
    ("consensus", Keyspace::CONSENSUS),
    ("sets", Keyspace::SET),
    ("maps", Keyspace::MAP),
    ("counters", Keyspace::COUNTER),
];

pub(crate) async fn start(workloads: &mut Workloads, cluster: &Cluster) -> Result {
    let keyspaces = KEYSPACES.map(|(name, keyspace)| (KeyspaceId::from_name(name), keyspace));
    let store = cluster.quorum("store", keyspaces).await?;
    workloads.add("leaderless/sessions", store.last_writer_named("sessions")?);
    workloads.add("leaderless/typed", store.last_writer_named("typed")?.typed::<Tally>());
    workloads.add("leaderless/causal", store.causal_named("causal")?);
    workloads.add("leaderless/registers", store.register_named("registers")?);
    workloads.add("leaderless/consensus", store.consensus_named("consensus")?);
    workloads.add("leaderless/sets", store.set("sets")?);
    workloads.add("leaderless/maps", store.map("maps")?);
    workloads.add("leaderless/counters", store.counter("counters")?);
    Ok(())
}

pub(crate) fn connect(workloads: &mut Workloads, client: &Client) -> Result {
    let store = client.quorum()?;
    workloads.add("leaderless/sessions", store.last_writer("sessions"));
    workloads.add("leaderless/typed", store.last_writer("typed").typed::<Tally>());
    workloads.add("leaderless/causal", store.causal("causal"));
    workloads.add("leaderless/registers", store.register("registers"));
    workloads.add("leaderless/consensus", store.consensus("consensus"));
    workloads.add("leaderless/sets", store.set("sets"));
    workloads.add("leaderless/maps", store.map("maps"));
    workloads.add("leaderless/counters", store.counter("counters"));
    Ok(())
}

/// Values with a time to live, which a scan reads.
#[async_trait]
impl Workload for LastWriter {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        Ok(self.put_with_ttl(format!("{key}/"), encode(count), Duration::from_secs(3600)).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        let mut values = Vec::new();
        let mut rest = Some(KeyRange::prefix(format!("{key}/")));
        while let Some(range) = rest {
            let page = self.scan_range(range, 10).await?;
            values.extend(page.entries.into_iter().map(|(_, value)| value));
            rest = page.rest;
        }
        highest(values)
    }
}

#[derive(Serialize, Deserialize)]
struct Tally {
    count: u64,
}

#[async_trait]
impl Workload for Typed<LastWriter, Tally> {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        Ok(self.put(key, &Tally { count }).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        Ok(self.get(key).await?.map_or(0, |tally| tally.count))
    }
}

#[async_trait]
impl Workload for Causal {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        let seen = self.get(key.clone()).await.map_err(not_done)?;
        self.put(key, encode(count), &seen.context).await?;
        Ok(())
    }

    async fn read(&self, key: String) -> Answer<u64> {
        highest(self.get(key).await?.values)
    }
}

#[async_trait]
impl Workload for Register {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        Ok(Register::write(self, key, encode(count)).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        decode(Register::read(self, key).await?)
    }
}

#[async_trait]
impl Workload for Consensus {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        let previous = (count > 1).then(|| encode(count - 1).into());
        if !self.compare_and_set(key, previous, Some(encode(count).into())).await?.applied {
            return Err(Failure::Wrong(format!("write {count} has not found the previous count")));
        }
        Ok(())
    }

    async fn read(&self, key: String) -> Answer<u64> {
        decode(self.get(key).await?)
    }
}

#[async_trait]
impl Workload for Set {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        Ok(self.add(key, count.to_string()).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        Ok(self.get(key).await?.len() as u64)
    }
}

#[async_trait]
impl Workload for Map {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        Ok(self.insert(key, "field", encode(count)).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        highest(self.get(key).await?.get_all("field"))
    }
}

#[async_trait]
impl Workload for Counter {
    async fn write(&self, key: String, _: u64) -> Answer<()> {
        Ok(self.increment(key, 1).await?)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        let count = self.get(key).await?;
        count.try_into().map_err(|_| Failure::Wrong(format!("the count is {count}")))
    }
}
