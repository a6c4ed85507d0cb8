//! Several nodes change one register at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Rng, Time};
use quorate_quorum::config::AskFirst;
use quorate_quorum::protocol::{Action, Change, Input, Message, Operation, OperationId};
use quorate_storage::Key;

use super::world::{CONSENSUS, World};

/// The one-way delay: between this and 1.5 times as long.
fn way<const MICROS: u64>(_: &Message, rng: &mut Rng) -> Duration {
    Duration::from_micros(rng.range(MICROS..MICROS * 3 / 2 + 1))
}

/// The totals of one node's changes.
#[derive(Clone, Copy, Default, Debug)]
struct Tally {
    done: u32,
    failed: u32,
    longest: Duration,
}

/// Each of `setters` nodes sets the same key again and again, and one more reads it.
fn contend(setters: u64, delay: fn(&Message, &mut Rng) -> Duration, span: Duration) -> BTreeMap<u64, Tally> {
    let mut world = World::found(setters.max(4) + 1, AskFirst::Everyone, delay);
    let key = Key::new(CONSENSUS, "lock");
    let (end, mut last) = (world.now + span, 0);
    let mut running: BTreeMap<u64, (OperationId, Time)> = BTreeMap::new();
    let mut tallies: BTreeMap<u64, Tally> = BTreeMap::new();
    while world.now < end {
        for node in 1..=setters + 1 {
            if let Some((id, began)) = running.get(&node) {
                let Some(is_done) = world.replied.remove(id) else { continue };
                let tally = tallies.entry(node).or_default();
                *(if is_done { &mut tally.done } else { &mut tally.failed }) += 1;
                tally.longest = tally.longest.max(world.now.since(*began));
            }
            last += 1;
            let change =
                if node <= setters { Change::Set(Some(last.to_string().into())) } else { Change::Read };
            let (id, action) = (OperationId(last), Action::Change(change));
            let deadline = world.now + Duration::from_secs(5);
            let operation = Operation { key: key.clone(), action, deadline, session: None };
            running.insert(node, (id, world.now));
            world.input(NodeId::new(node), Input::Operate { id, operation });
        }
        world.step();
    }
    let told: Vec<_> =
        tallies.values().map(|t| format!("{}/{} {}ms", t.done, t.failed, t.longest.as_millis())).collect();
    println!("{setters} nodes in {span:?}: {}", told.join(", "));
    tallies
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn nodes_that_change_one_register_all_get_their_turn() {
    let second = Duration::from_secs(1);
    for setters in [2, 4] {
        let near = contend(setters, way::<50>, second);
        let apart = contend(setters, way::<500>, 2 * second);
        let far = contend(setters, way::<20_000>, 60 * second);
        for tallies in [near, apart, far] {
            let done = |node: &u64| tallies[node].done;
            let (least, most) =
                ((1..=setters).map(|node| done(&node)).min(), (1..=setters).map(|node| done(&node)).max());
            assert!(4 * least.unwrap_or(0) >= most.unwrap_or(0), "{tallies:?}");
            assert!(tallies.values().all(|tally| 20 * tally.failed <= tally.done), "{tallies:?}");
        }
    }
}

/// Each client reads the key and then changes it, through one of `nodes` nodes, at a round trip of about 20
/// ms.
fn contend_as_clients(nodes: u64, clients: u64, change: MakeChange, span: Duration) -> Tally {
    let mut world = World::found(nodes, AskFirst::Everyone, way::<8_000>);
    let end = world.now + span;
    let mut last = 0;
    let mut running: BTreeMap<u64, Call> = BTreeMap::new();
    let mut tally = Tally::default();
    while world.now < end {
        for client in 0..clients {
            let mut is_read = true;
            if let Some(call) = running.get(&client) {
                let Some(is_done) = world.replied.remove(&call.id) else { continue };
                tally.done += u32::from(is_done);
                tally.failed += u32::from(!is_done);
                tally.longest = tally.longest.max(world.now.since(call.began));
                is_read = !call.is_read;
            }
            last += 1;
            let id = OperationId(last);
            let node = NodeId::new(1 + client % nodes);
            let seen = world.values.get(&node).cloned().flatten();
            let action = Action::Change(if is_read {
                Change::Read
            } else {
                change(seen, Some(last.to_string().into()))
            });
            let deadline = world.now + Duration::from_secs(5);
            let operation = Operation { key: Key::new(CONSENSUS, "lock"), action, deadline, session: None };
            running.insert(client, Call { id, began: world.now, is_read });
            world.input(node, Input::Operate { id, operation });
        }
        while world.replied.is_empty() {
            world.step();
        }
    }
    println!("{clients} clients on {nodes} nodes in {span:?}: {tally:?}");
    tally
}

/// From the value that was read and the new value.
type MakeChange = fn(Option<Bytes>, Option<Bytes>) -> Change;

struct Call {
    id: OperationId,
    began: Time,
    is_read: bool,
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn twenty_clients_on_one_key_all_succeed() {
    let compare_and_set: MakeChange = |expected, new| Change::CompareAndSet { expected, new };
    let set: MakeChange = |_, new| Change::Set(new);
    for nodes in [3, 5] {
        for change in [compare_and_set, set] {
            let tally = contend_as_clients(nodes, 20, change, Duration::from_secs(100));
            assert!(tally.failed == 0 && tally.done > 4000, "{tally:?}");
        }
    }
}

/// Changes that do not overlap cause no backoff.
#[test]
fn sequential_proposers_do_not_back_off() {
    let mut world = World::found(3, AskFirst::Everyone, way::<500>);
    for at in 0..100 {
        let (id, key) = (OperationId(at), Key::new(CONSENSUS, "lock"));
        let action = Action::Change(Change::Set(Some(at.to_string().into())));
        let began = world.now;
        let operation = Operation { key, action, deadline: Time::MAX, session: None };
        world.input(NodeId::new(1 + at % 3), Input::Operate { id, operation });
        while !world.replied.contains_key(&id) {
            world.step();
        }
        assert!(world.now.since(began) <= 3 * Duration::from_micros(1500), "at most three round trips");
    }
}
