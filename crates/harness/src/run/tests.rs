use std::sync::Arc;

use quorate_raft::client::Queryable;
use quorate_raft::{ApplyContext, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use super::run;
use crate::Harness;
use crate::plan::{Plan, Size};
use crate::release::{Release, Releases};

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Sum<const VERSION: u32>(u64);

impl<const VERSION: u32> SerdeStateMachine for Sum<VERSION> {
    type Command = u64;
    type Response = u64;

    const APPLICATION_VERSION: u32 = VERSION;

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.0 += amount;
        self.0
    }
}

impl<const VERSION: u32> Queryable for Sum<VERSION> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

fn release<const VERSION: u32>() -> Arc<dyn Release> {
    Arc::new(Harness::new(Sum::<VERSION>::default, |rng| rng.range(0..9)).application)
}

/// A passing run proves little unless its faults have happened.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn each_fault_takes_effect_within_the_default_seeds() {
    let releases = Releases(vec![release::<0>(), release::<1>()]);
    let mut unseen = vec![
        "crashes for",
        "crashes during a disk write",
        "all nodes lose power",
        "a partition cuts",
        "hears no other node",
        "no other node hears",
        "answers to clients are lost",
        "loses a fifth",
        "asked for a snapshot",
        "asked to take the lead",
        "loses its disk",
        "replaces node",
        "is removed",
        "has left",
        "is rolled back",
        "minutes pass",
        "days pass",
        "node 4 leads",
        "node 4 restores the snapshot",
        "applies the migration to version 1",
    ];
    for seed in 0..200 {
        let outcome = run(&Plan::generate(seed, Size { nodes: 3, calls: 30 }, &releases).unwrap(), &releases);
        assert_eq!(outcome.result, Ok(()));
        let journal = outcome.journal.lock();
        unseen.retain(|words| journal.notes.iter().all(|note| !note.text.contains(words)));
        if unseen.is_empty() {
            return;
        }
    }
    panic!("no run had {unseen:?}");
}
