//! Each kind of damage to each kind of file, on one to three nodes, under load and with crashes during the
//! repair.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_core::Rng;
use quorate_sim::driver::{self, Plan};
use quorate_sim::{Faults, Seeds, Violation};
use quorate_wal::SimulatedDisk;
use quorate_wal::disk::Disk;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::list::{DATABASE, List};
use super::{Cluster, Hosts, SECOND, disk, failure, is_sound, kill, nodes, until};

#[test]
fn a_few_seeds_pass() {
    check(0..6);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn damage_is_never_served_and_a_minority_heals() {
    check(0..200);
}

fn check(seeds: std::ops::Range<u64>) {
    Seeds::from_env(seeds, "cargo test --release -p quorate-raft damage_is_never_served").unwrap().check(
        |run| {
            let faults = Faults::draw_within(&mut run.swarm, &driver::promise());
            let mut rng = Rng::from_seed(run.seed);
            let [is_on_disk, has_parts, has_seed, has_second_group] =
                [2, 2, 4, 5].map(|odds| rng.index(odds) == 0);
            let hosts = Hosts {
                heals: true.into(),
                is_on_disk,
                has_parts,
                has_seed,
                has_second_group,
                ..Hosts::default()
            };
            driver::simulate(run, &Plan::default(), hosts, async |cluster| {
                scenario(&cluster, faults, rng).await
            })
        },
    );
}

async fn scenario(cluster: &Cluster, faults: Faults, mut rng: Rng) -> Result<(), Violation> {
    until(cluster, "formed", is_sound).await;
    let history = History::default();
    for _ in 0..rng.range(5..60) {
        history.call(cluster, &mut rng, 0).await;
    }
    // Damage to a write that is not yet marked looks like a crash during it.
    sleep(SECOND).await;
    let victims = Vec::from_iter((rng.range(0..3)..).take(1 + rng.index(3)).map(|id| id % 3 + 1));
    let (kind, is_stopped) = (rng.index(FILES.len()), rng.index(2) == 0);
    for &id in &victims {
        if is_stopped {
            kill(cluster, id);
        }
        let kind = if rng.index(4) == 0 { rng.index(FILES.len()) } else { kind };
        damage(&disk(cluster, id), kind, &mut rng);
    }
    cluster.heal().await?;

    cluster.unleash(faults);
    for _ in 0..30 {
        let (id, kind) = (victims[rng.index(victims.len())], rng.index(12));
        if kind == 0 {
            // The power fails at one of the next operations.
            disk(cluster, id).stop_after(disk(cluster, id).operations() + rng.range(0..40));
        } else if failure(cluster, id).is_some() {
            cluster.crash(id);
            cluster.start(id).await?;
        }
        spawn_local(history.call(cluster, &mut rng, kind % 4));
        sleep(SECOND / 6).await;
    }
    victims.iter().for_each(|id| disk(cluster, *id).stop_after(u64::MAX));
    cluster.heal().await?;
    sleep(2 * SECOND).await;
    for &id in victims.iter().filter(|id| failure(cluster, **id).is_some()) {
        cluster.crash(id);
    }

    // The second round shows that what is left on the disks opens.
    for _ in 0..2 {
        cluster.heal().await?;
        let failures = |cluster: &Cluster| Vec::from_iter((1..=3).filter_map(|id| failure(cluster, id)));
        until(cluster, "healed or stopped", |cluster| is_sound(cluster) || !failures(cluster).is_empty())
            .await;
        if !is_sound(cluster) {
            // A node gives its reason only once it has stopped.
            sleep(SECOND).await;
        }
        for failure in failures(cluster) {
            assert!(victims.len() > 1 && failure.contains("quorate-admin recover"), "{victims:?}: {failure}");
        }
        if !is_sound(cluster) {
            break;
        }
        for _ in 0..6 {
            history.call(cluster, &mut rng, 2).await;
        }
        (1..=3).for_each(|id| cluster.crash(id));
    }
    Ok(())
}

const FILES: [&str; 8] =
    [".segment", ".segment", "store", "snapshot-", "parts-", DATABASE, "raft-identity", ".durable"];

/// Damages a file of this kind, or of the next kind that the disk has.
fn damage(disk: &SimulatedDisk, kind: usize, rng: &mut Rng) {
    let named = |part: &&str| Vec::from_iter(disk.names().into_iter().filter(|name| name.contains(part)));
    let names = FILES.iter().cycle().skip(kind).map(named).find(|names| !names.is_empty()).unwrap();
    let name = &names[rng.index(names.len())];
    let bytes = disk.contents(name).unwrap();
    let at = rng.index(bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1);
    match rng.index(4) {
        0 => _ = disk.flip_bit(name, 8 * at as u64 + rng.range(0..8)),
        1 => {
            let block = 8 * (at / 512 * 512)..8 * bytes.len().min(at / 512 * 512 + 512);
            let set = block.filter(|bit| bytes[bit / 8] >> (bit % 8) & 1 == 1);
            set.for_each(|bit| _ = disk.flip_bit(name, bit as u64));
        }
        2 => _ = disk.truncate(name, at as u64),
        _ => disk.remove(name).and_then(|()| disk.sync_directory()).unwrap(),
    }
}

/// For each group, the number that any answer has shown at each position.
#[derive(Clone, Default)]
struct History(Rc<RefCell<[BTreeMap<usize, u64>; 2]>>);

impl History {
    /// Kinds 0 and 1 append, 2 is a linearizable read and 3 a local one. No answer may contradict an earlier
    /// one.
    fn call(&self, cluster: &Cluster, rng: &mut Rng, kind: usize) -> impl Future<Output = ()> + use<> {
        let (nodes, value, known) = (nodes(cluster, rng.range(1..4)), rng.next_u64(), self.0.clone());
        async move {
            let group = value as usize % nodes.len().max(1);
            let Some(node) = nodes.get(group) else { return };
            let length = known.borrow()[group].last_key_value().map_or(0, |(position, _)| position + 1);
            let whole = |list: &List| Some((0, list.values().ok()?));
            let answer = match kind {
                2 => node.read(whole).await.ok().flatten(),
                3 => node.local(whole).await.ok().flatten(),
                _ => node.propose(value).await.ok().map(|position| (position, vec![value])),
            };
            let Some((first, values)) = answer else { return };
            assert!(
                kind == 3 || first + values.len() >= length + usize::from(kind < 2),
                "an acknowledged write is lost"
            );
            for (position, value) in (first..).zip(values) {
                assert_eq!(
                    *known.borrow_mut()[group].entry(position).or_insert(value),
                    value,
                    "at {position}"
                );
            }
        }
    }
}
