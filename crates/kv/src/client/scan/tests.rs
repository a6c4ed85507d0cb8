//! A scan of a server that does not know the query for a large page.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_raft::client::Queryable;
use quorate_raft::state_machine::RestoreError;
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, StateMachine};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::types::message::{Command, Query, StoreCommand, StoreQuery, StoreReply};
use crate::{Keys, Kv, Op, Store, Txn};

struct OlderStore(Store);

impl StateMachine for OlderStore {
    type Command = StoreCommand;
    type Response = StoreReply;

    fn apply(&mut self, batch: Vec<StoreCommand>) -> Vec<StoreReply> {
        self.0.apply(batch)
    }

    fn snapshot(&self) -> Bytes {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.0.restore(snapshot)
    }
}

impl Queryable for OlderStore {
    type Query = OlderQuery;
    type Answer = StoreReply;

    fn query(&self, query: OlderQuery) -> StoreReply {
        self.0.query(query.0)
    }
}

struct OlderQuery(StoreQuery);

impl Serialize for OlderQuery {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for OlderQuery {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let query = StoreQuery::deserialize(deserializer)?;
        if matches!(query.0, Query::LargeScan { .. }) {
            REFUSALS.fetch_add(1, Ordering::Relaxed);
            return Err(de::Error::custom("unknown query"));
        }
        Ok(Self(query))
    }
}

static REFUSALS: AtomicUsize = AtomicUsize::new(0);

#[tokio::test(start_paused = true)]
async fn a_scan_keeps_its_small_pages_once_a_server_refuses_a_large_one() {
    let mut store = Store::in_memory();
    for key in 0..5_u8 {
        let put = Txn::new().then(Op::put([key], vec![0; 250 << 10]));
        store.apply(vec![StoreCommand(Command::Txn(put))]);
    }
    let network = MemoryNetwork::new(1.into());
    let config = Config::new(1).members([(1, "memory:1")]);
    let transport = Arc::new(network.join(1.into()));
    let node = Node::start(config, Memory::new(1), OlderStore(store), transport).await.unwrap();
    let _server = node.serve().unwrap();
    let kv = Kv::connect(Arc::new(network.join(100.into())), "memory:1").unwrap();
    // The wait for the election would pass for a slow link.
    kv.usage().await.unwrap();

    let mut scan = kv.scan(Keys::all());
    let mut refusals = Vec::new();
    for key in 0..5_u8 {
        let page = scan.next_page().await.unwrap().unwrap();
        assert_eq!(Vec::from_iter(page.iter().map(|entry| entry.key[0])), [key]);
        refusals.push(REFUSALS.swap(0, Ordering::Relaxed) > 0);
    }
    assert_eq!(scan.next_page().await, Ok(None));
    assert_eq!(refusals, [false, true, false, false, false]);
}
