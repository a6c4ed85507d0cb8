//! The CPU and memory of idle Raft groups. Three nodes run in this process, each with one transport and one
//! log.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cpu_time::ProcessTime;
use quorate_benches::{Sink, measure, median, resident_kib, runtime, selected, setting};
use quorate_raft::config::Draws;
use quorate_raft::links::TransportGroups;
use quorate_raft::{Config, Log, Node};
use quorate_transport::MemoryNetwork;
use tokio::time::sleep;

const SLEEP_AFTER: Duration = Duration::from_secs(1);
const TURN: Duration = Duration::from_secs(2);
/// How many groups hold their first election at once.
const WAVE: usize = 500;

pub(crate) fn run() {
    let count: u64 = setting("GROUPS", 10_000);
    let name = format!("partition/idle/groups={count}");
    if selected(&name) {
        runtime().block_on(idle(&name, count)).expect("the groups run");
    }
}

async fn idle(name: &str, count: u64) -> Result<(), Box<dyn Error>> {
    let (directory, network, mut hosts) = (tempfile::tempdir()?, MemoryNetwork::new(1.into()), Vec::new());
    for id in 1..=3u64 {
        let log = Log::open(directory.path().join(id.to_string()))?;
        hosts.push((id, TransportGroups::new(Arc::new(network.join(id.into())))?, log));
    }
    let (before, mut nodes) = (resident_kib(), Vec::new());
    for wave in (0..count).collect::<Vec<_>>().chunks(WAVE) {
        let first = nodes.len();
        for group in wave {
            for (id, groups, log) in &hosts {
                let mut config = Config::new(*id).members([(1, ""), (2, ""), (3, "")]);
                (config.group, config.sleep_after) = (*group, Some(SLEEP_AFTER));
                let links = Arc::new(groups.links(*group));
                nodes.push(Node::start_with(config, log.group(*group), Sink, links, Draws::random()?).await?);
            }
        }
        for replicas in nodes[first..].chunks(3) {
            while replicas[0].propose("one write").await.is_err() {}
        }
    }
    sleep(5 * SLEEP_AFTER).await;

    let terms = |nodes: &[Node<Sink>]| nodes.iter().map(|node| node.status().term).sum::<u64>();
    let (terms_before, mut percents) = (terms(&nodes), Vec::new());
    for _ in 0..5 {
        let start = ProcessTime::now();
        sleep(TURN).await;
        percents.push(100.0 * start.elapsed().div_duration_f64(TURN));
    }
    assert_eq!(terms(&nodes), terms_before, "an idle group held an election");
    measure(&format!("{name}/cpu"), median(percents), "%_of_a_core");
    measure(&format!("{name}/memory"), (resident_kib() - before) / nodes.len() as f64, "KiB/group/node");
    Ok(())
}
