//! A channel that routes by address or by node ID, and whose sends can be slow or limited in size.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_transport::backend::BootId;
use quorate_transport::channel::{ChannelTransport, Config, Publisher, Receiver, Sender};
use quorate_transport::conformance::{Cluster, Members};
use quorate_transport::{Access, ClusterId, NodeId, Transport};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::support::broken::locked;

/// Clones share the topics, and have settings of their own.
#[derive(Clone)]
pub(super) struct Bus {
    topics: Arc<Mutex<Topics>>,
    /// How long a send waits for its acknowledgement.
    pub(super) delay: Duration,
    pub(super) frame_bytes_max: usize,
    /// The level that receivers give to the frames of this clone's nodes.
    pub(super) access: Access,
}

#[derive(Default)]
struct Topics {
    inboxes: BTreeMap<String, mpsc::UnboundedSender<Delivery>>,
    filter: Option<Box<dyn FnMut(Bytes) -> Option<Bytes> + Send>>,
    outage: Option<Outage>,
    boots: u64,
}

/// Whether the send of a frame fails.
type Outage = Box<dyn FnMut(&Bytes) -> bool + Send>;

struct Delivery {
    frame: Bytes,
    access: Access,
}

pub(super) struct Subscription {
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    access: Access,
}

impl Default for Bus {
    fn default() -> Self {
        Self {
            topics: Arc::default(),
            delay: Duration::ZERO,
            frame_bytes_max: usize::MAX,
            access: Access::Member,
        }
    }
}

impl Bus {
    /// Starts a node that routes by ID.
    pub(super) fn start(&self, node: NodeId, adjust: impl FnOnce(&mut Config)) -> ChannelTransport {
        let subscription = self.subscribe(&node.to_string());
        ChannelTransport::start(self.config(node, adjust), self.clone(), subscription).expect("it starts")
    }

    pub(super) fn start_at(
        &self,
        address: &str,
        node: NodeId,
        adjust: impl FnOnce(&mut Config),
    ) -> ChannelTransport {
        let config = self.config(node, adjust);
        ChannelTransport::start_at(address, config, self.clone(), self.subscribe(address)).expect("it starts")
    }

    /// A fixture of nodes that route by address.
    pub(super) fn members(self, count: usize) -> impl Cluster {
        self.members_with(count, |_| {})
    }

    pub(super) fn members_with(
        self,
        count: usize,
        adjust: impl Fn(&mut Config) + Send + Sync + 'static,
    ) -> impl Cluster {
        Members::start(count, move |index| {
            let node = self.start_at(&format!("host-{index}"), NodeId::new(index as u64), &adjust);
            for peer in 0..count {
                node.set_peer_address(NodeId::new(peer as u64), &format!("host-{peer}")).expect("an address");
            }
            Arc::new(node)
        })
    }

    pub(super) fn subscribe(&self, address: &str) -> Subscription {
        let (inbox, deliveries) = mpsc::unbounded_channel();
        locked(&self.topics).inboxes.insert(address.to_owned(), inbox);
        Subscription { deliveries, access: Access::Member }
    }

    /// Lets `filter` change or drop each frame.
    pub(super) fn filter(&self, filter: impl FnMut(Bytes) -> Option<Bytes> + Send + 'static) {
        locked(&self.topics).filter = Some(Box::new(filter));
    }

    /// Fails the send of each frame for which `fails` is true.
    pub(super) fn fail_if(&self, fails: impl FnMut(&Bytes) -> bool + Send + 'static) {
        locked(&self.topics).outage = Some(Box::new(fails));
    }

    fn config(&self, node: NodeId, adjust: impl FnOnce(&mut Config)) -> Config {
        let mut topics = locked(&self.topics);
        topics.boots += 1;
        let mut config = Config::new(ClusterId::new(1), node);
        config.boot = Some(BootId::new(topics.boots));
        adjust(&mut config);
        config
    }
}

#[async_trait]
impl Publisher for Bus {
    async fn publish(&self, address: &str, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        if frame.len() > self.frame_bytes_max {
            return Err(format!("payload exceeds {} bytes", self.frame_bytes_max).into());
        }
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        let mut topics = locked(&self.topics);
        if topics.outage.as_mut().is_some_and(|fails| fails(&frame)) {
            return Err("the broker is down".into());
        }
        let frame = match &mut topics.filter {
            Some(filter) => filter(frame),
            None => Some(frame),
        };
        if let (Some(frame), Some(inbox)) = (frame, topics.inboxes.get(address)) {
            // Like a broker, it drops the frames of a node that has stopped.
            let _ = inbox.send(Delivery { frame, access: self.access });
        }
        Ok(())
    }
}

#[async_trait]
impl Sender for Bus {
    async fn send(&self, to: NodeId, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.publish(&to.to_string(), frame).await
    }
}

#[async_trait]
impl Receiver for Subscription {
    async fn receive(&mut self) -> Option<Bytes> {
        let delivery = self.deliveries.recv().await?;
        self.access = delivery.access;
        Some(delivery.frame)
    }

    fn access(&self) -> Access {
        self.access
    }
}

/// Whether a bare frame is the first fragment of its connection.
pub(super) fn is_greeting(frame: &[u8]) -> bool {
    frame[..2] == [1, 2] && frame[OFFSET] == [0; 8]
}

/// Rewrites a bare frame as if there were no greetings: one becomes a pong, and the counters leave it out.
pub(super) fn without_greeting(frame: Bytes) -> Bytes {
    let mut bytes = frame.to_vec();
    if is_greeting(&frame) {
        bytes.truncate(78);
        bytes[1] = 1;
    }
    for counter in [OFFSET, ACK] {
        let cost = u64::from_le_bytes(frame[counter.clone()].try_into().expect("eight bytes"));
        bytes[counter].copy_from_slice(&cost.saturating_sub(GREETING_COST).to_le_bytes());
    }
    bytes.into()
}

const OFFSET: std::ops::Range<usize> = 58..66;
const ACK: std::ops::Range<usize> = 66..74;
const GREETING_COST: u64 = 109;
