//! Clients that repeat each command until it is acknowledged, and the receipts that they got.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::{NODES, field, patiently};

/// The errors of `propose_once` that a restart may cause.
const TRANSIENT: [&str; 9] = [
    "CatchingUp",
    // The proposal timed out unsent, while its restarted node was still meeting the leader.
    "Overloaded(\"the link to the leader\")",
    "NoLeader",
    "LeaderChanged",
    "LeaderLost",
    "TimedOut",
    "Overtaken",
    "Stopped",
    "NotRunning",
];

#[derive(Default)]
pub(crate) struct Clients {
    /// The client addresses of the running nodes.
    pub(crate) addresses: Mutex<BTreeMap<u64, SocketAddr>>,
    /// The amount and the resulting balance of each acknowledged command, by the number on its receipt.
    receipts: watch::Sender<BTreeMap<i64, (i64, i64)>>,
    is_ending: AtomicBool,
}

impl Clients {
    pub(crate) async fn ask(&self, id: u64, request: &str) -> io::Result<String> {
        let address = self.addresses.lock().unwrap().get(&id).copied().ok_or(io::ErrorKind::NotFound)?;
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        Ok(BufReader::new(stream).lines().next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?)
    }

    /// Repeats a proposal through these nodes in turn, until it has a final answer.
    pub(crate) async fn propose(&self, nodes: &[u64], request: &str) -> String {
        let answered = async {
            for id in nodes.iter().cycle() {
                match self.ask(*id, request).await {
                    Ok(answer) if !TRANSIENT.iter().any(|error| answer.ends_with(error)) => return answer,
                    _ => tokio::task::yield_now().await,
                }
            }
            unreachable!("no node was given")
        };
        patiently(request, answered).await
    }

    pub(crate) fn record(&self, amount: i64, receipt: &str) {
        let (number, balance) = (field(receipt, "number"), field(receipt, "balance"));
        self.receipts.send_modify(|receipts| {
            assert_eq!(receipts.insert(number, (amount, balance)), None, "two commands got {receipt}");
        });
    }

    /// Starts one client for each node. Each keeps its session to the end.
    pub(crate) async fn start_load(self: &Arc<Self>) -> JoinSet<()> {
        let mut load = JoinSet::new();
        let mut nodes = NODES;
        for client in NODES {
            let (clients, session) = (Arc::clone(self), self.propose(&nodes, "open").await);
            load.spawn(async move {
                for sequence in (1..).take_while(|_| !clients.is_ending.load(Ordering::Relaxed)) {
                    let amount = sequence * 10 + client as i64;
                    let (name, sign) = if sequence % 3 == 0 { ("withdraw", -1) } else { ("deposit", 1) };
                    let request = format!("{name} {amount} {session} {sequence}");
                    clients.record(sign * amount, &clients.propose(&nodes, &request).await);
                }
            });
            nodes.rotate_left(1);
        }
        load
    }

    /// Waits until this many more commands are acknowledged.
    pub(crate) async fn progress(&self, commands: usize) {
        let mut receipts = self.receipts.subscribe();
        let goal = receipts.borrow().len() + commands;
        patiently("progress", receipts.wait_for(|receipts| receipts.len() >= goal)).await.unwrap();
    }

    /// Ends the load, and returns the number of commands and the balance. A command that was lost, repeated
    /// or misread would break the sequence of numbers or of balances.
    pub(crate) async fn check(&self, load: JoinSet<()>) -> (i64, i64) {
        self.is_ending.store(true, Ordering::Relaxed);
        load.join_all().await;
        let mut expected = (0, 0);
        for (number, (amount, balance)) in self.receipts.borrow().iter() {
            expected = (expected.0 + 1, expected.1 + amount);
            assert_eq!((*number, *balance), expected);
        }
        expected
    }
}
