//! Ten processes join from one seed over TCP. One is killed, is dropped, and returns at a new address.
//!
//! Run it with `cargo run -p quorate-membership --example ten_processes`.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use quorate_membership::{Config, Membership, NodeId};
use quorate_net::{ClusterId, Endpoint};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, timeout};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// One member. It prints each snapshot, and leaves when its standard input closes.
async fn member(id: NodeId, seed: Option<String>) -> Result<()> {
    let endpoint =
        Arc::new(Endpoint::builder(ClusterId::from_name("example")?, id).bind("127.0.0.1:0").await?);
    println!("listening {}", endpoint.local_addr());

    let config = Config::default().with_seeds(seed).with_probe_interval(Duration::from_millis(200));
    let membership = Membership::start(endpoint.clone(), config)?;
    membership.joined(PATIENCE).await?;

    let (mut stdin, mut input) = (tokio::io::stdin(), Vec::new());
    let snapshots = membership.watch().take_until(stdin.read_to_end(&mut input));
    let print = snapshots.for_each(async |members| {
        let view: BTreeMap<_, _> =
            members.iter().map(|member| (member.id().get(), member.address())).collect();
        println!("members {view:?}");
    });
    print.await;
    membership.leave().await?;
    endpoint.shutdown().await;
    Ok(())
}

/// Starts this program ten times with `arguments`, and follows what the processes print.
async fn supervise(arguments: &[&str]) -> Result<()> {
    let mut cluster = BTreeMap::from([(1, Process::start(arguments, 1, None).await?)]);
    let seed = cluster[&1].address.clone();
    for id in 2..=10 {
        cluster.insert(id, Process::start(arguments, id, Some(&seed)).await?);
    }
    agree(&mut cluster, &format!("ten processes joined through {seed}")).await?;

    let mut killed = cluster.remove(&7).ok_or("node 7 is missing")?;
    killed.child.kill().await?;
    agree(&mut cluster, &format!("node 7 at {} was killed and dropped", killed.address)).await?;

    // The system may hand out the same port again.
    let mut returned = Process::start(arguments, 7, Some(&seed)).await?;
    while returned.address == killed.address {
        returned.child.kill().await?;
        returned = Process::start(arguments, 7, Some(&seed)).await?;
    }
    let step = format!("node 7 returned at {}", returned.address);
    cluster.insert(7, returned);
    agree(&mut cluster, &step).await?;

    let mut leaving = cluster.remove(&1).ok_or("node 1 is missing")?;
    // Waiting closes the standard input.
    if !timeout(PATIENCE, leaving.child.wait()).await??.success() {
        return Err("the seed did not leave cleanly".into());
    }
    agree(&mut cluster, "the seed left").await
}

/// Waits until each process lists exactly the running ones, at their current addresses.
async fn agree(cluster: &mut BTreeMap<u64, Process>, step: &str) -> Result<()> {
    let expected: BTreeMap<_, _> = cluster.iter().map(|(id, process)| (id, &process.address)).collect();
    let (expected, start) = (format!("{expected:?}"), Instant::now());
    for (id, process) in cluster {
        let wait = async {
            while read(&mut process.output, "members ").await? != expected {}
            Result::Ok(())
        };
        timeout(PATIENCE, wait).await.map_err(|_| format!("node {id} did not see that {step}"))??;
    }
    println!("{step}: all agree after {:.1?}", start.elapsed());
    Ok(())
}

struct Process {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    address: String,
}

impl Process {
    async fn start(arguments: &[&str], id: u64, seed: Option<&str>) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(arguments).env("MEMBER_ID", id.to_string()).envs(seed.map(|seed| ("MEMBER_SEED", seed)));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut output = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        let address = timeout(PATIENCE, read(&mut output, "listening ")).await??;
        Ok(Self { child, output, address })
    }
}

/// Returns what follows the next occurrence of `label`.
async fn read(output: &mut Lines<BufReader<ChildStdout>>, label: &str) -> Result<String> {
    loop {
        if let Some((_, rest)) = output.next_line().await?.ok_or("a process exited")?.split_once(label) {
            return Ok(rest.to_owned());
        }
    }
}

/// Acts as a member or as the supervisor. The tests call it with the arguments that lead back to them.
pub(crate) async fn run(arguments: &[&str]) -> Result<()> {
    match std::env::var("MEMBER_ID") {
        Ok(id) => member(NodeId::new(id.parse()?), std::env::var("MEMBER_SEED").ok()).await,
        Err(_) => supervise(arguments).await,
    }
}

#[cfg_attr(test, allow(dead_code))]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    run(&[]).await
}

const PATIENCE: Duration = Duration::from_secs(60);
