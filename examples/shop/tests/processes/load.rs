//! Customers behind a load balancer that probes `/ready` and never retries.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::deployment::{Deployment, POLL_INTERVAL, client, request, until};

pub(super) struct Load {
    state: Arc<Mutex<State>>,
    customers: JoinSet<()>,
    _probes: JoinSet<()>,
}

#[derive(Default)]
struct State {
    ready: BTreeSet<SocketAddr>,
    /// The paths of the orders that were answered with 200.
    acknowledged: Vec<String>,
    failures: Vec<String>,
    is_finished: bool,
}

impl Load {
    /// `name` makes the IDs of its orders unique.
    pub(super) fn start(shop: &Deployment, name: &str) -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let probes = shop.http_addresses().map(|address| probe(Arc::clone(&state), address));
        let customers = (0..CUSTOMERS).map(|number| order(Arc::clone(&state), format!("{name}-{number}")));
        Self { customers: customers.collect(), _probes: probes.into_iter().collect(), state }
    }

    pub(super) fn acknowledged(&self) -> Vec<String> {
        self.state.lock().unwrap().acknowledged.clone()
    }

    /// Waits for further orders.
    pub(super) async fn progress(&self) {
        let wanted = self.acknowledged().len() + 20;
        until("orders are taken", async || self.acknowledged().len() >= wanted).await;
    }

    /// Checks that no request has failed, and returns the orders.
    pub(super) async fn finish(self) -> Vec<String> {
        self.state.lock().unwrap().is_finished = true;
        self.customers.join_all().await;
        let state = self.state.lock().unwrap();
        assert!(state.failures.is_empty(), "{:#?}", state.failures);
        state.acknowledged.clone()
    }
}

/// Takes a node out of service after two failed probes in a row, as the manual asks: a change of leader can
/// fail one probe on each node.
async fn probe(state: Arc<Mutex<State>>, address: SocketAddr) {
    let client = client();
    let mut has_failed_before = false;
    loop {
        let has_failed = request(&client, address, "GET", "/ready", "").await.is_err();
        if !has_failed {
            state.lock().unwrap().ready.insert(address);
        } else if has_failed_before {
            state.lock().unwrap().ready.remove(&address);
        }
        has_failed_before = has_failed;
        sleep(POLL_INTERVAL).await;
    }
}

/// Places orders at each ready node in turn. It is a failure if no node is ready.
async fn order(state: Arc<Mutex<State>>, customer: String) {
    let client = client();
    while state.lock().unwrap().ready.is_empty() {
        sleep(POLL_INTERVAL).await;
    }
    for number in 0.. {
        let ready = match &*state.lock().unwrap() {
            State { is_finished: true, .. } => return,
            State { ready, .. } => Vec::from_iter(ready.iter().copied()),
        };
        let path = format!("/orders/{customer}-{number}");
        let result = match ready.iter().cycle().nth(number) {
            Some(address) => request(&client, *address, "PUT", &path, "tea").await,
            None => Err(format!("PUT {path}: no node is ready")),
        };
        match result {
            Ok(_) => state.lock().unwrap().acknowledged.push(path),
            Err(failure) => state.lock().unwrap().failures.push(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}

const CUSTOMERS: usize = 4;
