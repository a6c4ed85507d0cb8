//! Slow links carry each record about once.

use std::time::Duration;

use quorate_core::{NodeId, StoreId};
use quorate_multi_leader::{Config, Conflicts, Event};
use quorate_sim::Violation;
use quorate_storage::SimulatedStorage;

use super::host::{ask, replace_disk, run_for, site};
use super::wire::{PULL, Sent};
use super::{Sites, Topology, delete, has_event, isolate, last_writer, put, seeds, sites, stored};
use crate::world::book;

const VALUE_BYTES: u64 = 500_000;
const PUTS: u64 = 6;

fn put_large(world: &mut Sites, key: u64) {
    ask(world, 1, put(&key.to_string(), &"x".repeat(VALUE_BYTES as usize)));
}

/// Checks that the last site gets all values at about the link's speed, and that each crosses each link once.
fn assert_efficient(world: &mut Sites, count: u64, rate: u64) -> Result<(), Violation> {
    let ideal = Duration::from_millis((PUTS + count) * VALUE_BYTES * 8000 / rate);
    world.demand("values arrive", ideal + Duration::from_secs(3), |world| {
        site(world, count).core.status().changes >= PUTS
    })?;
    run_for(world, Duration::from_secs(10))?;
    let (sent, needed) = (site(world, 1).hardware.borrow().bytes_sent, (count - 1) * PUTS * VALUE_BYTES);
    assert!(sent < needed * 105 / 100, "{sent} bytes for {needed}");
    Ok(())
}

#[test]
fn sequential_large_puts_cross_each_link_once() {
    for (rate, pause) in [(10_000_000, 10), (10_000_000, 700), (1_000_000, 10), (1_000_000, 5000)] {
        seeds(0..1).check(|run| {
            let mut world = sites(run, 3, &book(), |site| Topology::Line.links(3, site))?;
            site(&world, 1).hardware.borrow_mut().bits_per_second = Some(rate);
            for key in 0..PUTS {
                run_for(&mut world, Duration::from_millis(pause))?;
                put_large(&mut world, key);
            }
            assert_efficient(&mut world, 3, rate)
        });
    }
}

#[test]
fn a_resynchronization_crosses_the_link_once() {
    for rate in [10_000_000, 1_000_000] {
        seeds(0..1).check(|run| {
            let book = book();
            let config =
                |site| Config { removed_max: 0, ..Topology::Line.links(2, site).conflicts(Conflicts::Keep) };
            let mut world = sites(run, 2, &book, config)?;
            world.crash(NodeId::new(2))?;
            run_for(&mut world, Duration::from_secs(6))?;
            (0..=PUTS).for_each(|key| put_large(&mut world, key));
            run_for(&mut world, Duration::from_secs(1))?;
            ask(&mut world, 1, delete("0"));
            run_for(&mut world, Duration::from_secs(1))?;
            site(&world, 1).hardware.borrow_mut().bits_per_second = Some(rate);
            replace_disk(&mut world, 2, SimulatedStorage::new(StoreId::new(2)))?;
            assert_efficient(&mut world, 2, rate)?;
            assert!(has_event(&book, |event| matches!(event, Event::Comparing { .. })));
            Ok(())
        });
    }
}

#[test]
fn a_large_reply_that_is_lost_is_sent_again() {
    seeds(0..4).check(|run| {
        let mut world = sites(run, 2, &book(), |site| Topology::Line.links(2, site))?;
        run_for(&mut world, Duration::from_millis(500))?;
        let cut = isolate(&mut world, 1);
        put_large(&mut world, 0);
        run_for(&mut world, Duration::from_millis(100))?;
        world.heal_fault(cut);
        world.demand("it arrives", Duration::from_secs(2), |world| stored(world, 2) == 1)
    });
}

#[test]
fn pulls_to_a_silent_peer_back_off() {
    seeds(0..1).check(|run| {
        let book = book();
        let mut world = sites(run, 1, &book, |site| last_writer(site).link(2))?;
        book.borrow_mut().messages = Some(Vec::new());
        run_for(&mut world, Duration::from_secs(60))?;
        let pulls =
            book.borrow().messages.iter().flatten().filter(|sent| Sent::of(sent).kind == PULL).count();
        assert_eq!(pulls, 15, "after 2, 3, 4, 4, … seconds");
        Ok(())
    });
}
