//! Nodes that an operator starts and stops.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_resilience::distributed::{DistributedLimiter, Handle, Limiters, PROTOCOL};
use quorate_resilience::rate_limit::Quota;
use quorate_transport::faulty::Faulty;
use quorate_transport::{
    Body, ClusterId, Handler, Incoming, MemoryNetwork, NodeIdentity, Registration, Status, Transport,
};
use tokio::time::sleep;

use super::{ONE_WAY_DELAY, delay};

pub(super) struct Deployment {
    network: MemoryNetwork,
    members: RefCell<BTreeSet<u64>>,
    /// The nodes that get requests.
    serving: RefCell<BTreeMap<u64, DistributedLimiter>>,
    links: RefCell<BTreeMap<u64, Arc<Faulty>>>,
    /// A stopped node does not even refuse a call, as when its address has gone.
    silences: RefCell<BTreeMap<u64, Registration>>,
}

impl Deployment {
    /// Starts the nodes 1 to `size`.
    pub(super) async fn new(size: u64, quota: Quota) -> Self {
        let deployment = Self {
            network: MemoryNetwork::new(ClusterId::new(1)),
            members: RefCell::new((1..=size).collect()),
            serving: RefCell::default(),
            links: RefCell::default(),
            silences: RefCell::default(),
        };
        let limiters = BTreeMap::from_iter((1..=size).map(|node| (node, deployment.launch(node, quota))));
        for limiter in limiters.values() {
            limiter.limiters().ready().await;
        }
        deployment.serving.replace(limiters);
        deployment
    }

    pub(super) fn serving(&self) -> Vec<u64> {
        self.serving.borrow().keys().copied().collect()
    }

    pub(super) fn limiter(&self, node: u64) -> DistributedLimiter {
        self.serving.borrow()[&node].clone()
    }

    /// Starts a node and waits until it is ready. The others hear of a new member later.
    pub(super) async fn start(&self, node: u64, quota: Quota) {
        self.members.borrow_mut().insert(node);
        let limiter = self.launch(node, quota);
        limiter.limiters().ready().await;
        self.serving.borrow_mut().insert(node, limiter);
        self.announce_members().await;
    }

    /// Lets a node finish its requests, and stops it. It stays a member.
    pub(super) async fn stop(&self, node: u64) {
        let limiter = self.serving.borrow_mut().remove(&node).unwrap();
        sleep(Duration::from_millis(100)).await;
        limiter.limiters().shutdown().await;
        let silence = self.links.borrow()[&node].register(PROTOCOL, Arc::new(Silence)).unwrap();
        self.silences.borrow_mut().insert(node, silence);
    }

    pub(super) async fn restart(&self, node: u64, quota: Quota) {
        self.stop(node).await;
        sleep(Duration::from_millis(700)).await;
        self.start(node, quota).await;
    }

    /// Takes a node off the members. If it still runs, it is not told and gets no more requests.
    pub(super) async fn remove(&self, node: u64) -> Option<DistributedLimiter> {
        self.members.borrow_mut().remove(&node);
        let limiter = self.serving.borrow_mut().remove(&node);
        self.announce_members().await;
        limiter
    }

    fn launch(&self, node: u64, quota: Quota) -> DistributedLimiter {
        self.silences.borrow_mut().remove(&node);
        self.network.crash(node.into());
        let link = Arc::new(Faulty::new(Arc::new(self.network.join(node.into())), node));
        link.set(delay(ONE_WAY_DELAY));
        self.links.borrow_mut().insert(node, Arc::clone(&link));
        Limiters::start(link, self.members.borrow().clone()).unwrap().limiter("api", quota).unwrap()
    }

    /// The nodes get the list one after the other.
    async fn announce_members(&self) {
        for node in self.serving() {
            sleep(ANNOUNCEMENT_GAP).await;
            self.limiter(node).limiters().set_members(self.members.borrow().clone()).unwrap();
        }
    }
}

struct Silence;

#[async_trait::async_trait]
impl Handler for Silence {
    async fn on_call(&self, _from: NodeIdentity, _call: Incoming) -> Result<Body, Status> {
        std::future::pending().await
    }
}

pub(super) const ANNOUNCEMENT_GAP: Duration = Duration::from_millis(10);
