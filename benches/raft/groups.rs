//! Busy groups that share logs: three nodes in one process, each with one log on disk and one in-memory
//! endpoint.
//!
//! 256 clients each have one 256-byte write in flight. In the `fixed` rows each keeps to one group, and in
//! the `random` rows each write picks one. Clients that took the groups in turn would bunch up, and leave
//! most groups idle.
//!
//! Nodes and clients share a runtime with two worker threads. Each turn starts new nodes. `MILLIS_PER_TURN`
//! defaults to 10,000, and `PIGGYBACK=true` sets `piggyback_commits`.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cpu_time::ProcessTime;
use quorate_benches::{Sink, alternate, measure, median, runtime, selected, setting};
use quorate_core::Rng;
use quorate_raft::config::Draws;
use quorate_raft::links::TransportGroups;
use quorate_raft::{Config, Log, Node};
use quorate_transport::MemoryNetwork;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(crate) fn run() {
    for (groups, is_random) in [(10, false), (100, false), (100, true), (1000, true)] {
        let name = format!("raft/groups/groups={groups}/{}", if is_random { "random" } else { "fixed" });
        if !selected(&name) {
            continue;
        }
        let turn = |groups| runtime().block_on(turn(groups, is_random)).expect("the groups run");
        let [one, many] = alternate(5, [&mut || turn(1), &mut || turn(groups)]);
        let rate = |turns: &[Turn]| median(turns.iter().map(|turn| turn.per_second));
        for (name, turns) in [(&format!("{name}/one_group"), &one), (&name, &many)] {
            measure(name, rate(turns), "writes/s");
            measure(&format!("{name}/cpu"), median(turns.iter().map(|turn| turn.cpu_micros)), "us_cpu/op");
        }
        measure(&format!("{name}/relative"), rate(&many) / rate(&one), "of_one_group");
    }
}

struct Turn {
    per_second: f64,
    cpu_micros: f64,
}

async fn turn(count: u64, is_random: bool) -> Result<Turn, Box<dyn Error>> {
    let (directory, network, mut hosts) = (tempfile::tempdir()?, MemoryNetwork::new(1.into()), Vec::new());
    for id in 1..=3u64 {
        let log = Log::open(directory.path().join(id.to_string()))?;
        hosts.push((id, TransportGroups::new(Arc::new(network.join(id.into())))?, log));
    }
    let mut nodes = Vec::new();
    for group in 0..count {
        for (id, groups, log) in &hosts {
            let mut config = Config::new(*id).members([(1, ""), (2, ""), (3, "")]);
            (config.group, config.sleep_after) = (group, Some(Duration::from_secs(2)));
            config.piggyback_commits = setting("PIGGYBACK", false);
            let links = Arc::new(groups.links(group));
            nodes.push(Node::start_with(config, log.group(group), Sink, links, Draws::random()?).await?);
        }
    }
    let mut leaders = Vec::new();
    for replicas in nodes.chunks(3) {
        replicas[0].propose(COMMAND).await?;
        let leader = replicas[0].status().leader;
        leaders.push(
            replicas.iter().find(|node| Some(node.status().node) == leader).ok_or("no leader")?.clone(),
        );
    }
    let leaders = Arc::<[Node<Sink>]>::from(leaders);
    load(&leaders, is_random, Duration::from_secs(1)).await;
    let (start, cpu) = (Instant::now(), ProcessTime::now());
    let writes =
        load(&leaders, is_random, Duration::from_millis(setting("MILLIS_PER_TURN", 10_000))).await as f64;
    let (elapsed, cpu) = (start.elapsed(), cpu.elapsed());
    futures::future::join_all(nodes.iter().map(Node::shutdown)).await;
    Ok(Turn { per_second: writes / elapsed.as_secs_f64(), cpu_micros: cpu.as_secs_f64() * 1e6 / writes })
}

/// Returns the number of writes.
async fn load(leaders: &Arc<[Node<Sink>]>, is_random: bool, time: Duration) -> usize {
    let end = Instant::now() + time;
    let client = |number: usize| {
        let leaders = Arc::clone(leaders);
        async move {
            let (mut writes, mut rng) = (0, Rng::from_seed(number as u64));
            while Instant::now() < end {
                let leader =
                    &leaders[if is_random { rng.next_u64() as usize } else { number } % leaders.len()];
                leader.propose(COMMAND).await.expect("the write commits");
                writes += 1;
            }
            writes
        }
    };
    JoinSet::from_iter((0..CLIENTS).map(client)).join_all().await.into_iter().sum()
}

const CLIENTS: usize = 256;
const COMMAND: &[u8] = &[7; 256];
