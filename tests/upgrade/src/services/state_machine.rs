//! Counters in a state machine.

use std::collections::BTreeMap;

use async_trait::async_trait;
use quorate::core::Schema;
use quorate::raft::client::{Client, Queryable};
use quorate::raft::{ApplyContext, Node, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use crate::protocol::Answer;
use crate::workload::{Workload, expect_count};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counters {
    counts: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Increment { key: String },
}

impl SerdeStateMachine for Counters {
    type Command = Command;
    type Response = u64;
    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, Command::Increment { key }: Command, _: &ApplyContext) -> u64 {
        let count = self.counts.entry(key).or_default();
        *count += 1;
        *count
    }
}

impl Queryable for Counters {
    type Query = String;
    type Answer = u64;

    fn query(&self, key: String) -> u64 {
        self.counts.get(&key).copied().unwrap_or(0)
    }
}

#[async_trait]
impl Workload for Node<Counters> {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        expect_count(self.propose(Command::Increment { key }).await?, count)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        Ok(Node::read(self, move |state| state.query(key.clone())).await?)
    }
}

#[async_trait]
impl Workload for Client<Counters> {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        expect_count(self.propose(Command::Increment { key }).await?, count)
    }

    async fn read(&self, key: String) -> Answer<u64> {
        Ok(self.query(key).await?)
    }
}
