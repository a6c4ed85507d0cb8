//! The ready members, and calls to a key's owner.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use quorate::cluster::{Cluster, Error, Handle, TestCluster};
use quorate::core::{NodeId, Outcome};
use quorate::ring::Ring;
use quorate::transport::error::RpcError;
use quorate::transport::{
    Body, CallError, Handler, Incoming, Message, NodeIdentity, ProtocolId, Rpc, Status, StatusCode, Transport,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::fixture::{Counter, Deployment, soon};

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Request {
    Identify,
    RefuseOn(u64),
    Refuse,
    Fail,
    Panic,
    Hang,
    Respond { bytes: usize },
}

#[derive(Default)]
struct App {
    is_down: AtomicBool,
    calls: AtomicUsize,
}

async fn start_app(node: &Cluster) -> Result<Arc<App>, Error> {
    let app = Arc::<App>::default();
    let checked = Arc::clone(&app);
    node.add_check("port", SECOND / 10, move || {
        std::future::ready(if checked.is_down.load(Relaxed) { Err("closed") } else { Ok(()) })
    })?;
    let own = node.node_id().get();
    let counted = Arc::clone(&app);
    node.serve(ASK, move |_, request| {
        counted.calls.fetch_add(1, Relaxed);
        handle(own, request)
    })?;
    node.state_machine("counter", Counter::<true>::default()).await?;
    Ok(app)
}

async fn handle(own: u64, request: Request) -> Result<String, Status> {
    sleep(SECOND / 50).await;
    match request {
        Request::RefuseOn(node) if node != own => Ok(own.to_string()),
        Request::Identify => Ok(own.to_string()),
        Request::RefuseOn(_) | Request::Refuse => Err(Status::new(StatusCode::Rejected, "refused")),
        Request::Fail => Err(Status::new(StatusCode::Failed, "failed")),
        Request::Panic => panic!("a bug in the handler"),
        Request::Hang => std::future::pending().await,
        Request::Respond { bytes } => Ok("x".repeat(bytes)),
    }
}

async fn three() -> TestCluster<Arc<App>> {
    let nodes = TestCluster::start(3, start_app).await.unwrap();
    nodes.set_round_trip(SECOND / 100);
    nodes
}

async fn owner(node: &Cluster, key: &str, request: Request) -> Result<NodeId, RpcError> {
    Ok(NodeId::new(node.call_owner(ASK, key, &request).await?.parse().unwrap()))
}

async fn until_listed(node: &Cluster, ids: &[NodeId]) -> Duration {
    let began = Instant::now();
    let mut changes = node.ready_members();
    soon(async { while changes.next().await.unwrap() != ids {} }).await;
    began.elapsed()
}

async fn assert_routes_over(node: &Cluster, ids: &[NodeId]) {
    let ring = Ring::new(ids.iter().copied()).unwrap();
    for key in (0..12).map(|key| key.to_string()) {
        assert_eq!(owner(node, &key, Request::Identify).await.ok(), ring.owner(key.as_bytes()), "key {key}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_node_routes_a_key_to_its_owner_among_the_ready_members() {
    let mut nodes = three().await;
    for number in 0..3 {
        assert_routes_over(nodes.node(number), &IDS).await;
    }

    nodes.app(1).is_down.store(true, Relaxed);
    for number in 0..3 {
        assert!(until_listed(nodes.node(number), &[IDS[0], IDS[2]]).await < SECOND / 2);
        assert_routes_over(nodes.node(number), &[IDS[0], IDS[2]]).await;
    }
    nodes.app(1).is_down.store(false, Relaxed);
    assert!(until_listed(nodes.node(0), &IDS).await < SECOND / 2);

    nodes.isolate(2);
    assert!(until_listed(nodes.node(0), &IDS[..2]).await < 3 * SECOND);
    nodes.heal();
    nodes.add_node().await.unwrap();
    until_listed(nodes.node(0), &[1, 2, 3, 4].map(NodeId::new)).await;

    let mut changes = nodes.node(0).ready_members();
    nodes.stop(0).await;
    soon(async { while changes.next().await.is_some() {} }).await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_fails_no_routed_call() {
    let mut nodes = three().await;
    for number in 0..3 {
        let callers = [1, 2].map(|offset| nodes.node((number + offset) % 3).clone());
        let is_restarted = AtomicBool::new(false);
        let call = async |key: usize| {
            while !is_restarted.load(Relaxed) {
                owner(&callers[key % 2], &key.to_string(), Request::Identify).await.unwrap();
            }
        };
        let restart = async {
            sleep(SECOND / 4).await;
            nodes.stop_when_safe(number).await.unwrap();
            sleep(SECOND / 4).await;
            nodes.restart(number).await.unwrap();
            nodes.ready().await.unwrap();
            until_listed(&callers[0], &IDS).await;
            is_restarted.store(true, Relaxed);
        };
        tokio::join!(join_all((0..16).map(call)), restart);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_request_that_was_not_done_goes_to_the_next_member() {
    let nodes = three().await;
    let calls = || (0..3).map(|number| nodes.app(number).calls.swap(0, Relaxed)).sum::<usize>();
    let order = Ring::new(IDS).unwrap().owners(b"key", 3);
    assert_eq!(owner(nodes.node(0), "key", Request::RefuseOn(order[0].get())).await, Ok(order[1]));
    assert_eq!(calls(), 2);
    for (request, outcome, count) in [
        (Request::Refuse, Outcome::NotDone, 3),
        (Request::Fail, Outcome::Unknown, 1),
        (Request::Hang, Outcome::Unknown, 1),
    ] {
        assert_eq!(owner(nodes.node(0), "key", request).await.unwrap_err().outcome(), outcome);
        assert_eq!(calls(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_ready_member_a_call_waits_within_its_timeout() {
    let nodes = TestCluster::start(1, start_app).await.unwrap();
    let node = nodes.node(0);
    nodes.app(0).is_down.store(true, Relaxed);
    sleep(SECOND).await;
    let began = Instant::now();
    let error = owner(node, "key", Request::Identify).await.unwrap_err();
    assert_eq!(error, RpcError::Call(CallError::DeadlineExceeded { sent: false }));
    assert_eq!(began.elapsed().as_secs(), 2);

    nodes.app(0).is_down.store(false, Relaxed);
    assert_eq!(owner(node, "key", Request::Identify).await, Ok(IDS[0]));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_without_a_ready_member_calls_itself() {
    let mut nodes = three().await;
    nodes.crash(1).await;
    nodes.app(2).is_down.store(true, Relaxed);
    let node = nodes.node(0);
    until_listed(node, &IDS[..1]).await;
    // The stop waits, because node 2 needs this node's vote.
    let finish = async {
        until_listed(node, &[]).await;
        assert_eq!(owner(node, "key", Request::Identify).await, Ok(IDS[0]));
    };
    let (stopped, ()) = tokio::join!(node.stop(), finish);
    stopped.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_call_to_the_node_itself_has_the_errors_of_a_call_to_a_peer() {
    let nodes = three().await;
    let node = nodes.node(0);
    let bytes = node.transport().unwrap().body_max() + 1;
    for (rpc, request) in [
        (ASK, Request::Refuse),
        (ASK, Request::Fail),
        (ASK, Request::Panic),
        (ASK, Request::Hang),
        (ASK, Request::Respond { bytes }),
        (ASK.within(Duration::ZERO), Request::Identify),
        (Rpc::named(ProtocolId::new(ProtocolId::USER.get() + 1)), Request::Identify),
    ] {
        let own = node.call(rpc, IDS[0], &request).await.map(drop).unwrap_err();
        assert_eq!(own, node.call(rpc, IDS[1], &request).await.map(drop).unwrap_err());
    }
}

#[tokio::test(start_paused = true)]
async fn calls_to_the_node_itself_have_the_limit_of_the_calls_to_a_peer() {
    let deployment = Deployment::new();
    let node = deployment.start(deployment.config(0)).await;
    start_app(&node).await.unwrap();
    let peer = deployment.network.join(9.into());
    let count = 1_100;
    let own = join_all((0..count).map(|_| node.call(ASK, node.node_id(), &Request::Identify))).await;
    let peers = join_all((0..count).map(|_| ASK.call(&peer, node.node_id(), &Request::Identify))).await;
    let answered = |results: &[Result<String, RpcError>]| results.iter().flatten().count();
    assert!(answered(&own) < count);
    assert_eq!(answered(&own), answered(&peers));
}

/// Refuses the question, as the previous release does, and counts it.
struct Refusing(Arc<AtomicUsize>);

#[async_trait::async_trait]
impl Handler for Refusing {
    async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
        self.0.fetch_add(1, Relaxed);
        Err(Status::new(StatusCode::Unsupported, "no handler"))
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_of_the_previous_release_gets_no_routed_call_and_no_question_before_the_first() {
    let deployment = Deployment::new();
    let questions = Arc::<AtomicUsize>::default();
    let join = async |_, id| {
        let transport = deployment.network.join_at(id, "host-2");
        transport.register(IS_READY, Arc::new(Refusing(Arc::clone(&questions)))).unwrap().forever();
        Ok::<Arc<dyn Transport>, Infallible>(Arc::new(transport))
    };
    let nodes = [
        deployment.start(deployment.config(0)).await,
        deployment.start(deployment.config(1)).await,
        Cluster::start_with(deployment.config(2), join).await.unwrap(),
    ];
    for node in &nodes {
        start_app(node).await.unwrap();
    }
    for node in &nodes {
        soon(node.ready()).await.unwrap();
    }
    sleep(3 * SECOND).await;
    assert_eq!(questions.load(Relaxed), 0);

    assert_routes_over(&nodes[0], &[nodes[0].node_id(), nodes[1].node_id()]).await;
    assert!(questions.load(Relaxed) > 0 && nodes[2].health().is_ok());
    nodes[0].call(ASK, nodes[2].node_id(), &Request::Identify).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_question_whether_a_node_is_ready_is_frozen() {
    let nodes = three().await;
    let transport = nodes.node(0).transport().unwrap();
    for (request, seconds) in [(&[0][..], 0), (&[1, 0], 0), (&[1, 1], 1)] {
        let began = Instant::now();
        let answer = transport.call(IDS[1], Message::new(IS_READY, request.to_vec())).await.unwrap();
        assert_eq!((&answer[..], began.elapsed().as_secs()), (&[1][..], seconds));
    }
    let error = transport.call(IDS[1], Message::new(IS_READY, vec![7])).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::NotDone);
}

const SECOND: Duration = Duration::from_secs(1);
const ASK: Rpc<Request, String> = Rpc::named(ProtocolId::USER).within(Duration::from_secs(2));
const IS_READY: ProtocolId = ProtocolId::new(0x0065);
const IDS: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];
