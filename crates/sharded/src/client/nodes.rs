//! The servers that a client asks for the map and the metadata.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use quorate_core::NodeId;
use quorate_partition::router::MapSource;
use quorate_partition::{BoxError, Delta};
use quorate_transport::AddressError;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::protocol::{Changes, Peers, Request};
use crate::types::blocking::lock;

#[derive(Clone)]
pub(super) struct Nodes {
    pub(super) peers: Peers,
    /// The nodes that answer, as the cluster last reported.
    known: Arc<Mutex<VecDeque<NodeId>>>,
}

impl Nodes {
    pub(super) fn new(peers: Peers) -> Self {
        let known = VecDeque::from_iter(peers.seeds.is_none().then(|| peers.transport.local().node));
        Self { peers, known: Arc::new(Mutex::new(known)) }
    }

    /// Tries each known node once, and then a seed. Each attempt goes to the next node, so one that is cut off cannot keep
    /// the map stale.
    pub(super) async fn call_any<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        let count = lock(&self.known).len();
        let mut failure = String::new();
        for _ in 0..count {
            let Some(node) = self.next() else { break };
            match self.peers.call(node, request).await {
                Ok(answer) => return Ok(answer),
                Err(error) => failure = error.to_string(),
            }
        }
        let seeds = self.peers.seeds.as_ref().ok_or(Error::Unavailable(failure))?;
        let choice = seeds.current().await.map_err(|error| match error {
            AddressError::Refused { .. } if count == 0 => Error::Refused(error.to_string()),
            error => Error::Unavailable(error.to_string()),
        })?;
        let answer = self.peers.call(choice.node(), request).await;
        answer.inspect_err(|_| seeds.failed(choice)).map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// Why the nodes refuse this client's credential, if they do.
    pub(super) fn refusal(&self) -> Option<String> {
        self.peers.seeds.as_ref()?.refusal()
    }

    fn next(&self) -> Option<NodeId> {
        let mut known = lock(&self.known);
        let node = known.pop_front()?;
        known.push_back(node);
        Some(node)
    }

    pub(super) fn learn(&self, nodes: &BTreeMap<u64, (String, bool)>) {
        let mut known = lock(&self.known);
        let transport = &self.peers.transport;
        known.retain(|node| {
            *node == transport.local().node || nodes.get(&node.get()).is_some_and(|(_, answers)| *answers)
        });
        for (node, (address, answers)) in nodes.iter().map(|(node, entry)| (NodeId::new(*node), entry)) {
            // A server's transport gets its addresses from the metadata group. A call reports a bad one.
            if self.peers.seeds.is_some() {
                let _ = transport.set_peer_address(node, address);
            }
            if *answers && !known.contains(&node) {
                known.push_back(node);
            }
        }
    }
}

impl MapSource for Nodes {
    async fn fetch(&self, since: u64) -> Result<Delta, BoxError> {
        let Changes { map, nodes } = self.call_any(&Request::Delta(since)).await?;
        // A node that is behind may have old addresses.
        if map.version() >= since {
            self.learn(&nodes);
        }
        Ok(map)
    }
}
