//! A cluster of node processes on this machine.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::cli::{DEFAULT_CLUSTER, connect};
use crate::{BoxError, Client};

/// Node processes on loopback, with their data in a temporary directory. Dropping it kills them.
pub struct Processes {
    program: PathBuf,
    options: Vec<String>,
    running: BTreeMap<u64, (Child, String)>,
    directory: TempDir,
}

impl Processes {
    /// Prepares to run `program node`, with these options for each node.
    pub fn new(program: impl Into<PathBuf>, options: &[&str]) -> Result<Self, BoxError> {
        Ok(Self {
            program: program.into(),
            options: options.iter().map(|&option| option.to_owned()).collect(),
            running: BTreeMap::new(),
            directory: tempfile::tempdir()?,
        })
    }

    /// Starts or restarts a node on a free port, and returns its address. It joins through a running node, or
    /// bootstraps the cluster if there is none.
    pub async fn start(&mut self, node: u64) -> Result<String, BoxError> {
        let mut command = Command::new(&self.program);
        command.args(["node", "--id", &node.to_string(), "--listen", "127.0.0.1:0", "--exit-with-stdin"]);
        command.arg("--data").arg(self.data(node)).args(&self.options);
        match self.running.values().next() {
            Some((_, address)) => command.args(["--join", address]),
            None => command.arg("--bootstrap"),
        };
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut output = BufReader::new(child.stdout.take().ok_or("the node has no output pipe")?).lines();
        let line = timeout(START_TIMEOUT, output.next_line()).await.unwrap_or(Ok(None))?;
        let address = line.as_deref().and_then(|line| line.strip_prefix("listening on "));
        let address = address.ok_or_else(|| format!("node {node} did not start"))?.to_owned();
        self.running.insert(node, (child, address.clone()));
        Ok(address)
    }

    /// Connects to the cluster, and waits until it has formed.
    pub async fn client(&self) -> Result<Client, BoxError> {
        let (_, address) = self.running.values().next().ok_or("no node is running")?;
        let client = connect(DEFAULT_CLUSTER, address).await?;
        client
            .wait(START_TIMEOUT, |status| status.ranges.first().is_some_and(|it| it.leader.is_some()))
            .await?;
        Ok(client)
    }

    /// Kills a node without warning (SIGKILL), and waits until it has exited.
    pub async fn kill(&mut self, node: u64) -> Result<(), BoxError> {
        let (mut child, _) =
            self.running.remove(&node).ok_or_else(|| format!("node {node} is not running"))?;
        Ok(child.kill().await?)
    }

    /// A node's data directory.
    pub fn data(&self, node: u64) -> PathBuf {
        self.directory.path().join(format!("node-{node}"))
    }
}

const START_TIMEOUT: Duration = Duration::from_secs(30);
