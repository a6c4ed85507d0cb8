//! Leases with fencing tokens. Its responses depend on the time and the index of each command.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use quorate_harness::raft::client::Queryable;
use quorate_harness::raft::state_machine::{Bytes, ResponseCodec, RestoreError, Typed};
use quorate_harness::raft::{ApplyContext, StateMachine};
use quorate_harness::{Harness, Rng};
use quorate_transport::codec::{Codec, SelfDescribing};
use serde::{Deserialize, Serialize};

pub(crate) const SYSTEM_CLOCK: u8 = 1;
pub(crate) const SNAPSHOT_OMITS_A_FIELD: u8 = 2;
pub(crate) const RESTORE_MERGES: u8 = 3;
pub(crate) const REVERSED_BATCH: u8 = 4;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Locks<const BUG: u8> {
    held: BTreeMap<u8, Lease>,
    last_token: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Lease {
    owner: u8,
    token: u64,
    expires_ms: u128,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Acquire { lock: u8, owner: u8 },
    Release { lock: u8, owner: u8 },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Owner(u8);

impl<const BUG: u8> Locks<BUG> {
    #[allow(clippy::disallowed_methods, reason = "an injected bug")]
    fn apply_one(&mut self, command: Command, context: &ApplyContext) -> Option<u64> {
        let now = if BUG == SYSTEM_CLOCK { SystemTime::now() } else { context.time() };
        let millis = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
        self.held.retain(|_, lease| lease.expires_ms > millis(now));
        match command {
            Command::Acquire { lock, owner } if !self.held.contains_key(&lock) => {
                self.last_token = context.index();
                let expires_ms = millis(now + Duration::from_secs(1));
                self.held.insert(lock, Lease { owner, token: self.last_token, expires_ms });
                Some(self.last_token)
            }
            Command::Release { lock, owner } if self.held.get(&lock)?.owner == owner => {
                self.held.remove(&lock).map(|lease| lease.token)
            }
            _ => None,
        }
    }
}

impl<const BUG: u8> StateMachine for Locks<BUG> {
    type Command = Typed<Command>;
    type Response = Option<u64>;

    fn apply(&mut self, batch: Vec<Self::Command>) -> Vec<Option<u64>> {
        let contexts = vec![ApplyContext::default(); batch.len()];
        self.apply_with(batch, &contexts)
    }

    fn apply_with(&mut self, batch: Vec<Self::Command>, contexts: &[ApplyContext]) -> Vec<Option<u64>> {
        let commands = batch.into_iter().zip(contexts);
        let mut responses =
            Vec::from_iter(commands.map(|(command, context)| self.apply_one(command.0, context)));
        if BUG == REVERSED_BATCH {
            responses.reverse();
        }
        responses
    }

    fn snapshot(&self) -> Bytes {
        let last_token = (BUG != SNAPSHOT_OMITS_A_FIELD).then_some(self.last_token);
        SelfDescribing::new().encode(&(&self.held, last_token)).unwrap()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        let (held, last_token): (BTreeMap<_, _>, Option<u64>) =
            SelfDescribing::new().decode(&snapshot).map_err(|error| RestoreError(error.to_string()))?;
        if BUG != RESTORE_MERGES {
            self.held.clear();
        }
        self.held.extend(held);
        self.last_token = last_token.unwrap_or_default();
        Ok(())
    }

    fn uses_time(&self) -> bool {
        true
    }

    fn response_codec(&self) -> Option<ResponseCodec<Option<u64>>> {
        Some(ResponseCodec::serde())
    }
}

impl<const BUG: u8> Queryable for Locks<BUG> {
    type Query = Owner;
    type Answer = Option<u8>;

    fn query(&self, Owner(lock): Owner) -> Option<u8> {
        self.held.get(&lock).map(|lease| lease.owner)
    }
}

pub(crate) fn harness<const BUG: u8>() -> Harness<Locks<BUG>> {
    let command = |rng: &mut Rng| {
        let (lock, owner) = (rng.index(2) as u8, rng.index(2) as u8);
        if rng.chance(600_000) { Command::Acquire { lock, owner } } else { Command::Release { lock, owner } }
    };
    Harness::new(Locks::default, command)
        .queries(|rng| Owner(rng.index(2) as u8))
        .invariant("no token is ahead of the last", |locks| {
            locks.held.values().all(|it| it.token <= locks.last_token)
        })
}
