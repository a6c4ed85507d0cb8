//! Forms a cluster of three engines, and then speaks for two of them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_raft::Config;
use quorate_raft::engine::{Envelope, Input, Output};
use quorate_raft::storage::{Entry, Index, Memory, Recovered, Storage};
use quorate_raft::wire::{self, Message, Payload};

use crate::engines;

pub(super) const THIS: NodeId = NodeId::new(1);
pub(super) const PEER: NodeId = NodeId::new(2);
pub(super) const OTHER: NodeId = NodeId::new(3);

pub(super) fn config(node: NodeId) -> Config {
    Config::new(node).members([(THIS, ""), (PEER, ""), (OTHER, "")])
}

/// What the other two nodes know.
pub(super) struct Peers {
    /// The last Raft message that each has sent to [`THIS`].
    heard: BTreeMap<NodeId, Envelope>,
    /// The log of all three nodes after the first election.
    log: Vec<Entry>,
}

impl Peers {
    pub(super) fn entries(&self, indexes: Range<Index>) -> Vec<Entry> {
        self.log.iter().filter(|entry| indexes.contains(&entry.id.index)).cloned().collect()
    }

    pub(super) fn store(&self, peer: NodeId) -> StoreId {
        self.last_message(peer).store
    }

    /// A message under the peer's real header, which names the cluster and the receiver's store.
    pub(super) fn envelope(&self, peer: NodeId, store: StoreId, term: u64, payload: Payload) -> Envelope {
        let last = self.last_message(peer);
        let (head, _) = self.heard[&peer].encode_parts();
        let header = head.strip_suffix(&wire::encode(last).0[..]).expect("the message follows the header");
        let (body, payloads) = wire::encode(&Message { term, store, standing: last.standing, payload });
        let bytes = Bytes::from([header, &body, &payloads.concat()].concat());
        Envelope::decode(bytes).expect("the envelope is valid")
    }

    fn last_message(&self, peer: NodeId) -> &Message {
        self.heard[&peer].message().expect("only Raft messages are kept")
    }
}

/// Elects [`THIS`] in term 1, and returns its stored state once the first entries are committed.
pub(super) fn form_cluster() -> (Recovered, Peers) {
    let start = |node: NodeId| {
        let mut disk = Memory::new(u128::from(node.get()));
        let recovered = disk.recover().expect("a memory recovers");
        let (engine, _) = engines::start(config(node), recovered, BootId::new(node.get()), Time::ZERO);
        (node, (engine, disk))
    };
    let mut nodes = BTreeMap::from([THIS, PEER, OTHER].map(start));
    let mut heard = BTreeMap::new();
    while nodes[&THIS].0.status().commit == 0 {
        let now = nodes[&THIS].0.deadline().expect("an initial member has a timer");
        assert!(now < Time::from_millis(60_000), "the cluster does not form");
        let mut inputs = VecDeque::from([(THIS, Input::Deadline)]);
        while let Some((node, input)) = inputs.pop_front() {
            let (engine, disk) = nodes.get_mut(&node).expect("a node");
            engine.handle(now, input);
            while let Some(output) = engine.poll() {
                match output {
                    Output::Send { to, envelope } => {
                        if to == THIS && envelope.message().is_some() {
                            heard.insert(node, envelope.clone());
                        }
                        inputs.push_back((to, Input::Received { from: node, envelope }));
                    }
                    Output::Persist(write) => {
                        disk.write(&write).and_then(|()| disk.sync()).expect("a memory takes writes");
                        engine.handle(now, Input::Persisted(write.id));
                    }
                    _ => {}
                }
            }
        }
    }
    let (engine, disk) = nodes.get_mut(&THIS).expect("a node");
    assert!(engines::is_in_current_format(engine));
    let recovered = disk.recover().expect("a memory recovers");
    let log = disk.entries(1, recovered.last + 1, usize::MAX).expect("a memory is read");
    (recovered, Peers { heard, log })
}
