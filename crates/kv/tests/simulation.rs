//! Remote clients under crashes, partitions, frozen nodes, lossy links, lost disks and replaced members.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Duration;

use quorate_core::Rng;
use quorate_kv::Keys;
use quorate_kv::raft::client::Consistency;
use quorate_kv::raft::members::Change;
use quorate_sim::Seeds;
use quorate_transport::faulty::Faults;
use tokio::time::{Instant, sleep};

use crate::cluster::{KvCluster, SECOND};
use crate::workload::Workload;

#[test]
fn a_few_seeds_pass_and_replay() {
    (0..4).for_each(|seed| assert_eq!(simulate(seed), simulate(seed)));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn histories_are_strictly_serializable_and_watches_complete() {
    run_seeds(Seeds::from_env(0..200, "").unwrap().range());
}

fn run_seeds(seeds: Range<u64>) {
    let seeds = Mutex::new(seeds);
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
            let story = simulate(seed);
            assert!(seed % 10 > 0 || story == simulate(seed), "QUORATE_SEED={seed} does not replay");
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
}

/// Returns what happened.
fn simulate(seed: u64) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let mut story = Vec::new();
    let passed = catch_unwind(AssertUnwindSafe(|| runtime.unwrap().block_on(run(seed, &mut story))));
    assert!(passed.is_ok(), "QUORATE_SEED={seed} failed after {story:#?}");
    story
}

async fn run(seed: u64, story: &mut Vec<String>) {
    let (_seeded, start) = (quorate_driver::simulation::enter(!seed), Instant::now());
    let mut rng = Rng::from_seed(seed);
    let mut cluster = KvCluster::with(seed, [300, 3000, 1 << 20][rng.index(3)]).await;
    let mut clients = [100, 101, 102].map(|id| cluster.client(id));
    for client in &mut clients[1..] {
        *client = client.with_batching().await.unwrap();
    }
    let workload = Workload::start(&clients, &mut rng, SECOND / 3);
    // The seed keeps the first three addresses, so the clients must learn of the others.
    let mut ids = [1, 2, 3];
    for new in 4..10 {
        let leader = cluster.leader().filter(|_| rng.index(2) == 0);
        let (id, kind) = (leader.unwrap_or(ids[rng.index(3)]), rng.index(10));
        story.push(format!("fault {kind} at node {id}"));
        match kind {
            0 | 1 => cluster.crash(id),
            2 => cluster.freeze(id),
            3 => ids.iter().for_each(|other| cluster.network.cut(id.into(), (*other).into())),
            4 => cluster.network.cut_one_way(id.into(), rng.range(100..103).into()),
            5 => {
                let mut faults = Faults::default();
                (faults.loss, faults.jitter) = (100_000, rng.duration(Duration::ZERO..SECOND / 5));
                cluster.transports.values().for_each(|transport| transport.set(faults));
            }
            6 => {
                repair(&mut cluster, &ids).await;
                cluster.crash(id);
                cluster.disks.remove(&id);
            }
            7 if ids.iter().filter(|id| **id <= 3).count() > 1 || id > 3 => {
                repair(&mut cluster, &ids).await;
                cluster.start(new).await;
                let change = Change::new().add_voter(new, format!("memory:{new}")).remove(id);
                clients[0].admin().change_members(change).await.unwrap();
                cluster.crash(id);
                ids = ids.map(|other| if other == id { new } else { other });
            }
            _ => repair(&mut cluster, &ids).await,
        }
        let longest = if rng.index(12) == 0 { 25 * SECOND } else { 2 * SECOND };
        sleep(rng.duration(Duration::ZERO..longest)).await;
    }
    repair(&mut cluster, &ids).await;
    let (entries, revision) = workload.check(&clients[0]).await;
    for member in cluster.members.values() {
        member.usage().await.unwrap();
        let mut scan = member.with_consistency(Consistency::Local).scan(Keys::all()).at(revision);
        assert_eq!(scan.all().await.unwrap(), entries);
    }
    story.push(format!("{entries:?} after {:?}", start.elapsed()));
    story.extend(cluster.members.values().map(|member| format!("{:?}", member.node())));
    assert!(cluster.divergence.get().is_none(), "{:?}", cluster.divergence);
}

async fn repair(cluster: &mut KvCluster, ids: &[u64]) {
    cluster.heal();
    for id in ids {
        if !cluster.members.contains_key(id) {
            cluster.start(*id).await;
        }
    }
    cluster.settle().await;
}
