//! A Raft replica, which applies commands in log order.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome};
use quorate_raft::{Config, Log, Node, ProposeError, ReadError, RoleKind};
use quorate_transport::Transport;

use super::{Member, NodeError, tell};
use crate::cli::NodeOptions;
use crate::control;
use crate::resp::{Backend, Found, Obstacle, Query, Refused, Report, Token};
use crate::store::{Answer, Batch, COMMAND_BYTES_MAX, Store};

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
    config.bootstrap_requires_all = options.nodes > 1;
    let refuse_after = Duration::from_millis(options.refuse_after);
    (config.proposal_timeout, config.read_timeout) = (refuse_after, refuse_after);
    if options.found {
        config = config.bootstrap(1..=options.nodes);
    }
    Replicated::start(config, directory, transport).await
}

impl Replicated {
    pub(crate) async fn start(
        mut config: Config,
        directory: PathBuf,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, NodeError> {
        config.command_bytes_max = COMMAND_BYTES_MAX;
        let log =
            tokio::task::spawn_blocking(move || Log::open(directory)).await.map_err(io::Error::other)??;
        Ok(Self { node: Node::start(config, log, Store::default(), transport).await? })
    }
}

impl Member for Replicated {
    /// Tells the parent of every change of leader.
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
        NodeError::Stopped(self.node.stopped().await.to_string())
    }

    async fn shutdown(self) {
        self.node.shutdown().await;
    }
}

impl Backend for Replicated {
    async fn write(&self, batch: Batch) -> Vec<Result<Answer, Refused>> {
        let count = batch.0.len();
        let mut tries = 1;
        loop {
            match self.node.propose(batch.clone()).await {
                Ok(answers) => return answers.into_iter().map(Ok).collect(),
                // It was certainly not committed, so it can't be done twice.
                Err(ProposeError::LeaderChanged) if tries < TRIES_MAX => tries += 1,
                Err(error) => {
                    let down = matches!(
                        error,
                        ProposeError::NoLeader | ProposeError::NotRunning | ProposeError::Misconfigured(_)
                    );
                    return refused(count, down, error.outcome(), &error);
                }
            }
        }
    }

    async fn read(&self, queries: Vec<Query>) -> Vec<Result<Found, Refused>> {
        let count = queries.len();
        let find = |store: &Store| queries.into_iter().map(|query| Ok(query.find(store))).collect();
        self.node.read(find).await.unwrap_or_else(|error| {
            refused(count, !matches!(error, ReadError::Overloaded), Outcome::NotDone, &error)
        })
    }

    async fn raft(&self, words: &[Bytes]) -> Token {
        crate::host::admin::answer(&self.node, words).await
    }

    async fn report(&self) -> Report {
        let (keys, bytes) =
            self.node.local(|store| (store.len() as u64, store.bytes())).await.unwrap_or_default();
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
        Report { keys, bytes, section: "Raft", fields }
    }
}

/// What goes through the log together is refused together.
fn refused<T>(count: usize, down: bool, outcome: Outcome, why: &impl ToString) -> Vec<Result<T, Refused>> {
    let obstacle = if down { Obstacle::Down } else { Obstacle::Busy };
    (0..count).map(|_| Err(Refused { outcome, obstacle, text: why.to_string() })).collect()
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
