//! A Raft replica, which applies commands in log order.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_raft::status::RoleKind;
use quorate_raft::{Config, Handle, Log, Node, ProposeError, ReadError};
use quorate_transport::Transport;

use super::{Member, NodeError, tell};
use crate::cli::NodeOptions;
use crate::control;
use crate::resp::{Backend, FULL, Report, Token};
use crate::store::{
    Answer, Batch, COMMAND_BYTES_MAX, Found, Obstacle, Op, Query, Refused, SWEEP_KEYS_MAX, Store, wall_clock,
};

/// Writes go through the log, reads are linearizable, on whichever node they come in.
#[derive(Clone)]
pub(crate) struct Replicated {
    node: Node<Store>,
}

pub(super) async fn start(
    options: &NodeOptions,
    directory: PathBuf,
    transport: Arc<dyn Transport>,
) -> Result<Replicated, NodeError> {
    let mut config = Config::new(options.id);
    let refuse_after = Duration::from_millis(options.refuse_after);
    (config.proposal_timeout, config.read_timeout) = (refuse_after, refuse_after);
    if options.found {
        config = config.members((1..=options.nodes).map(|id| (id, "")));
        if options.nodes == 1 {
            // The node has no peers that could hold an earlier cluster.
            config.bootstrap_wait = Duration::ZERO;
        }
    }
    Replicated::start(config, directory, transport).await
}

impl Replicated {
    pub(crate) async fn start(
        mut config: Config,
        directory: PathBuf,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, NodeError> {
        config.command_bytes_max = COMMAND_BYTES_MAX + STAMP_BYTES_MAX;
        // Clients' reads are linearizable, so none waits for a follower to hear of a commit.
        config.piggyback_commits = true;
        // With this form, a corrupt log stops the node. `Log::open_healing` rebuilds it from the peers.
        let log =
            tokio::task::spawn_blocking(move || Log::open(directory)).await.map_err(io::Error::other)??;
        let replica = Self { node: Node::start(config, log, Store::default(), transport).await? };
        tokio::spawn(replica.clone().sweep());
        Ok(replica)
    }

    /// While this node leads, frees the expired keys that writes have not freed. Ends with the node.
    async fn sweep(self) {
        while self.node.wait(|status| status.role == RoleKind::Leader).await.is_ok() {
            let answers = match self.node.local(|store| store.has_expired_keys(wall_clock())).await {
                Ok(true) => self.propose(vec![Op::Sweep]).await.unwrap_or_default(),
                Err(ReadError::Stopped) => return,
                _ => Vec::new(),
            };
            if answers != [Answer::Integer(SWEEP_KEYS_MAX as i64)] {
                tokio::time::sleep(SWEEP_INTERVAL).await;
            }
        }
    }

    async fn propose(&self, ops: Vec<Op>) -> Result<Vec<Answer>, Refused> {
        let (batch, mut tries) = (Batch(ops), 1);
        loop {
            match self.node.propose(batch.clone()).await {
                // The command was definitely not committed, so a retry cannot apply it twice.
                Err(ProposeError::LeaderChanged) if tries < TRIES_MAX => tries += 1,
                answers => return Ok(answers?),
            }
        }
    }

    /// Runs the queries on one state, linearizably.
    async fn find(&self, queries: Vec<Query>) -> Result<Vec<Found>, Refused> {
        let find_all = |queries: Vec<Query>, store: &Store, clock| {
            queries.into_iter().map(|query| query.find(store, clock)).collect()
        };
        let unless_due = move |store: &Store| {
            let clock = wall_clock();
            let is_due = queries.iter().any(|query| query.needs_fresh_time(store, clock));
            if is_due { Err(queries) } else { Ok(find_all(queries, store, clock)) }
        };
        let queries = match self.node.read(unless_due).await? {
            Ok(found) => return Ok(found),
            Err(queries) => queries,
        };
        // An empty batch advances the store's clock. It changes no value, so its outcome does not matter.
        self.propose(Vec::new()).await.map_err(|refused| Refused { outcome: Outcome::NotDone, ..refused })?;
        Ok(self.node.local(move |store| find_all(queries, store, 0)).await?)
    }
}

impl Member for Replicated {
    /// Reports each leader change to the supervisor.
    async fn follow(self) {
        let mut status = self.node.watch();
        let mut told = None;
        loop {
            let now = *status.borrow_and_update();
            let news = (now.term, now.leader, now.role, now.durable > 0, now.voter);
            if told != Some(news) {
                told = Some(news);
                if now.durable > 0 {
                    tell(&control::Report::Founded);
                }
                tell(&control::Report::Leader { term: now.term, leader: now.leader.map(NodeId::get) });
                if now.voter && now.leader.is_some() {
                    tell(&control::Report::Full);
                }
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    async fn stopped(&self) -> NodeError {
        NodeError::Stopped(Handle::stopped(&self.node).await.to_string())
    }

    async fn shutdown(self) {
        self.node.shutdown().await;
    }
}

impl Backend for Replicated {
    async fn write(&self, Batch(ops): Batch) -> Vec<Result<Answer, Refused>> {
        let count = ops.len();
        each(self.propose(ops).await, count)
    }

    async fn read(&self, queries: Vec<Query>) -> Vec<Result<Found, Refused>> {
        let count = queries.len();
        each(self.find(queries).await, count)
    }

    async fn transact(&self, mut ops: Vec<Op>) -> Result<Vec<Answer>, Refused> {
        let query = |op: &Op| if let Op::Read(query) = op { Some(query.clone()) } else { None };
        if let Some(queries) = ops.iter().map(query).collect() {
            return Ok(self.find(queries).await?.into_iter().map(Answer::Found).collect());
        }
        ops.insert(0, Op::Reserve(ops.iter().map(Op::growth_max).sum()));
        let mut answers = self.propose(ops).await?;
        if answers.remove(0) == Answer::Full { Err(Refused::unsuited(FULL)) } else { Ok(answers) }
    }

    async fn raft(&self, words: &[Bytes]) -> Token {
        crate::host::admin::answer(&self.node, words).await
    }

    async fn report(&self) -> Report {
        let sizes = |store: &Store| (store.len() as u64, store.expiring() as u64, store.bytes());
        let (keys, expiring, bytes) = self.node.local(sizes).await.unwrap_or_default();
        let status = self.node.status();
        let fields = vec![
            ("raft_node", status.node.get().to_string()),
            ("raft_role", role(status.role).to_owned()),
            ("raft_term", status.term.to_string()),
            ("raft_leader", status.leader.map_or(0, NodeId::get).to_string()),
            ("raft_commit", status.commit.to_string()),
            ("raft_applied", status.applied.to_string()),
            ("raft_first", status.first.to_string()),
            ("raft_last", status.last.index.to_string()),
            ("raft_voter", u8::from(status.voter).to_string()),
            ("raft_format", status.format_version.to_string()),
        ];
        Report { keys, expiring, bytes, section: "Raft", fields }
    }
}

/// The operations of one log entry fail together.
fn each<T>(all: Result<Vec<T>, Refused>, count: usize) -> Vec<Result<T, Refused>> {
    match all {
        Ok(all) => all.into_iter().map(Ok).collect(),
        Err(refused) => (0..count).map(|_| Err(refused.clone())).collect(),
    }
}

impl From<ProposeError> for Refused {
    fn from(error: ProposeError) -> Self {
        let obstacle = match error {
            ProposeError::NoLeader | ProposeError::NotRunning | ProposeError::Misconfigured(_) => {
                Obstacle::Down
            }
            _ => Obstacle::Busy,
        };
        Self { outcome: error.outcome(), obstacle, text: error.to_string() }
    }
}

impl From<ReadError> for Refused {
    fn from(error: ReadError) -> Self {
        let obstacle = if error == ReadError::Overloaded { Obstacle::Busy } else { Obstacle::Down };
        Self { outcome: error.outcome(), obstacle, text: error.to_string() }
    }
}

const fn role(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Leader => "leader",
        RoleKind::Follower => "follower",
        RoleKind::Candidate => "candidate",
        RoleKind::PreCandidate => "pre-candidate",
    }
}

/// How often a write is proposed while it is certain that it was not committed.
const TRIES_MAX: u32 = 4;
/// Room for the leader's time stamp on a command.
const STAMP_BYTES_MAX: usize = 64;
/// How often the leader looks for expired keys.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use quorate_transport::MemoryNetwork;

    use super::*;
    use crate::store::{Condition, Deadline, Expiry, Previous};

    async fn single() -> (Replicated, tempfile::TempDir) {
        let (mut config, dir) = (Config::new(1).members([(1, "")]), tempfile::tempdir().unwrap());
        config.bootstrap_wait = Duration::ZERO;
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
        (Replicated::start(config, dir.path().into(), transport).await.unwrap(), dir)
    }

    fn set(key: &'static str, value: Bytes, expiry: Expiry) -> Op {
        Op::Set { key: key.into(), value, condition: Condition::Always, previous: Previous::Keep, expiry }
    }

    #[tokio::test]
    async fn a_new_cluster_takes_expiry_and_the_largest_command_at_once() {
        let (replica, _dir) = single().await;
        let expiry = Expiry::Set(Deadline::After(1));
        let room = COMMAND_BYTES_MAX
            - crate::store::BATCH_HEADER_BYTES
            - set("a", Bytes::new(), expiry).encoded_len();
        assert_eq!(
            replica.write(Batch(vec![set("a", vec![0; room].into(), expiry)])).await,
            [Ok(Answer::Done)]
        );
        let expired = wall_clock() + 2;
        while wall_clock() <= expired {
            tokio::task::yield_now().await;
        }
        // The last stamp is the write's, so the read has to get a new one.
        assert_eq!(replica.find(vec![Query::Length("a".into())]).await, Ok(vec![Found::Integer(0)]));
        replica.shutdown().await;
    }
}
