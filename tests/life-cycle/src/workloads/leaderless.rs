//! The leaderless store, with each data type at `QUORUM`. The new release adds a keyspace.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::Client;
use quorate::replication::quorum::crdt::{Counter, Map, Set};
use quorate::replication::quorum::keyspace::{Causal, Consensus, LastWriter, Register};
use quorate::replication::quorum::{Keyspace, KeyspaceId};

use crate::Result;
use crate::workload::{
    Access, Answer, Failure, Node, Release, Service, Target, Workload, Writes, highest, number,
};

/// The name of the leaderless store.
pub const STORE: &str = "store";

pub(super) struct Leaderless;

#[async_trait]
impl Service for Leaderless {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        if !node.has_store {
            return Ok(Vec::new());
        }
        let mut keyspaces = vec![
            ("values", Keyspace::LAST_WRITER),
            ("sessions", Keyspace::LAST_WRITER),
            ("causal", Keyspace::CAUSAL),
            ("registers", Keyspace::REGISTER),
            ("consensus", Keyspace::CONSENSUS),
            ("sets", Keyspace::SET),
            ("maps", Keyspace::MAP),
            ("counters", Keyspace::COUNTER),
        ];
        if node.release != Release::Old {
            keyspaces.push(("carts", Keyspace::SET));
        }
        let keyspaces = keyspaces.into_iter().map(|(name, keyspace)| (KeyspaceId::from_name(name), keyspace));
        let store = node.cluster.quorum(STORE, keyspaces.collect::<Vec<_>>()).await?;
        Ok(vec![
            Access::new(VALUE, store.last_writer_named("values")?),
            Access::new(SESSION, Sessions(store.last_writer_named("sessions")?)),
            Access::new(CAUSAL, store.causal_named("causal")?),
            Access::new(REGISTER, store.register_named("registers")?),
            Access::new(CONSENSUS, store.consensus_named("consensus")?),
            Access::new(SET, store.set("sets")?),
            Access::new(MAP, store.map("maps")?),
            Access::new(COUNTER, store.counter("counters")?),
        ])
    }

    fn connect(&self, client: &Client) -> Result<Vec<Access>> {
        let store = client.quorum()?;
        Ok(vec![
            Access::new(VALUE, store.last_writer("values")),
            Access::new(SESSION, Sessions(store.last_writer("sessions"))),
            Access::new(CAUSAL, store.causal("causal")),
            Access::new(REGISTER, store.register("registers")),
            Access::new(CONSENSUS, store.consensus("consensus")),
            Access::new(SET, store.set("sets")),
            Access::new(MAP, store.map("maps")),
            Access::new(COUNTER, store.counter("counters")),
        ])
    }
}

#[async_trait]
impl Target for LastWriter {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        Ok(self.put(key.to_owned(), sequence.to_string()).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        number(self.get(key.to_owned()).await?)
    }
}

/// Values with a time to live, which each write renews long before it ends.
struct Sessions(LastWriter);

#[async_trait]
impl Target for Sessions {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        Ok(self.0.put_with_ttl(key.to_owned(), sequence.to_string(), Duration::from_secs(1800)).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        Target::read(&self.0, key).await
    }
}

#[async_trait]
impl Target for Causal {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        let seen = self.get(key.to_owned()).await?;
        self.put(key.to_owned(), sequence.to_string(), &seen.context).await?;
        Ok(())
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        highest(self.get(key.to_owned()).await?.values)
    }
}

#[async_trait]
impl Target for Register {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        Ok(Register::write(self, key.to_owned(), sequence.to_string()).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        number(Register::read(self, key.to_owned()).await?)
    }
}

#[async_trait]
impl Target for Consensus {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        Ok(self.set(key.to_owned(), sequence.to_string()).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        number(self.get(key.to_owned()).await?)
    }
}

/// Each write adds a member, and removes those that it has seen before.
#[async_trait]
impl Target for Set {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        let earlier = self.get(key.to_owned()).await?;
        self.add(key.to_owned(), sequence.to_string()).await?;
        if earlier.len() >= SET_MEMBERS_MAX {
            let removed = self.remove_observed(key.to_owned(), &earlier).await;
            removed.map_err(Failure::after_write)?;
        }
        Ok(())
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        highest(self.get(key.to_owned()).await?.iter())
    }
}

#[async_trait]
impl Target for Map {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        Ok(self.insert(key.to_owned(), "field", sequence.to_string()).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        highest(self.get(key.to_owned()).await?.get_all("field"))
    }
}

#[async_trait]
impl Target for Counter {
    async fn write(&self, key: &str, _: u64) -> Answer<()> {
        Ok(self.increment(key.to_owned(), 1).await?)
    }

    async fn read(&self, key: &str) -> Answer<u64> {
        // A negative count becomes a number that no model allows.
        Ok(self.get(key.to_owned()).await? as u64)
    }
}

const fn overwrites(name: &'static str) -> Workload {
    Workload { name, writes: Writes::Overwrite, is_linearizable: false }
}

const VALUE: Workload = overwrites("store/value");
const SESSION: Workload = overwrites("store/session");
const CAUSAL: Workload = overwrites("store/causal");
const REGISTER: Workload = Workload { is_linearizable: true, ..overwrites("store/register") };
const CONSENSUS: Workload = Workload { is_linearizable: true, ..overwrites("store/consensus") };
const SET: Workload = overwrites("store/set");
const MAP: Workload = overwrites("store/map");
const COUNTER: Workload = Workload { writes: Writes::Increment, ..overwrites("store/counter") };
const SET_MEMBERS_MAX: usize = 4;
