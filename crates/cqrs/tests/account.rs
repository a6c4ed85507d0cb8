//! The aggregate and the view that the tests use.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cqrs::{Aggregate, Event, EventStore, MemoryView, Repository, StreamId};
use serde::{Deserialize, Serialize};

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Changed(pub(crate) i64);

impl Event for Changed {}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) balance: i64,
    /// The events applied since the default state or a snapshot.
    #[serde(skip)]
    pub(crate) replayed: u64,
}

impl Aggregate for Account {
    const NAME: &str = "account";
    type Command = Vec<i64>;
    type Event = Changed;
    type Error = &'static str;

    fn decide(&self, amounts: &Vec<i64>) -> Result<Vec<Changed>, &'static str> {
        if self.balance + amounts.iter().sum::<i64>() < 0 {
            return Err("insufficient funds");
        }
        Ok(amounts.iter().copied().map(Changed).collect())
    }

    fn apply(&mut self, Changed(amount): &Changed) {
        self.balance += amount;
        self.replayed += 1;
    }
}

/// An event that `Account` cannot decode.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note(pub(crate) String);

impl Event for Note {}

pub(crate) fn stream(id: &str) -> StreamId {
    StreamId::new(Account::NAME, id).unwrap()
}

/// Returns the commit's position.
pub(crate) async fn deposit(store: &EventStore, id: &str, amount: i64) -> u64 {
    Repository::<Account>::new(store).execute(id, vec![amount]).await.unwrap().position
}

pub(crate) fn balances() -> MemoryView<BTreeMap<String, i64>> {
    MemoryView::<BTreeMap<String, i64>>::new().on::<Account>(|balances, commit, Changed(amount)| {
        *balances.entry(commit.stream().id().to_owned()).or_default() += amount;
    })
}
