//! An openraft group with the config of its authors' benchmark, and storage and links that do the least work.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::hint::black_box;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse, WriteOption,
};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    DefaultEntryOf, EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{
    Config, EntryPayload, LogState, RaftLogReader, RaftNetworkFactory, RaftNetworkV2, RaftSnapshotBuilder,
    Snapshot, SnapshotPolicy, StoredMembership, impls,
};

use crate::workload::Workload;
use crate::{Leader, snapshot_entries};

pub(crate) const NAME: &str = "openraft-0.10.2";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types<W>(W);

/// The default types, except for a cheaper responder, which `declare_raft_types!` cannot select.
impl<W: Workload> openraft::RaftTypeConfig for Types<W> {
    type D = W::Command;
    type R = W::Response;
    type NodeId = u64;
    type Node = ();
    type Term = u64;
    type LeaderId = impls::leader_id_adv::LeaderId<u64, u64>;
    type Vote = impls::Vote<Self::LeaderId>;
    type Membership = impls::Membership<u64, ()>;
    type MembershipEdit = impls::ChangeMembers<u64, ()>;
    type Payload = EntryPayload<W::Command, Self::Membership>;
    type Entry = DefaultEntryOf<Self>;
    type Responder<T: openraft::OptionalSend + 'static> = impls::OneshotResponder<Self, T>;
    type Batch<T: openraft::OptionalSend + 'static> = impls::InlineBatch<T>;
    type AsyncRuntime = impls::TokioRuntime;
    type ErrorSource = impls::BoxedErrorSource;
}

type Raft<W> = openraft::Raft<Types<W>, Machine<W>>;
type StateSnapshot<W> = SnapshotOf<Types<W>, u64>;

pub(crate) fn config() -> Config {
    let mut config = Config {
        election_timeout_min: 200,
        election_timeout_max: 2000,
        purge_batch_size: 1024,
        max_payload_entries: 1024,
        ..Config::default()
    };
    if let Some(entries) = snapshot_entries() {
        config.snapshot_policy = SnapshotPolicy::LogsSinceLast(entries);
    }
    config.validate().expect("a valid config")
}

/// Starts three nodes and returns the leader.
pub(crate) async fn start<W: Workload>() -> Raft<W> {
    let (config, network) = (Arc::new(config()), Network::<W>::default());
    for (id, slot) in (0..).zip(&*network.0) {
        let node = Raft::new(id, config.clone(), network.clone(), Log::default(), Machine::default()).await;
        assert!(slot.set(node.expect("the node starts")).is_ok());
    }
    let leader = network.node(0);
    leader.initialize(std::collections::BTreeSet::from([0, 1, 2])).await.expect("the group is new");
    leader.wait(Some(Duration::from_secs(30))).applied_index(Some(1), "start").await.expect("node 0 leads");
    leader
}

impl<W: Workload> Leader for Raft<W> {
    async fn write(&self) {
        self.client_write(W::command()).await.expect("the write commits");
    }

    async fn write_batch(&self, count: usize) {
        let commands = (0..count).map(|_| W::command());
        let results = self.client_write_many(commands, WriteOption::default()).await;
        let mut results = results.expect("the node is running");
        while let Some(result) = results.next().await {
            result.expect("the node is running").expect("the write commits");
        }
    }
}

#[derive(Clone, Default)]
struct Network<W: Workload>(Arc<[OnceLock<Raft<W>>; 3]>);

impl<W: Workload> Network<W> {
    fn node(&self, id: u64) -> Raft<W> {
        self.0[id as usize].get().expect("all nodes have started").clone()
    }
}

impl<W: Workload> RaftNetworkFactory<Types<W>> for Network<W> {
    type Network = Link<W>;

    async fn new_client(&mut self, target: u64, (): &()) -> Link<W> {
        Link(self.node(target))
    }
}

/// Calls the target directly.
struct Link<W: Workload>(Raft<W>);

impl<W: Workload> RaftNetworkV2<Types<W>> for Link<W> {
    type SnapshotData = u64;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types<W>>,
        _: RPCOption,
    ) -> Result<AppendResult<Types<W>>, RPCError<Types<W>>> {
        for entry in &mut request.entries {
            if let EntryPayload::Normal(command) = &mut entry.payload {
                W::transmit(command);
            }
        }
        Ok(self.0.append_entries(request).await.map_err(Unreachable::from_string)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types<W>>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types<W>>, RPCError<Types<W>>> {
        Ok(self.0.vote(request).await.map_err(Unreachable::from_string)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types<W>>,
        snapshot: StateSnapshot<W>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types<W>>, StreamingError<Types<W>>> {
        Ok(self.0.install_full_snapshot(vote, snapshot).await.map_err(Unreachable::from_string)?)
    }
}

#[derive(Clone, Default)]
struct Log<W: Workload>(Arc<Mutex<LogContents<W>>>);

#[derive(Default)]
struct LogContents<W: Workload> {
    vote: Option<VoteOf<Types<W>>>,
    purged: Option<LogIdOf<Types<W>>>,
    /// They stay decoded, as in a cache that never misses.
    entries: VecDeque<EntryOf<Types<W>>>,
}

impl<W: Workload> LogContents<W> {
    /// How many entries precede `index`.
    fn before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        index.saturating_sub(first).min(self.entries.len() as u64) as usize
    }
}

impl<W: Workload> RaftLogReader<Types<W>> for Log<W> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types<W>>>> {
        let log = lock(&self.0);
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index + 1,
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        Ok(log.entries.range(log.before(start)..log.before(end.max(start))).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types<W>>>> {
        Ok(lock(&self.0).vote)
    }
}

impl<W: Workload> RaftLogStorage<Types<W>> for Log<W> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<W>>> {
        let log = lock(&self.0);
        let last_log_id = log.entries.back().map(|entry| entry.log_id).or(log.purged);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types<W>>) -> io::Result<()> {
        lock(&self.0).vote = Some(*vote);
        Ok(())
    }

    async fn append<I: IntoIterator<Item = EntryOf<Types<W>>> + Send>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types<W>>,
    ) -> io::Result<()> {
        let write = |entry: &EntryOf<Types<W>>| {
            if let EntryPayload::Normal(command) = &entry.payload {
                black_box(W::encode(command));
            }
        };
        lock(&self.0).entries.extend(entries.into_iter().inspect(write));
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types<W>>>) -> io::Result<()> {
        let mut log = lock(&self.0);
        let kept = last.map_or(0, |last| log.before(last.index + 1));
        log.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types<W>>) -> io::Result<()> {
        let mut log = lock(&self.0);
        let purged = log.before(last.index + 1);
        log.entries.drain(..purged);
        log.purged = Some(last);
        Ok(())
    }
}

/// Its state is one number, which a snapshot holds without encoding.
#[derive(Clone, Default)]
pub(crate) struct Machine<W: Workload> {
    state: u64,
    applied: SnapshotMetaOf<Types<W>>,
    snapshot: Arc<Mutex<Option<StateSnapshot<W>>>>,
}

impl<W: Workload> RaftSnapshotBuilder<Types<W>> for Machine<W> {
    type SnapshotData = u64;

    async fn build_snapshot(&mut self) -> io::Result<StateSnapshot<W>> {
        let snapshot = Snapshot { meta: self.applied.clone(), snapshot: self.state };
        Ok(lock(&self.snapshot).insert(snapshot).clone())
    }
}

impl<W: Workload> RaftStateMachine<Types<W>> for Machine<W> {
    type SnapshotData = u64;
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types<W>>>, StoredMembershipOf<Types<W>>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<W>>>> + Unpin + Send,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            self.applied.last_log_id = Some(entry.log_id);
            let response = match entry.payload {
                EntryPayload::Normal(command) => W::apply(&mut self.state, command),
                EntryPayload::Membership(membership) => {
                    self.applied.last_membership = StoredMembership::new(Some(entry.log_id), membership);
                    W::Response::default()
                }
                EntryPayload::Blank => W::Response::default(),
            };
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types<W>>, state: u64) -> io::Result<()> {
        (self.applied, self.state) = (meta.clone(), state);
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<StateSnapshot<W>>> {
        Ok(lock(&self.snapshot).clone())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread has panicked")
}
