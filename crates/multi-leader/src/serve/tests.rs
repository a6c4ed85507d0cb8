//! One site, driven pull by pull.

use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::VersionVector;
use quorate_core::{BootId, Core, NodeId, Time};
use quorate_storage::MemoryStorage;

use crate::message::{Changes, Header, Message, Page, Payload, Pull};
use crate::place::Place;
use crate::protocol::{Input, Node, Output, Recovered, Request, RequestId};
use crate::{Config, Conflicts, Scope};

fn pull_at(call: u64, place: Option<Place>) -> Input {
    let header = Header { roster: vec![(2, 2)], ..Header::default() };
    let known = VersionVector::new();
    let pull = Pull { call, place, known, hold: true, policy: 0, wants_ages: false, is_skipping: false };
    Input::Message { from: NodeId::new(2), message: Message::new(Payload::Pull(header, pull)) }
}

fn put(key: &str, value: &str) -> Request {
    Request::Write { key: key.to_owned().into(), value: Some(value.to_owned().into()), seen: None }
}

#[test]
fn a_read_for_a_superseded_pull_does_not_block_the_next_pull() {
    let mut storage = MemoryStorage::random().expect("randomness");
    let recovered = Recovered::read(&storage).expect("readable storage");
    let config = Config::new(1).conflicts(Conflicts::LastWriter).link(2);
    let (idle, mut now) = (config.idle, Time::from_millis(1));
    let mut node = Node::new(config, &recovered, BootId::new(0), now).expect("a valid configuration");
    let mut run = |node: &mut Node| {
        let mut answers = Vec::new();
        while let Some(output) = node.poll() {
            match output {
                Output::Work(work) => {
                    let finished = work.carry_out(&mut storage).expect("memory storage does not fail");
                    node.handle(now, Input::Finished(finished));
                }
                Output::Send { message, .. } => {
                    if let Payload::Changes(_, Changes { call, place, .. })
                    | Payload::Page(_, Page { call, place, .. }) = *message.0
                    {
                        answers.push((call, place.store));
                    }
                }
                _ => {}
            }
        }
        now += Duration::from_millis(1);
        answers
    };
    node.handle(Time::from_millis(1), Input::Wall(Time::from_millis(1_700_000_000_000)));
    node.handle(Time::from_millis(1), Input::Request { id: RequestId(1), request: put("key", "value") });
    run(&mut node);
    node.handle(Time::from_millis(1), pull_at(0, None));
    let (_, store) = run(&mut node)[0];
    let pull = |call, position, cursor| {
        pull_at(call, Some(Place { store, scope: Scope::everything(), position, cursor }))
    };
    // The peer resynchronizes, and the change index is being read for it.
    node.handle(Time::from_millis(2), pull(1, 0, Some(Bytes::from_static(b"a"))));
    let listing = node.poll().expect("a read");
    node.handle(Time::from_millis(2), pull(2, 1, None));
    let Output::Work(work) = listing else { panic!("{listing:?}") };
    let finished = work
        .carry_out(&mut MemoryStorage::random().expect("randomness"))
        .expect("memory storage does not fail");
    node.handle(Time::from_millis(2), Input::Finished(finished));
    run(&mut node);
    node.handle(Time::from_millis(4) + idle, Input::Deadline);
    assert_eq!(run(&mut node), [(2, store)]);
}
