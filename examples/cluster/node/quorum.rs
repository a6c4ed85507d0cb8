//! A leaderless replica. Any node coordinates any command at the configured consistency level.

mod operations;
mod reach;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_quorum::config::AntiEntropy;
use quorate_quorum::config::Start;
use quorate_quorum::hints::HintsOnDisk;
use quorate_quorum::storage::Redb;
use quorate_quorum::view::Member as Replica;
use quorate_quorum::{Config, Handle, Keyspace, KeyspaceId, Level, Store, View};
use quorate_transport::Transport;

use self::operations::{CAUSAL, Keyspaces, LATEST, STRONG, together};
use self::reach::Reach;
use super::{Member, NodeError, tell};
use crate::cli::{LevelName, NodeOptions};
use crate::control;
use crate::resp::{Backend, Report, Token};
use crate::store::{Answer, Batch, Found, Op, Query, Refused, integer};

/// Routes each command to the keyspace that its key's prefix selects.
#[derive(Clone)]
pub(super) struct Leaderless {
    store: Store,
    keyspaces: Keyspaces,
}

pub(super) async fn start(
    options: &NodeOptions,
    directory: PathBuf,
    transport: Arc<dyn Transport>,
) -> Result<Leaderless, NodeError> {
    let members = (1..=options.nodes).map(|node| Replica::new(NodeId::new(node)));
    let mut config = configure(NodeId::new(options.id), View::new(options.replicas, members));
    // `--found` decides which nodes bootstrap. A program without such a flag uses `Builder::seed`.
    config.start = if options.found { Start::Found } else { Start::Join };
    // A small cluster can afford frequent anti-entropy, so a restarted node catches up quickly.
    config.anti_entropy = Some(AntiEntropy { every: Duration::from_secs(1), ..AntiEntropy::default() });
    // Suspected nodes are not waited for. A request that needs one is refused immediately, and nothing is
    // sent.
    let others = (1..=options.nodes).filter(|node| *node != options.id).map(NodeId::new);
    let reach = Reach::watch(transport.clone(), others)?;
    let (storage, hints) = open(directory).await?;
    let store = Store::builder(transport, storage, config).liveness(reach).hints(hints).start().await?;
    let level = match options.level {
        LevelName::One => Level::ONE,
        LevelName::Quorum => Level::QUORUM,
        LevelName::All => Level::ALL,
    };
    let keyspaces = Keyspaces::of(&store, level, Duration::from_millis(options.refuse_after))?;
    Ok(Leaderless { store, keyspaces })
}

fn configure(node: NodeId, view: View) -> Config {
    Config::new(node, view)
        .keyspace(LATEST, Keyspace::LAST_WRITER)
        .keyspace(CAUSAL, Keyspace::CAUSAL)
        .keyspace(STRONG, Keyspace::CONSENSUS)
}

/// Opens the durable records and hints.
async fn open(directory: PathBuf) -> Result<(Redb, HintsOnDisk), NodeError> {
    let open = move || {
        std::fs::create_dir_all(&directory)?;
        Ok((Redb::open(directory.join(RECORDS_FILE))?, HintsOnDisk::open(directory.join("hints"))?))
    };
    tokio::task::spawn_blocking(open).await.map_err(io::Error::other)?
}

impl Member for Leaderless {
    async fn follow(self) {
        // A removed node has nothing to catch up on.
        let removed = async {
            let mut statuses = self.store.watch();
            while let Some(status) = statuses.next().await {
                if !self.store.view().is_member(status.node) {
                    return Ok(status);
                }
            }
            Err(self.store.ended().await)
        };
        if tokio::select! { filled = self.store.filled() => filled, removed = removed => removed }.is_ok() {
            tell(&control::Report::Founded);
            tell(&control::Report::Full);
        }
    }

    async fn stopped(&self) -> NodeError {
        NodeError::Stopped(Handle::stopped(&self.store).await.to_string())
    }

    async fn shutdown(self) {
        self.store.shutdown().await;
    }
}

impl Backend for Leaderless {
    const NO_TRANSACTIONS: Option<&str> = Some(NO_TRANSACTIONS);

    /// Operations on different keys run concurrently. Operations on the same key run in order.
    async fn write(&self, Batch(ops): Batch) -> Vec<Result<Answer, Refused>> {
        let (mut answers, mut wave, mut named) = (Vec::with_capacity(ops.len()), Vec::new(), BTreeSet::new());
        for op in ops {
            let keys = keys_of(&op);
            if keys.iter().any(|key| named.contains(key)) {
                answers.extend(together(std::mem::take(&mut wave)).await);
                named.clear();
            }
            named.extend(keys);
            let keyspaces = self.keyspaces.clone();
            wave.push(async move { keyspaces.execute(op).await });
        }
        answers.extend(together(wave).await);
        answers
    }

    async fn read(&self, queries: Vec<Query>) -> Vec<Result<Found, Refused>> {
        let find = |query| {
            let keyspaces = self.keyspaces.clone();
            async move { keyspaces.find(query).await }
        };
        together(queries.into_iter().map(find).collect()).await
    }

    async fn transact(&self, _: Vec<Op>) -> Result<Vec<Answer>, Refused> {
        Err(Refused::unsuited(NO_TRANSACTIONS))
    }

    async fn quorum(&self, words: &[Bytes]) -> Token {
        let node = words.get(2).and_then(|word| u64::try_from(integer(word)?).ok());
        let result = match (words[1].to_ascii_lowercase().as_slice(), node, words.len()) {
            (b"add", Some(node), 3) => self.store.add_node(node).await,
            (b"remove", Some(node), 3) => self.store.remove_node(node).await,
            (b"repair", _, 2) => self.store.repair().await,
            _ => return Token::Error("ERR use QUORUM ADD id, QUORUM REMOVE id or QUORUM REPAIR".into()),
        };
        result.map_or_else(|error| Token::Error(format!("ERR {error}").into()), |_| Token::Simple("OK"))
    }

    async fn report(&self) -> Report {
        let status = self.store.status();
        let fields = vec![
            ("quorum_node", status.node.get().to_string()),
            ("quorum_full", u8::from(status.is_full).to_string()),
            ("quorum_view", status.epoch.view.to_string()),
            ("quorum_operations", status.operations.to_string()),
            ("quorum_requests", status.requests.to_string()),
        ];
        Report { section: "Quorum", fields, ..Report::default() }
    }
}

fn keys_of(op: &Op) -> Vec<Bytes> {
    match op {
        Op::Set { key, .. } | Op::Add { key, .. } | Op::Append { key, .. } => vec![key.clone()],
        Op::SetMany(pairs) => pairs.iter().map(|(key, _)| key.clone()).collect(),
        Op::Delete(keys) => keys.clone(),
        _ => Vec::new(),
    }
}

const NO_TRANSACTIONS: &str =
    "transactions require --store raft; with redis-py, use pipeline(transaction=False)";
/// Where in its directory a node keeps its records, and in which keyspaces.
/// The file of the quorum store's records, in a node's directory.
pub const RECORDS_FILE: &str = "records.redb";
/// The quorum store's keyspaces, one for each consistency mode.
pub const KEYSPACES: [KeyspaceId; 3] = [LATEST, CAUSAL, STRONG];

#[cfg(test)]
mod tests {
    use quorate_core::ClusterId;
    use quorate_quorum::MemoryStorage;
    use quorate_quorum::keyspace::Context;
    use quorate_transport::MemoryNetwork;

    use super::*;
    use crate::store::Obstacle;

    #[tokio::test]
    async fn a_key_with_siblings_does_not_fail_the_other_keys() {
        let node = NodeId::new(1);
        let mut config = configure(node, View::new(1, [Replica::new(node)]));
        config.start = Start::Found;
        let transport = Arc::new(MemoryNetwork::new(ClusterId::new(1)).join(node));
        let store = Store::start(transport, MemoryStorage::random().unwrap(), config).await.unwrap();
        let keyspaces = Keyspaces::of(&store, Level::QUORUM, Duration::from_secs(5)).unwrap();
        keyspaces.latest.put("plain", "1").await.unwrap();
        for value in ["a book", "a pen"] {
            // Neither writer has seen the other's.
            keyspaces.causal.put("causal:cart", value, &Context::default()).await.unwrap();
        }
        let keys = ["plain", "causal:cart", "absent"].map(Bytes::from).to_vec();
        let Ok(Found::Each(found)) = keyspaces.find(Query::Values(keys)).await else {
            panic!("there are values")
        };
        assert_eq!((&found[0], &found[2]), (&Ok(Some(Bytes::from("1"))), &Ok(None)));
        assert!(matches!(&found[1], Err(refused) if refused.obstacle == Obstacle::Conflict), "{found:?}");
    }
}
