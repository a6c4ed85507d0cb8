//! Sites that start on an older copy of their storage, or on another cluster's.

use std::time::Duration;

use quorate_core::{Core, NodeId, StoreId, Time};
use quorate_multi_leader::config::Checkable;
use quorate_multi_leader::protocol::{Input, Message, Node, Output};
use quorate_multi_leader::{Config, Conflicts, Event, Scope, change_conflicts};
use quorate_sim::Violation;
use quorate_storage::SimulatedStorage;

use super::disks::{Bench, RECORDS, copy, entries, foreign_cluster, open, restored};
use super::host::{ask, merge_with, replace_disk, run_for, site};
use super::{Sites, Topology, delete, has_event, isolate, last_writer, put, seeds, sites, stored, values};
use crate::world::{Book, book};

const PAUSE: Duration = Duration::from_secs(6);

fn write(world: &mut Sites, at: u64, keys: &[&str]) -> Result<(), Violation> {
    keys.iter().for_each(|key| _ = ask(world, at, put(key, "1")));
    run_for(world, PAUSE)
}

fn is_refused(book: &Book<Node>) -> bool {
    has_event(
        book,
        |event| matches!(event, Event::Refused { reason, .. } if reason.contains("another cluster")),
    )
}

/// Evicts tombstones within a second.
fn evicting(topology: Topology, count: u64, site: u64) -> Config {
    Config { removed_max: 0, idle: Duration::from_millis(20), ..topology.links(count, site) }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_restored_site_that_writes_before_it_hears_a_peer_loses_and_revives_nothing() {
    seeds(0..8).check(|run| {
        let (book, is_raw) = (book(), run.swarm.chance("raw", 500_000));
        let mut world = sites(run, 3, &book, |site| evicting(Topology::Line, 3, site))?;
        write(&mut world, 1, &["old", "deleted"])?;
        let old = &site(&world, 1).storage;
        let old = if is_raw { copy(old) } else { restored(old, StoreId::new(7)) };
        ask(&mut world, 1, delete("deleted"));
        write(&mut world, 1, &["later", "both"])?;
        assert_eq!([1, 2, 3].map(|site| stored(&world, site)), [3; 3], "the tombstone is evicted");
        let cut = isolate(&mut world, 1);
        replace_disk(&mut world, 1, old)?;
        ask(&mut world, 1, put("both", "2"));
        write(&mut world, 1, &["a", "b", "c", "d"])?;
        world.heal_fault(cut);
        assert_eq!(values(&mut world, &book, 3)?, "a=1 b=1 both=2 c=1 d=1 later=1 old=1");
        assert_eq!(has_event(&book, |event| matches!(event, Event::Rewound { .. })), is_raw);
        Ok(())
    });
}

/// Site 2 learns of the delete in a resynchronization, so the key is never in its change index.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_delete_reaches_a_restored_site_through_one_that_never_had_the_key() {
    seeds(0..4).check(|run| {
        let book = book();
        let mut world = sites(run, 3, &book, |site| evicting(Topology::Line, 3, site))?;
        write(&mut world, 1, &["deleted", "kept"])?;
        let old = copy(&site(&world, 3).storage);
        ask(&mut world, 1, delete("deleted"));
        run_for(&mut world, PAUSE)?;
        world.crash(NodeId::new(3))?;
        replace_disk(&mut world, 2, SimulatedStorage::new(StoreId::new(7)))?;
        run_for(&mut world, PAUSE)?;
        replace_disk(&mut world, 3, old)?;
        assert_eq!(values(&mut world, &book, 3)?, "kept=1");
        Ok(())
    });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn sites_that_are_all_restored_from_different_times_keep_the_newest_state() {
    seeds(0..8).check(|run| {
        let (book, is_raw) = (book(), run.swarm.chance("raw", 500_000));
        let mut world = sites(run, 3, &book, |site| evicting(Topology::Ring, 3, site))?;
        let mut backups = Vec::new();
        for at in 1..=3 {
            ask(&mut world, 1, delete(&format!("gone{}", at - 1)));
            write(&mut world, 1, &[&format!("kept{at}"), &format!("gone{at}")])?;
            let disk = &site(&world, at).storage;
            backups.push(if is_raw { copy(disk) } else { restored(disk, StoreId::new(at.into())) });
        }
        write(&mut world, 1, &["lost"])?;
        (1..=3).try_for_each(|at| world.crash(NodeId::new(at)))?;
        for (at, backup) in (1..).zip(backups) {
            replace_disk(&mut world, at, backup)?;
            write(&mut world, at, &[&format!("new{at}")])?;
        }
        assert_eq!(values(&mut world, &book, 3)?, "gone3=1 kept1=1 kept2=1 kept3=1 new1=1 new2=1 new3=1");
        Ok(())
    });
}

#[test]
fn a_site_of_another_cluster_is_refused_until_the_operator_merges_it() {
    seeds(0..4).check(|run| {
        let book = book();
        let mut world = sites(run, 3, &book, |site| Topology::Mesh.links(3, site))?;
        write(&mut world, 1, &["a", "b"])?;
        replace_disk(&mut world, 3, foreign_cluster(3).swap_remove(2))?;
        run_for(&mut world, PAUSE)?;
        assert!(is_refused(&book));
        assert_eq!([1, 2, 3].map(|site| stored(&world, site)), [2, 2, 1]);
        merge_with(&mut world, 1, 3);
        assert_eq!(values(&mut world, &book, 3)?, "a=1 b=1");
        assert_eq!([1, 2, 3].map(|site| stored(&world, site)), [3; 3]);
        Ok(())
    });
}

/// The first message that a site sends, which is a pull.
fn first_pull(site: &mut Node, disk: &mut SimulatedStorage) -> Message {
    loop {
        match site.poll().expect("it pulls") {
            Output::Work(work) => {
                site.handle(Time::ZERO, Input::Finished(work.carry_out(disk).expect("writable")))
            }
            Output::Send { message, .. } => return message,
            _ => {}
        }
    }
}

#[test]
fn an_outdated_site_is_refused_until_it_pulls_after_its_upgrade() {
    let disks = [11, 12].map(|store| SimulatedStorage::new(StoreId::new(store)));
    let mut bench = Bench::start(&disks, 1);
    let from = NodeId::new(2);
    // A first pull with an empty version vector, which has no reserved entries.
    let pull = [&[1, 1][..], &1_u64.to_le_bytes(), &[0, 1, 0], &[1, 0, 0, 0, 0]].concat();
    let message = Message::decode(pull.into()).expect("a valid message");
    bench.sites[0].0.handle(Time::ZERO, Input::Message { from, message });
    bench.ask(1, put("key", "value")).expect("a local write");
    let refusal = bench.events.first();
    assert!(
        matches!(refusal, Some(Event::Refused { reason, .. }) if reason.contains("to 0.1.5")),
        "{refusal:?}"
    );

    bench.ask(2, put("other", "value")).expect("a local write");
    bench.wait(10);
    assert_eq!(
        (bench.get(1, "other"), bench.get(2, "key")),
        (Ok(Some("value".into())), Ok(Some("value".into())))
    );
}

#[test]
fn a_permission_to_merge_ends_with_the_next_site() {
    let disks = [11, 12].map(|store| SimulatedStorage::new(StoreId::new(store)));
    Bench::start(&disks, 1).wait(3);
    let mut bench = Bench::start(&[disks[0].clone(), foreign_cluster(2).swap_remove(1)], 2);
    let (node, from) = (&mut bench.sites[0].0, NodeId::new(2));
    node.merge_with(from).expect("it is linked");
    let mut own = open(Topology::Mesh.links(2, 2), &disks[1], 3).expect("its own storage");
    let message = first_pull(&mut own, &mut disks[1].clone());
    node.handle(Time::ZERO, Input::Message { from, message });
    bench.wait(10);
    assert_eq!(bench.sites[0].0.status().changes, 0);
}

#[test]
fn groups_that_wrote_before_they_met_and_wiped_sites_join() {
    seeds(0..4).check(|run| {
        let book = book();
        let mut world = sites(run, 4, &book, |site| Topology::Line.links(4, site))?;
        for wipes in [false, true] {
            let cut = super::cut(&mut world, &[(2, 3)]);
            if wipes {
                world.crash(NodeId::new(2))?;
                replace_disk(&mut world, 1, SimulatedStorage::new(StoreId::new(1)))?;
                replace_disk(&mut world, 2, SimulatedStorage::new(StoreId::new(2)))?;
            }
            write(&mut world, 1, &[&format!("left-{wipes}")])?;
            write(&mut world, 4, &[&format!("right-{wipes}")])?;
            world.heal_fault(cut);
            run_for(&mut world, PAUSE)?;
        }
        assert_eq!(values(&mut world, &book, 4)?, "left-false=1 left-true=1 right-false=1 right-true=1");
        assert!(!is_refused(&book));
        Ok(())
    });
}

#[test]
fn storage_with_records_is_bound_to_its_conflict_policy() {
    let mut disk = SimulatedStorage::new(StoreId::new(1));
    let keep = || Config::new(1).conflicts(Conflicts::Keep);
    let mut bench = Bench::start(std::slice::from_ref(&disk), 0);
    bench.wait(1);
    assert!(open(keep(), &disk, 1).is_ok());
    bench.ask(1, put("key", "value")).unwrap();
    assert_eq!(open(keep(), &disk, 1).unwrap_err().field(), "conflicts");
    change_conflicts(&mut disk, Conflicts::Keep).unwrap();
    assert!(open(keep(), &disk, 1).is_ok());
    assert_eq!(open(last_writer(1), &disk, 1).unwrap_err().field(), "conflicts");
}

#[test]
fn a_widened_filter_sends_the_keys_that_it_left_out() {
    seeds(0..4).check(|run| {
        let (book, starts) = (book(), std::cell::Cell::new(0));
        let mut world = sites(run, 2, &book, move |site| match starts.replace(starts.get() + 1) {
            0 => last_writer(1).filtered_link(2, Scope::prefixes(["eu"])),
            _ => Topology::Line.links(2, site),
        })?;
        write(&mut world, 1, &["us", "eu"])?;
        world.crash(NodeId::new(1))?;
        world.start(NodeId::new(1))?;
        assert_eq!(values(&mut world, &book, 2)?, "eu=1 us=1");
        Ok(())
    });
}

/// Each start writes under a new origin.
#[test]
fn a_record_does_not_grow_with_restarts() {
    for count in [1, 2] {
        let disks: Vec<_> = (1..=count).map(|store| SimulatedStorage::new(StoreId::new(store))).collect();
        for boot in 0..365 {
            let mut bench = Bench::start(&disks, boot);
            bench.ask(1, put("key", "1")).unwrap();
            bench.wait(1);
            for disk in &disks {
                let bytes = entries(disk, RECORDS)[0].1.len();
                assert!(bytes < 400, "{bytes} bytes after {boot} restarts");
            }
            assert!(!bench.events.iter().any(|event| matches!(event, Event::Comparing { .. })));
        }
    }
}

/// The record no longer names the origin of the value that site 3 holds.
#[test]
fn a_value_from_many_restarts_ago_is_replaced() {
    seeds(0..4).check(|run| {
        let (book, is_wiped) = (book(), run.swarm.chance("wiped", 500_000));
        let mut world =
            sites(run, 3, &book, |site| Topology::Line.links(3, site).conflicts(Conflicts::Keep))?;
        write(&mut world, 1, &["key"])?;
        world.crash(NodeId::new(3))?;
        for _ in 0..40 {
            world.crash(NodeId::new(1))?;
            world.start(NodeId::new(1))?;
            ask(&mut world, 1, put("key", "2"));
            run_for(&mut world, Duration::from_secs(3))?;
        }
        if is_wiped {
            replace_disk(&mut world, 2, SimulatedStorage::new(StoreId::new(7)))?;
            run_for(&mut world, PAUSE)?;
        }
        assert!(entries(&site(&world, 2).storage, RECORDS)[0].1.len() < 400);
        world.start(NodeId::new(3))?;
        assert_eq!(values(&mut world, &book, 3)?, "key=2");
        Ok(())
    });
}

#[test]
fn a_site_does_not_start_without_a_conflict_policy() {
    let config = Config::new(1).link(2);
    assert_eq!(config.check().unwrap_err().field(), "conflicts");
    let disk = SimulatedStorage::new(StoreId::new(1));
    assert_eq!(open(config, &disk, 1).unwrap_err().field(), "conflicts");
}
