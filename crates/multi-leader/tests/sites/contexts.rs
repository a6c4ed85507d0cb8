//! A record's context returns to a bounded size, whatever has put the origins of many starts into it.

use std::time::Duration;

use quorate_core::{NodeId, StoreId};
use quorate_multi_leader::protocol::Request;
use quorate_multi_leader::{Conflicts, Context, Error, Event, Scope};
use quorate_sim::Violation;
use quorate_storage::{SimulatedStorage, Storage};

use super::disks::{Bench, LONG, RECORDS, entries, set};
use super::host::{ask, restart, run_for, site};
use super::{Sites, Topology, converge, cut, delete, isolate, put, seeds, sites};
use crate::world::book;

const RESTARTS: u64 = 120;
const BYTES_MAX: usize = 400;
const PAUSE: Duration = Duration::from_secs(10);

fn largest(disk: &SimulatedStorage) -> usize {
    entries(disk, RECORDS).iter().map(|(_, record)| record.len()).max().unwrap_or(0)
}

/// Overwrites the keys at site 1 after each of many restarts.
fn restart_and_write(world: &mut Sites, keys: &[&str]) -> Result<(), Violation> {
    (0..RESTARTS).try_for_each(|_| {
        restart(world, 1)?;
        keys.iter().for_each(|key| _ = ask(world, 1, put(key, "2")));
        run_for(world, Duration::from_millis(300))
    })
}

/// Checks that all records are small, and that the sites have stopped sending them to each other.
fn assert_bounded(world: &mut Sites, count: u64) -> Result<(), Violation> {
    let changes =
        |world: &Sites| (1..=count).map(|at| site(world, at).core.status().changes).collect::<Vec<_>>();
    run_for(world, PAUSE)?;
    let before = changes(world);
    run_for(world, PAUSE)?;
    assert_eq!(changes(world), before);
    let bytes: Vec<_> = (1..=count).map(|at| largest(&site(world, at).storage)).collect();
    assert!(bytes.iter().all(|bytes| *bytes < BYTES_MAX), "{bytes:?} bytes");
    assert!((1..=count).all(|at| entries(&site(world, at).storage, LONG).is_empty()));
    Ok(())
}

#[test]
fn a_record_shrinks_at_a_receiver_that_has_missed_many_restarts() {
    seeds(0..2).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| Topology::Line.links(2, site))?;
        ask(&mut world, 1, put("key", "1"));
        run_for(&mut world, PAUSE)?;
        let cut = isolate(&mut world, 1);
        restart_and_write(&mut world, &["key"])?;
        world.heal_fault(cut);
        assert_eq!(converge(&mut world, &book, 2)?[&b"key"[..]].values, ["2"]);
        assert_bounded(&mut world, 2)
    });
}

/// The last site holds the replaced values and a concurrent one, and returns after the others have pruned.
#[test]
fn pruning_while_a_site_is_away_revives_and_loses_nothing() {
    for topology in [Topology::Line, Topology::Ring] {
        seeds(0..2).check(|run| {
            let book = book();
            let mut world =
                sites(run, 4, &book, move |site| topology.links(4, site).conflicts(Conflicts::Keep))?;
            let keys = ["replaced", "deleted", "contended"];
            keys.iter().for_each(|key| _ = ask(&mut world, 1, put(key, "1")));
            run_for(&mut world, PAUSE)?;
            let (away, behind) = (isolate(&mut world, 4), cut(&mut world, &[(1, 2)]));
            ask(&mut world, 4, put("contended", "3"));
            restart_and_write(&mut world, &keys)?;
            ask(&mut world, 1, delete("deleted"));
            world.heal_fault(behind);
            run_for(&mut world, PAUSE)?;
            assert_bounded(&mut world, 3)?;
            world.heal_fault(away);
            let mut view = converge(&mut world, &book, 4)?;
            view.values_mut().for_each(|seen| seen.values.sort());
            assert_eq!(view[&b"replaced"[..]].values, ["2"]);
            assert_eq!(view[&b"contended"[..]].values, ["2", "3"]);
            assert_eq!(view.len(), 2);
            assert_bounded(&mut world, 4)
        });
    }
}

/// Site 2 learns from a client's context that a write of site 1 is replaced, before that write arrives.
#[test]
fn a_context_stays_long_while_a_version_that_it_replaces_is_in_flight() {
    seeds(0..2).check(|run| {
        let book = book();
        let mut world =
            sites(run, 2, &book, |site| Topology::Line.links(2, site).conflicts(Conflicts::Keep))?;
        let cut = isolate(&mut world, 1);
        ask(&mut world, 1, put("key", "1"));
        run_for(&mut world, PAUSE)?;
        restart_and_write(&mut world, &["other"])?;
        let versions = site(&world, 1).core.known(&Scope::everything());
        let seen = Some(Box::new(Context { versions, ..Context::default() }));
        ask(&mut world, 2, Request::Write { key: "key".into(), value: Some("3".into()), seen });
        run_for(&mut world, PAUSE)?;
        world.crash(NodeId::new(2))?;
        world.start(NodeId::new(2))?;
        run_for(&mut world, PAUSE)?;
        assert!(largest(&site(&world, 2).storage) > BYTES_MAX);
        world.heal_fault(cut);
        assert_eq!(converge(&mut world, &book, 2)?[&b"key"[..]].values, ["3"]);
        assert_bounded(&mut world, 2)
    });
}

#[test]
fn a_corrupt_record_shrinks_after_its_repair_or_overwrite() {
    for (count, is_overwritten) in [(2, false), (2, true), (1, true)] {
        let disks: Vec<_> = (1..=count).map(|store| SimulatedStorage::new(StoreId::new(store))).collect();
        for boot in 0..RESTARTS {
            let mut bench = Bench::start(&disks, boot);
            bench.ask(1, put("key", "1")).unwrap();
            bench.wait(1);
        }
        disks[0].clone().write(&[set(RECORDS, "key".into(), Some("rot".into()))]).unwrap();
        let mut bench = Bench::start(&disks, RESTARTS);
        if is_overwritten {
            bench.ask(1, put("key", "1")).unwrap();
        } else {
            assert!(matches!(bench.get(1, "key"), Err(Error::Damaged)));
        }
        bench.wait(10);
        for (at, disk) in (1..).zip(&disks) {
            assert_eq!(bench.get(at, "key").unwrap().unwrap(), "1");
            assert!(largest(disk) < BYTES_MAX, "{} bytes at site {at}", largest(disk));
        }
        // An overwrite restarts the links from the beginning.
        assert!(is_overwritten || !bench.events.iter().any(|event| matches!(event, Event::Comparing { .. })));
    }
}

/// Site 2 still holds the first value, whose origin site 1 has pruned.
#[cfg(feature = "driver")]
#[tokio::test(start_paused = true)]
async fn the_context_of_a_pruned_record_replaces_its_earlier_values_at_another_site() {
    use quorate_multi_leader::{Config, Site};

    let network = quorate_transport::MemoryNetwork::new(quorate_core::ClusterId::new(1));
    let disks = [1, 2].map(|store| SimulatedStorage::new(StoreId::new(store << 96 | store)));
    let start = |at: u64| {
        let config = Config::new(at).link(3 - at).conflicts(Conflicts::Keep);
        Site::start(
            std::sync::Arc::new(network.join(NodeId::new(at))),
            disks[at as usize - 1].clone(),
            config,
        )
    };
    let (mut one, two) = (start(1).await.unwrap(), start(2).await.unwrap());
    one.put("key", "first").await.unwrap();
    tokio::time::sleep(PAUSE).await;
    network.isolate(NodeId::new(2));
    for _ in 0..40 {
        one.shutdown().await;
        one = start(1).await.unwrap();
        let seen = one.read("key").await.unwrap();
        one.put_over("key", "last", &seen).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(largest(&disks[0]) < 500);
    }
    two.put_over("key", "new", &one.read("key").await.unwrap()).await.unwrap();
    assert_eq!(two.read("key").await.unwrap().values, ["new"]);
    network.heal_all();
    tokio::time::sleep(4 * PAUSE).await;
    for (site, disk) in [one, two].iter().zip(&disks) {
        assert_eq!(site.read("key").await.unwrap().values, ["new"]);
        assert!(largest(disk) < BYTES_MAX);
    }
}
