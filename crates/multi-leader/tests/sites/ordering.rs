//! Under last-writer-wins the later write wins, whatever is evicted and whichever clock is wrong.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_multi_leader::Config;

use super::host::{ask, run_for};
use super::{Topology, delete, isolate, put, seeds, sites, stored, values};
use crate::world::book;

const PAUSE: Duration = Duration::from_secs(3);
const YEAR: i64 = 365 * 86_400_000_000_000;

/// The put is made up to three links away, and site 1 may never have had the key.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_delete_beats_an_earlier_put_that_arrives_after_many_more_deletes() {
    seeds(0..8).check(|run| {
        let (book, count) = (book(), run.swarm.number("sites", 2..5));
        let exists = run.swarm.chance("exists", 500_000);
        let mut world = sites(run, count, &book, move |site| Config {
            removed_max: 0,
            idle: Duration::from_millis(20),
            resend_after: Duration::from_millis(20),
            ..Topology::Line.links(count, site)
        })?;
        if exists {
            ask(&mut world, 1, put("key", "first"));
        }
        run_for(&mut world, PAUSE)?;
        let cut = isolate(&mut world, count);
        ask(&mut world, count, put("key", "earlier"));
        ask(&mut world, count, put("other", "kept"));
        run_for(&mut world, PAUSE)?;
        for key in ["key", "a", "b"] {
            ask(&mut world, 1, delete(key));
            run_for(&mut world, PAUSE)?;
        }
        world.heal_fault(cut);
        assert_eq!(values(&mut world, &book, count)?, "other=kept");
        run_for(&mut world, PAUSE)?;
        assert!((1..=count).all(|site| stored(&world, site) == 1), "then the tombstones are evicted");
        Ok(())
    });
}

#[test]
fn a_wrong_clock_hides_no_later_write() {
    seeds(0..32).check(|run| {
        let (book, error) = (book(), run.swarm.pick("error", &[YEAR, YEAR, -YEAR]));
        let (deletes, is_corrected) =
            (run.swarm.chance("deletes", 500_000), run.swarm.chance("fixed", 500_000));
        let later = run.swarm.pick("later", &[2, 3]);
        let mut world = sites(run, 3, &book, |site| Topology::Line.links(3, site))?;
        ask(&mut world, 1, put("key", "first"));
        world.jump(NodeId::new(1), Duration::ZERO, error);
        run_for(&mut world, PAUSE)?;
        let cut = isolate(&mut world, 1);
        ask(&mut world, 1, if deletes { delete("key") } else { put("key", "wrong") });
        run_for(&mut world, PAUSE)?;
        if is_corrected {
            world.jump(NodeId::new(1), Duration::ZERO, -error);
        }
        ask(&mut world, later, put("key", "later"));
        run_for(&mut world, PAUSE)?;
        world.heal_fault(cut);
        assert_eq!(values(&mut world, &book, 3)?, "key=later");
        Ok(())
    });
}

#[test]
fn a_later_write_wins_though_its_own_clock_is_wrong() {
    seeds(0..8).check(|run| {
        let (book, error) = (book(), run.swarm.pick("error", &[YEAR, -YEAR]));
        let mut world = sites(run, 2, &book, |site| Topology::Line.links(2, site))?;
        world.jump(NodeId::new(1), Duration::ZERO, error);
        let cut = isolate(&mut world, 1);
        for (site, value) in [(2, "earlier"), (1, "later")] {
            run_for(&mut world, PAUSE)?;
            ask(&mut world, site, put("key", value));
        }
        world.heal_fault(cut);
        assert_eq!(values(&mut world, &book, 2)?, "key=later");
        Ok(())
    });
}

/// Both replace the version from the future, or follow its evicted tombstone.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn writes_after_a_timestamp_from_the_future_are_ordered_by_their_own_time() {
    seeds(0..16).check(|run| {
        let (book, deletes) = (book(), run.swarm.chance("deletes", 500_000));
        let later = run.swarm.pick("later", &[1, 2]);
        let config = |site| Config {
            removed_max: 0,
            idle: Duration::from_millis(20),
            ..Topology::Line.links(2, site)
        };
        let mut world = sites(run, 2, &book, config)?;
        for error in [YEAR, -YEAR] {
            world.jump(NodeId::new(1), Duration::ZERO, error);
            run_for(&mut world, PAUSE)?;
            if error > 0 {
                ask(&mut world, 1, if deletes { delete("key") } else { put("key", "wrong") });
                run_for(&mut world, PAUSE)?;
            }
        }
        let cut = isolate(&mut world, 1);
        (0..3).for_each(|_| _ = ask(&mut world, 3 - later, put("key", "earlier")));
        run_for(&mut world, PAUSE)?;
        ask(&mut world, later, put("key", "later"));
        world.heal_fault(cut);
        assert_eq!(values(&mut world, &book, 2)?, "key=later");
        Ok(())
    });
}
