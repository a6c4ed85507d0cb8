//! A node applies the value that it has decoded to check a proposal, and that must be the value of its log.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_raft::client::{Client, ClientError, Queryable};
use quorate_raft::engine::EncodedCommand;
use quorate_raft::state_machine::Schema;
use quorate_raft::storage::Memory;
use quorate_raft::{ApplyContext, Config, Node, ProposeError, SerdeStateMachine};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

static DECODED: AtomicUsize = AtomicUsize::new(0);

#[derive(Serialize, Deserialize)]
struct Push {
    #[serde(serialize_with = "taken", deserialize_with = "counted")]
    number: Cell<u64>,
    #[serde(skip)]
    unsent: u64,
}

/// Changes the value, as a serializer that consumes an iterator does.
fn taken<S: Serializer>(number: &Cell<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    number.take().serialize(serializer)
}

fn counted<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cell<u64>, D::Error> {
    Cell::deserialize(deserializer).inspect(|_| _ = DECODED.fetch_add(1, Ordering::Relaxed))
}

#[derive(Default, Serialize, Deserialize)]
struct List {
    numbers: Vec<u64>,
}

impl SerdeStateMachine for List {
    type Command = Push;
    type Response = u64;

    fn apply(&mut self, push: Push, _: &ApplyContext) -> u64 {
        self.numbers.push(push.number.get() + push.unsent);
        push.number.get()
    }
}

impl Queryable for List {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::test(start_paused = true)]
async fn each_node_decodes_a_command_once_and_all_apply_the_same() {
    let (network, mut nodes) = (MemoryNetwork::new(1.into()), Vec::new());
    for id in 1..=3u64 {
        let config = Config::new(id).members([(1, "memory:1"), (2, "memory:2"), (3, "memory:3")]);
        let transport = Arc::new(network.join(id.into()));
        nodes.push(
            Node::start(config, Memory::new(u128::from(id)), List::default(), transport).await.unwrap(),
        );
    }
    for node in &nodes {
        node.wait(|status| status.format_revision > 0).await.unwrap();
    }
    DECODED.store(0, Ordering::Relaxed);
    let push = |number| Push { number: Cell::new(number), unsent: 1000 };
    let propose = async |node: usize, first: u64| {
        // The client's session puts entries without a command between the others.
        let client = Client::local(&nodes[node]);
        let (batch, single) = tokio::join!(
            nodes[node].propose_batch([push(first), push(first + 1)]),
            client.propose(push(first + 2))
        );
        assert_eq!((batch, single), (vec![Ok(first), Ok(first + 1)], Ok(first + 2)));
    };
    tokio::join!(propose(0, 0), propose(1, 3), propose(2, 6));
    let mut lists = Vec::new();
    for node in &nodes {
        lists.push(node.read(|list| list.numbers.clone()).await.unwrap());
    }
    assert!(lists.iter().all(|list| *list == lists[0]), "{lists:?}");
    lists[0].sort_unstable();
    // A server also decodes its client's request.
    assert_eq!((&lists[0], DECODED.load(Ordering::Relaxed)), (&Vec::from_iter(0..9), 3 * 9 + 3));
}

/// An `Add` decodes as a `Put`.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Ambiguous {
    Put { key: u64 },
    Add { key: u64, amount: u64 },
}

#[derive(Serialize, Deserialize)]
struct Sink<const IS_EXACT: bool> {}

impl<const IS_EXACT: bool> SerdeStateMachine for Sink<IS_EXACT> {
    type Command = Ambiguous;
    type Response = ();
    const SCHEMA: Schema = if IS_EXACT { Schema::exact() } else { Schema::lenient() };

    fn apply(&mut self, _: Ambiguous, _: &ApplyContext) {}
}

impl<const IS_EXACT: bool> Queryable for Sink<IS_EXACT> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

async fn alone<const IS_EXACT: bool>() -> Node<Sink<IS_EXACT>> {
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let node =
        Node::start(Config::new(1).members([(1, "memory:1")]), Memory::new(1), Sink {}, transport).await;
    let node = node.expect("it starts");
    node.wait(|status| status.format_revision > 0).await.expect("it runs");
    node
}

#[tokio::test(start_paused = true)]
async fn a_command_that_loses_a_field_in_its_own_encoding_is_refused_or_reported() {
    let (exact, lenient) = (alone::<true>().await, alone::<false>().await);
    let error = exact.propose(Ambiguous::Add { key: 1, amount: 2 }).await.unwrap_err();
    assert!(matches!(error, ProposeError::Encode(_)) && error.to_string().contains("amount"), "{error}");
    let error = Client::local(&exact).propose(Ambiguous::Add { key: 1, amount: 2 }).await.unwrap_err();
    assert!(matches!(error, ClientError::Codec(_)) && error.to_string().contains("amount"), "{error}");
    let command = Ambiguous::Add { key: 1, amount: 2 }.into();
    assert!(EncodedCommand::with_schema::<Sink<true>>(&command, &exact.status(), Schema::exact()).is_err());
    exact.propose(Ambiguous::Put { key: 1 }).await.unwrap();
    lenient.propose(Ambiguous::Add { key: 1, amount: 2 }).await.unwrap();
    assert_eq!(lenient.dropped_fields(), ["amount"]);
    Client::local(&lenient).propose(Ambiguous::Add { key: 1, amount: 2 }).await.unwrap();
}
