//! The traffic on links: forwarding, lag, filters, batching and resynchronization.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_multi_leader::protocol::Node;
use quorate_multi_leader::{Conflicts, Event, Scope, Seen, change_conflicts};

use super::host::{ask, run_for, site};
use super::wire::{CHANGES, PAGE, Sent};
use super::{Sites, Topology, converge, delete, last_writer, put, seeds, sites, stored, view};
use crate::world::{Book, book};

/// Each change crosses each link once.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn forwarding_does_not_loop() {
    for topology in [Topology::Line, Topology::Ring, Topology::Star, Topology::Mesh] {
        seeds(0..10).check(|run| {
            let book = book();
            let mut world = sites(run, 4, &book, move |site| topology.links(4, site))?;
            run_for(&mut world, Duration::from_millis(500))?;
            for key in 0..20 {
                ask(&mut world, 1 + key % 4, put(&format!("{key}"), "value"));
                run_for(&mut world, Duration::from_millis(50))?;
            }
            run_for(&mut world, Duration::from_secs(3))?;
            let before = book.borrow().sent;
            run_for(&mut world, Duration::from_secs(10))?;
            let links = (1..=4).map(|site| topology.links(4, site).links.len() as u64).sum::<u64>();
            let idle = book.borrow().sent - before;
            // An idle link carries one pull and one reply per second.
            assert!(idle <= links * 2 * 11, "{topology}: {idle} messages while idle");
            for (site, host) in world.alive() {
                let status = host.core.status();
                assert_eq!(status.changes, 20, "{topology}: site {site} changes each key once");
            }
            Ok(())
        });
    }
}

#[test]
fn the_lag_covers_only_changes_that_survive_a_crash() {
    seeds(0..5).check(|run| {
        let mut world = sites(run, 2, &book(), |site| Topology::Line.links(2, site))?;
        world.crash(NodeId::new(2))?;
        ask(&mut world, 1, put("key", "value"));
        run_for(&mut world, Duration::from_millis(100))?;
        world.start(NodeId::new(2))?;
        let is_even =
            |world: &Sites| super::host::site(world, 2).core.status().links[0].1.time < Duration::MAX;
        world.demand("it catches up", Duration::from_secs(5), is_even)?;
        assert_eq!(super::host::site(&world, 2).storage.unsynced(), 0);
        Ok(())
    });
}

/// The lag grows while a link is down. Afterwards it bounds the remaining changes.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_site_reports_its_lag() {
    seeds(0..10).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| {
            let mut config = Topology::Line.links(2, site);
            config.batch_bytes_max = 1024;
            config
        })?;
        let lag = |world: &Sites| {
            let lag = world.node(NodeId::new(2)).expect("it is up").core.status().links[0].1;
            (lag.time, lag.changes)
        };
        assert_eq!(lag(&world), (Duration::MAX, None));
        run_for(&mut world, Duration::from_secs(5))?;
        let (time, changes) = lag(&world);
        assert!(time < Duration::from_millis(2200) && changes == Some(0), "{time:?}, {changes:?}");
        world.crash(NodeId::new(1))?;
        run_for(&mut world, Duration::from_secs(600))?;
        let (time, _) = lag(&world);
        assert!(time > Duration::from_secs(599), "{time:?}");
        world.start(NodeId::new(1))?;
        (0..1000).for_each(|key| _ = ask(&mut world, 1, put(&format!("{key:04}"), "value")));
        let mut most = 0;
        for _ in 0..4000 {
            run_for(&mut world, Duration::from_millis(1))?;
            most = most.max(lag(&world).1.unwrap_or(0));
        }
        assert!((900..1000).contains(&most), "{most} changes behind");
        run_for(&mut world, Duration::from_secs(5))?;
        let (time, changes) = lag(&world);
        assert!(time < Duration::from_millis(2200) && changes == Some(0), "{time:?}, {changes:?}");
        Ok(())
    });
}

#[test]
fn a_filtered_key_can_arrive_over_another_link() {
    seeds(0..20).check(|run| {
        let book = book();
        // Site 1 sends site 2 only the "eu/" keys. Site 3 gets all keys from site 1, and sends site 2 the
        // "us/" keys.
        let mut world = sites(run, 3, &book, |site| match site {
            1 => last_writer(1).filtered_link(2, Scope::prefixes(["eu/"])).link(3),
            2 => last_writer(2).link(1).link(3),
            _ => last_writer(3).link(1).filtered_link(2, Scope::prefixes(["us/"])),
        })?;
        for key in ["eu/a", "us/b", "asia/c"] {
            ask(&mut world, 1, put(key, "value"));
            run_for(&mut world, Duration::from_millis(100))?;
        }
        ask(&mut world, 2, put("asia/d", "from 2"));
        run_for(&mut world, Duration::from_secs(5))?;
        ask(&mut world, 1, delete("us/b"));
        run_for(&mut world, Duration::from_secs(5))?;
        let keys: BTreeSet<Bytes> = ["eu/a", "us/b", "asia/c", "asia/d"].map(Bytes::from).into();
        let seen = |view: BTreeMap<Bytes, Seen>| view.into_keys().collect::<Vec<_>>();
        assert_eq!(seen(view(&mut world, &book, 2, &keys)?), ["asia/d", "eu/a"]);
        assert_eq!(seen(view(&mut world, &book, 3, &keys)?), ["asia/c", "asia/d", "eu/a"]);
        Ok(())
    });
}

#[test]
fn keys_stay_deleted_after_their_tombstones_are_evicted() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| {
            // Last-writer-wins keeps tombstones while a site is unreachable.
            let mut config = Topology::Line.links(2, site).conflicts(Conflicts::Keep);
            config.removed_max = 4;
            config
        })?;
        for key in 0..40 {
            ask(&mut world, 1, put(&format!("{key:02}"), "value"));
        }
        run_for(&mut world, Duration::from_secs(4))?;
        assert_eq!((stored(&world, 1), stored(&world, 2)), (40, 40));
        // One site is unreachable while most keys are deleted.
        world.crash(NodeId::new(2))?;
        for key in 0..29 {
            ask(&mut world, 1, delete(&format!("{key:02}")));
            run_for(&mut world, Duration::from_millis(10))?;
        }
        assert_eq!(stored(&world, 1), 40, "the other may only be slow");
        run_for(&mut world, Duration::from_secs(5))?;
        ask(&mut world, 1, delete("29"));
        run_for(&mut world, Duration::from_secs(1))?;
        assert!(stored(&world, 1) <= 10 + 5, "{} records", stored(&world, 1));
        world.start(NodeId::new(2))?;
        let view = converge(&mut world, &book, 2)?;
        assert_eq!(view.len(), 10);
        assert!(book.borrow().events.iter().any(|(_, event)| matches!(event, Event::Comparing { .. })));
        Ok(())
    });
}

/// The number of records sent since the last call.
fn records_sent(book: &Book<Node>) -> usize {
    let messages = book.borrow_mut().messages.replace(Vec::new()).unwrap_or_default();
    let replies = messages.iter().map(Sent::of).filter(|sent| matches!(sent.kind, CHANGES | PAGE));
    replies.map(|sent| sent.records.len()).sum()
}

#[test]
fn a_link_resumes_at_its_checkpoint_after_a_restart() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| Topology::Line.links(2, site))?;
        records_sent(&book);
        for key in 0..100 {
            ask(&mut world, 1, put(&format!("{key:02}"), "value"));
        }
        run_for(&mut world, Duration::from_secs(4))?;
        assert!(records_sent(&book) >= 100);
        for site in [1, 2] {
            world.crash(NodeId::new(site))?;
            ask(&mut world, 3 - site, put("one more", "value"));
            run_for(&mut world, Duration::from_secs(1))?;
            world.start(NodeId::new(site))?;
            run_for(&mut world, Duration::from_secs(5))?;
            assert_eq!(stored(&world, 1), stored(&world, 2));
            let sent = records_sent(&book);
            assert!((1..=2).contains(&sent), "{sent} records for one change");
        }
        Ok(())
    });
}

/// The first pull of site 1 is lost, and so is the open one at each restart. Its resend would take seconds.
#[test]
fn a_site_pulls_at_once_from_a_peer_that_has_started() {
    seeds(0..5).check(|run| {
        let mut world = sites(run, 2, &book(), |site| Topology::Line.links(2, site))?;
        for count in 1..=3 {
            world.crash(NodeId::new(2))?;
            run_for(&mut world, Duration::from_millis(300))?;
            world.start(NodeId::new(2))?;
            ask(&mut world, 2, put(&count.to_string(), "value"));
            world.demand("it arrives", Duration::from_millis(500), |world| stored(world, 1) == count)?;
        }
        Ok(())
    });
}

/// Such sites would never converge, so they replicate nothing and report it until their policies match.
#[test]
fn sites_with_different_conflict_policies_refuse_each_other() {
    seeds(0..4).check(|run| {
        let (book, starts) = (book(), Rc::new(Cell::new(0)));
        let mut world = sites(run, 2, &book, move |site| {
            starts.set(starts.get() + 1);
            let conflicts = if starts.get() == 2 { Conflicts::Keep } else { Conflicts::LastWriter };
            Topology::Line.links(2, site).conflicts(conflicts)
        })?;
        [1, 2].into_iter().for_each(|site| _ = ask(&mut world, site, put("key", &site.to_string())));
        run_for(&mut world, Duration::from_secs(5))?;
        for site in [1, 2].map(NodeId::new) {
            let is_refusal =
                |(at, event): &(NodeId, _)| *at == site && matches!(event, Event::Refused { .. });
            assert!(book.borrow().events.iter().any(is_refusal));
            assert_eq!(world.node(site).expect("it is up").core.status().links[0].1.time, Duration::MAX);
        }
        world.crash(NodeId::new(2))?;
        change_conflicts(&mut site(&world, 2).storage.clone(), Conflicts::LastWriter)
            .expect("writable storage");
        world.start(NodeId::new(2))?;
        assert_eq!(converge(&mut world, &book, 2)?.len(), 1);
        Ok(())
    });
}

#[test]
fn messages_are_filled_to_the_batch_limit() {
    seeds(0..2).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| Topology::Line.links(2, site))?;
        world.crash(NodeId::new(2))?;
        (0..4000).for_each(|key| _ = ask(&mut world, 1, put(&format!("{key:04}"), "value")));
        run_for(&mut world, Duration::from_secs(1))?;
        records_sent(&book);
        world.start(NodeId::new(2))?;
        run_for(&mut world, Duration::from_secs(3))?;
        let messages = book.borrow_mut().messages.take().unwrap_or_default();
        let longest = messages.iter().map(|message| message.encode().len()).max();
        assert!(longest > Some(200 << 10), "{longest:?} of {} bytes", 256 << 10);
        Ok(())
    });
}

/// The records exceed the size of one storage read.
#[test]
fn a_burst_of_requests_for_large_records_is_answered_in_order() {
    seeds(0..1).check(|run| {
        let book = book();
        let mut world = sites(run, 1, &book, last_writer)?;
        let long = "long".repeat(250_000);
        let keys: BTreeSet<Bytes> = (0..20).map(|key| Bytes::from(format!("{key:02}"))).collect();
        for key in &keys {
            ask(&mut world, 1, put(&String::from_utf8_lossy(key), &long));
        }
        run_for(&mut world, Duration::from_secs(1))?;
        let view = view(&mut world, &book, 1, &keys)?;
        assert!(view.len() == keys.len() && view.values().all(|seen| seen.values == [long.as_bytes()]));
        Ok(())
    });
}

/// A reply that takes longer than the resend interval is not restarted by each repeated pull.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_disk_slower_than_the_resend_interval_does_not_block_replication() {
    seeds(0..40).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| {
            let mut config = Topology::Line.links(2, site);
            (config.idle, config.resend_after) = (Duration::from_millis(1), Duration::from_millis(1));
            config
        })?;
        ask(&mut world, 1, put("key", "value"));
        run_for(&mut world, Duration::from_millis(300))?;
        assert_eq!(stored(&world, 2), 1);
        Ok(())
    });
}

/// One site returns and resynchronizes, while the other keeps deleting more keys than it keeps tombstones
/// for.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_resynchronization_finishes_during_continuous_deletes() {
    for removed_max in [8, 0] {
        seeds(0..20).check(|run| {
            let book = book();
            let mut world = sites(run, 2, &book, move |site| {
                let mut config = Topology::Line.links(2, site).conflicts(Conflicts::Keep);
                (config.removed_max, config.batch_bytes_max) = (removed_max, 1024);
                config
            })?;
            (0..200).for_each(|key| _ = ask(&mut world, 1, put(&format!("{key:03}"), "value")));
            run_for(&mut world, Duration::from_secs(4))?;
            world.crash(NodeId::new(2))?;
            (0..40).for_each(|key| _ = ask(&mut world, 1, delete(&format!("{key:03}"))));
            run_for(&mut world, Duration::from_secs(10))?;
            ask(&mut world, 1, delete("040"));
            run_for(&mut world, Duration::from_secs(1))?;
            world.start(NodeId::new(2))?;
            // The other site may need one resynchronization too.
            let begun = |site| {
                let begins = |(at, event): &&(NodeId, Event)| {
                    at.get() == site && matches!(event, Event::Comparing { .. })
                };
                book.borrow().events.iter().filter(begins).count()
            };
            let before = [1, 2].map(begun);
            for step in 0..2000 {
                let key = format!("new/{step}");
                ask(&mut world, 1, put(&key, "value"));
                ask(&mut world, 1, delete(&key));
                run_for(&mut world, Duration::from_millis(2))?;
            }
            let rounds = [begun(1) - before[0], begun(2) - before[1]];
            assert!(rounds[0] <= 1 && rounds[1] == 1, "{rounds:?} comparisons");
            let apart = stored(&world, 2).abs_diff(stored(&world, 1));
            assert!(apart < 20, "{apart} keys more or less");
            Ok(())
        });
    }
}
