//! What the kit reports about incomplete transports, in each revision.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_transport::backend::BODY_MAX_LEAST;
use quorate_transport::conformance::{self, CaseOutcome, Cluster, Members, Revision, Workload};
use quorate_transport::error::{AddressError, RegisterError};
use quorate_transport::memory::{MemoryConfig, MemoryTransport};
use quorate_transport::{
    CallError, ClusterId, Handler, MemoryNetwork, Message, NodeId, NodeIdentity, ProtocolId, Registration,
    SendError, Transport,
};

/// Implements the four required methods, and `wrapped` only if `has_wrapped` is set.
struct Wrapper {
    inner: Box<dyn Transport>,
    has_wrapped: bool,
}

impl Wrapper {
    fn bare(inner: MemoryTransport) -> Self {
        Self { inner: Box::new(inner), has_wrapped: false }
    }

    fn forwarding(inner: impl Transport) -> Self {
        Self { inner: Box::new(inner), has_wrapped: true }
    }
}

#[async_trait]
impl Transport for Wrapper {
    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.inner.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.inner.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.inner.register(protocol, handler)
    }

    fn wrapped(&self) -> Option<&dyn Transport> {
        self.has_wrapped.then_some(&*self.inner)
    }
}

/// Nodes with only the required methods, on a network with this limit.
async fn bare(count: usize, body_max: usize) -> impl Cluster {
    let mut config = MemoryConfig::default();
    config.body_max = body_max;
    let network = MemoryNetwork::with_config(ClusterId::new(1), config);
    Members::start(count, move |index| Arc::new(Wrapper::bare(network.join(NodeId::new(index as u64)))))
}

#[tokio::test(start_paused = true)]
async fn the_required_methods_pass_revision_1_and_the_calls_of_earlier_releases() {
    let report = conformance::run(|count| bare(count, BODY_MAX_LEAST)).await;
    report.assert_kept();
    assert_eq!(report.to_string().lines().count(), report.outcomes().len());
    let untested = report.carries(Workload::Cluster).unwrap_err();
    assert_eq!((untested.clause, untested.breach), (21, None));
    let some = conformance::run_some("address", |count| bare(count, BODY_MAX_LEAST)).await;
    assert!(some.outcomes().iter().all(|outcome| outcome.clause <= 20), "{some}");
}

#[tokio::test(start_paused = true)]
async fn a_loop_over_the_clauses_runs_only_revision_1() {
    for clause in (1..).take_while(|clause| conformance::clause(*clause).is_some()) {
        let report = conformance::run_clause(clause, |count| bare(count, BODY_MAX_LEAST)).await;
        assert!(report.broken_clauses().is_empty(), "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn revision_2_says_that_the_required_methods_cannot_carry_a_cluster() {
    let report = conformance::run_revision(Revision::V2, |count| bare(count, BODY_MAX_LEAST)).await;
    assert_eq!(report.broken_clauses(), [21, 22].into());
    assert_eq!(report.carries(Workload::Raft), Ok(()));
    let expected = "carries Raft\ncarries quorum\nCANNOT carry Cluster: clause 21 is broken: the transport lacks \
                    `advertised_address` and `dial`; a wrapper gets all such methods by implementing `wrapped`\n";
    assert!(report.to_string().ends_with(expected), "{report}");
}

#[tokio::test(start_paused = true)]
async fn a_wrapper_without_wrapped_gets_short_lines_that_name_it() {
    let report = conformance::run_clause(8, |count| bare(count, 4 << 20)).await;
    assert!(report.to_string().lines().all(|line| line.len() < 300), "{report}");
    let names_it = |outcome: &CaseOutcome| outcome.breach.as_ref().unwrap().contains("`wrapped`");
    assert_eq!(report.breaches().count(), 3, "{report}");
    assert!(report.breaches().all(names_it), "{report}");
}

#[tokio::test]
async fn can_dial_follows_dial_through_wrappers() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let join = |node| network.join(NodeId::new(node));
    assert!(join(1).can_dial());
    assert!(Wrapper::forwarding(Wrapper::forwarding(join(2))).can_dial());
    assert!(!Wrapper::bare(join(3)).can_dial());
    let outer = Wrapper::forwarding(Wrapper::bare(join(4)));
    assert!(!outer.can_dial());
    let error = outer.dial("memory:1").await.unwrap_err();
    assert!(matches!(error, AddressError::Unsupported) && error.to_string().contains("`Transport::dial`"));
    #[cfg(feature = "faulty")]
    assert!(!quorate_transport::faulty::Faulty::new(Arc::new(outer), 1).can_dial());
}

/// Has a `dial` without `async fn`, which checks the address at once and returns a zero-sized future.
struct PointToPoint(MemoryTransport);

struct OnlyPeer;

impl Future for OnlyPeer {
    type Output = Result<NodeId, AddressError>;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(Ok(NodeId::new(2)))
    }
}

#[async_trait]
impl Transport for PointToPoint {
    fn local(&self) -> &NodeIdentity {
        self.0.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.0.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.0.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.0.register(protocol, handler)
    }

    fn advertised_address(&self) -> Option<String> {
        self.0.advertised_address()
    }

    fn dial<'life0, 'life1, 'async_trait>(
        &'life0 self,
        address: &'life1 str,
    ) -> Pin<Box<dyn Future<Output = Result<NodeId, AddressError>> + Send + 'async_trait>>
    where
        'life0: 'async_trait,
        'life1: 'async_trait,
        Self: 'async_trait,
    {
        assert!(address.starts_with("memory:"), "{address:?} is no address");
        Box::pin(OnlyPeer)
    }
}

#[tokio::test]
async fn a_dial_that_is_written_by_hand_is_not_taken_for_the_default() {
    let transport = PointToPoint(MemoryNetwork::new(ClusterId::new(1)).join(NodeId::new(1)));
    assert!(transport.can_dial());
    let outer = Wrapper::forwarding(transport);
    assert!(outer.can_dial());
    assert_eq!(outer.dial("memory:2").await.unwrap(), NodeId::new(2));
}

/// The clock is real, so a kit that gave the busy threads a time slice for each of thousands of yields would
/// time out.
#[test]
fn clause_5_is_kept_on_a_busy_machine() {
    let is_done = AtomicBool::new(false);
    let cores = std::thread::available_parallelism().unwrap().get();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let report = std::thread::scope(|scope| {
        for _ in 0..3 * cores {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let kit =
            scope.spawn(|| runtime.block_on(conformance::run_clause(5, |count| bare(count, BODY_MAX_LEAST))));
        let report = kit.join();
        is_done.store(true, Ordering::Relaxed);
        report.unwrap()
    });
    report.assert_kept();
}
