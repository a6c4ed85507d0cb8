//! The quorum store's soak test: kills, pauses, removes and adds nodes, checks the client history and
//! compares replica files.

mod clients;
mod copies;
mod operator;

use std::fmt;
use std::time::Duration;

use quorate_core::Rng;
use quorate_sim::check::{
    Budget, Call, History, Operation, Register, Reply, Value, Verdict, linearizable, minimal,
};
use tokio::time::{Instant, sleep};

use self::clients::{Clients, KINDS, LAST_READER};
pub use self::copies::Copies;
use self::operator::Operator;
use super::TourError;
use crate::console::Console;
use crate::supervisor::{Cluster, ClusterError};

/// The results of a soak test.
#[derive(Clone, Debug)]
pub struct Findings {
    kills: usize,
    halts: usize,
    changes: usize,
    history: History,
    /// Why the history does not pass, if it doesn't.
    objection: Option<String>,
    /// How many keys the files held at the last look.
    compared: usize,
    /// The number of keys whose replicas differed just before healing, and at the last comparison.
    apart: (usize, usize),
    /// The time from healing to the end of that comparison.
    healing: Duration,
}

impl Findings {
    /// Whether the history passed and the replicas converged in time.
    pub fn is_clean(&self) -> bool {
        self.objection.is_none() && self.has_converged()
    }

    fn has_converged(&self) -> bool {
        self.apart.1 == 0 && self.healing <= HEALING_MAX
    }

    fn acknowledged(&self) -> usize {
        self.count(|operation| operation.call != Call::Read && operation.output().is_some())
    }

    fn count(&self, counts: fn(&&Operation) -> bool) -> usize {
        self.history.operations().iter().filter(counts).count()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in [
            ("kills", self.kills),
            ("halts", self.halts),
            ("membership changes", self.changes),
            ("operations checked", self.history.operations().len()),
            ("writes acknowledged", self.acknowledged()),
            ("failed", self.count(|operation| operation.reply == Reply::Failed)),
            ("unknown", self.count(|operation| operation.reply == Reply::Unknown)),
            ("keys compared", self.compared),
            ("keys apart at first", self.apart.0),
            ("keys apart at last", self.apart.1),
        ] {
            writeln!(f, "{name:<20} {value:>12}")?;
        }
        let converged = if self.has_converged() { "converged" } else { "NOT converged in time," };
        writeln!(f, "replicas {converged} {:.1} s after the healing", self.healing.as_secs_f64())?;
        f.write_str(self.objection.as_deref().unwrap_or("history holds: nothing acknowledged was lost"))
    }
}

/// Kills and pauses random nodes under load, heals the cluster and waits for convergence. A read of every key
/// then completes the history. It comes last because reads trigger repair.
///
/// Automatic restarts must be disabled.
///
/// # Errors
///
/// Returns [`TourError`] if the test cannot finish. Lost writes and divergence appear in the findings.
pub async fn soak(
    cluster: &Cluster,
    copies: &Copies,
    lasting: Duration,
    seed: u64,
    run: &str,
    console: &Console,
) -> Result<Findings, TourError> {
    let mut rng = Rng::from_seed(seed);
    let nodes: Vec<u64> = cluster.whole().await?.nodes.into_keys().collect();
    console.line(format_args!("seed={seed} run={run}"));
    let mut clients = Clients::start(cluster, run, &mut rng);
    let (begun, mut kills, mut halts) = (Instant::now(), 0, 0);
    let (mut operator, mut changes) = (Operator::start(cluster, rng.fork(), console.clone()), 0);
    let last = loop {
        sleep(rng.duration(Duration::ZERO..CALM_MAX)).await;
        let second = begun.elapsed();
        let is_last = second >= lasting;
        if is_last {
            changes = clients.make_room_for(operator.finish()).await?;
        }
        let fault = if is_last { Fault::last(&nodes, &mut rng) } else { Fault::draw(&nodes, &mut rng) };
        let Fault { killed, halted, .. } = &fault;
        console.line(format_args!("second={} killed={killed:?} halted={halted:?}", second.as_secs()));
        (kills, halts) = (kills + killed.len(), halts + halted.len());
        fault.strike(cluster).await?;
        if is_last {
            break fault;
        }
        fault.heal(cluster).await?;
    };
    // Stop the load before the last fault ends, so that the replicas must converge without any client's help.
    clients.stop().await;
    let at_first = copies.compare().await?;
    console.line("healing");
    let healed = Instant::now();
    last.heal(cluster).await?;
    let mut at_last = copies.compare().await?;
    while at_last.apart > 0 && healed.elapsed() < HEALING_MAX {
        sleep(LOOK_PAUSE).await;
        at_last = copies.compare().await?;
    }
    let healing = healed.elapsed();
    let history = clients.read_all(&cluster.whole().await?.serving()).await?;
    let objection = objection(&history).or_else(|| gap(&history, at_last.keys));
    Ok(Findings {
        kills,
        halts,
        changes,
        history,
        objection,
        compared: at_last.keys,
        apart: (at_first.apart, at_last.apart),
        healing,
    })
}

/// A set of nodes that are down at the same time.
struct Fault {
    killed: Vec<u64>,
    halted: Vec<u64>,
    lasting: Duration,
}

impl Fault {
    /// Usually one node. Sometimes two, which leaves some keys without a quorum, or all.
    fn draw(nodes: &[u64], rng: &mut Rng) -> Self {
        let count = match rng.index(10) {
            0 => nodes.len(),
            1..4 => 2,
            _ => 1,
        };
        let (killed, halted) = choose(nodes, count, rng).into_iter().partition(|_| rng.chance(600_000));
        Self { killed, halted, lasting: rng.duration(Duration::ZERO..FAULT_MAX) }
    }

    /// One killed and one paused node, for the maximum duration.
    fn last(nodes: &[u64], rng: &mut Rng) -> Self {
        let mut killed = choose(nodes, 2, rng);
        Self { halted: killed.split_off(1), killed, lasting: FAULT_MAX }
    }

    async fn strike(&self, cluster: &Cluster) -> Result<(), ClusterError> {
        for node in &self.halted {
            cluster.halt(*node, true).await?;
        }
        cluster.kill(self.killed.clone()).await?;
        let gone = "the killed nodes are gone";
        cluster.wait(gone, |view| view.serving().iter().all(|(node, _)| !self.killed.contains(node))).await?;
        sleep(self.lasting).await;
        Ok(())
    }

    async fn heal(&self, cluster: &Cluster) -> Result<(), ClusterError> {
        for node in &self.halted {
            cluster.halt(*node, false).await?;
        }
        for node in &self.killed {
            cluster.start_again(*node).await?;
        }
        cluster.whole().await.map(drop)
    }
}

fn choose(nodes: &[u64], count: usize, rng: &mut Rng) -> Vec<u64> {
    let mut left = nodes.to_vec();
    (0..count).map(|_| left.swap_remove(rng.index(left.len()))).collect()
}

/// Why the history is not linearizable. An undecided history does not pass.
fn objection(history: &History) -> Option<String> {
    let model = Register::default();
    match linearizable(&model, history, &Budget::default()) {
        Verdict::Holds(_) => None,
        Verdict::Unknown(open) => Some(format!("history UNDECIDED at key {}", open.key)),
        Verdict::Violated(found) => {
            let lines = minimal(&model, history, &found, MINIMAL_EFFORT).lines(|id| {
                let Operation { process, call, invoked, reply, .. } = &history.operations()[id];
                format!("client {process} at {invoked}: {call}, {reply:?}")
            });
            Some(format!("history VIOLATED at key {}:\n  {}", found.key, lines.join("\n  ")))
        }
    }
}

/// Why a passing run proves too little: a store that refuses everything loses nothing, and empty files are
/// equal.
fn gap(history: &History, compared: usize) -> Option<String> {
    let found = history.operations().iter().filter(|read| matches!(read.output(), Some(Value::Int(_))));
    let (at_last, under_load): (Vec<_>, Vec<_>) = found.partition(|read| read.process == LAST_READER);
    for kind in KINDS {
        if !under_load.iter().any(|read| matches!(&read.key, Value::Text(key) if key.starts_with(kind))) {
            return Some(format!("history TOO THIN: no value of a {kind} key was read under load"));
        }
    }
    (compared < at_last.len()).then(|| format!("files TOO THIN: {} keys have values", at_last.len()))
}

/// How long all nodes are up between two faults.
const CALM_MAX: Duration = Duration::from_secs(2);
/// The maximum length of a fault. Some pauses outlast failure detection.
const FAULT_MAX: Duration = Duration::from_secs(4);
/// The time limit for replicas to converge after healing, including the restart of killed nodes.
const HEALING_MAX: Duration = Duration::from_secs(30);
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// About a second.
const MINIMAL_EFFORT: u64 = 10_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_soak_must_have_read_each_kind_and_compared_every_value() {
        let mut history = History::default();
        for kind in KINDS {
            for process in [LAST_READER, 0] {
                assert!(gap(&history, 3).is_some_and(|gap| gap.contains(kind)));
                let read = history.invoke(process, kind.into(), Call::Read);
                history.returned(read, Value::Int(1));
            }
        }
        assert_eq!(gap(&history, 3), None);
        assert!(gap(&history, 2).is_some());
    }
}
