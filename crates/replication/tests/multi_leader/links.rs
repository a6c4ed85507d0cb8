//! What goes over the links between sites, and what needn't.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_replication::multi_leader::{
    Config, Conflicts, Event, Message, Node, Scope, Seen, change_conflicts, wire,
};

use super::host::{ask, run_for, site};
use super::{Sites, Topology, converge, delete, put, seeds, sites, stored, view};
use crate::world::{Book, book};

/// Each change crosses each link once, and none goes round for ever.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn nothing_goes_round_in_circles() {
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
            // A question and an answer a second.
            assert!(idle <= links * 2 * 11, "{topology}: {idle} messages when all is said");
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

/// While a link is down, the lag grows; afterwards it tells how much is still to come.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_site_knows_how_far_it_is_behind() {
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
fn what_a_filter_leaves_out_can_come_by_another_way() {
    seeds(0..20).check(|run| {
        let book = book();
        // 1 sends 2 only what begins with "eu/"; 3 has everything of 1, and sends 2 what begins with "us/".
        let mut world = sites(run, 3, &book, |site| match site {
            1 => Config::new(1).filtered_link(2, Scope::prefixes(["eu/"])).link(3),
            2 => Config::new(2).link(1).link(3),
            _ => Config::new(3).link(1).filtered_link(2, Scope::prefixes(["us/"])),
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
fn removed_keys_are_forgotten_and_stay_removed() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| {
            // Last-writer-wins keeps tombstones while a site is away.
            let mut config = Topology::Line.links(2, site).conflicts(Conflicts::Keep);
            config.removed_max = 4;
            config
        })?;
        for key in 0..40 {
            ask(&mut world, 1, put(&format!("{key:02}"), "value"));
        }
        run_for(&mut world, Duration::from_secs(4))?;
        assert_eq!((stored(&world, 1), stored(&world, 2)), (40, 40));
        // One is away while most is removed.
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

/// How many records were sent since this was asked last.
fn records_sent(book: &Book<Node>) -> usize {
    let messages = book.borrow_mut().messages.replace(Vec::new()).unwrap_or_default();
    let count = |message: &Message| match message {
        Message::Changes { records, .. } | Message::Part { records, .. } => records.len(),
        _ => 0,
    };
    messages.iter().map(count).sum()
}

#[test]
fn a_link_goes_on_where_it_was_after_a_restart() {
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

/// They would differ for ever. So they get nothing from each other, and say so, until one is configured as the other.
#[test]
fn sites_that_settle_conflicts_in_different_ways_refuse_each_other() {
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
            .expect("it can be written");
        world.start(NodeId::new(2))?;
        assert_eq!(converge(&mut world, &book, 2)?.len(), 1);
        Ok(())
    });
}

#[test]
fn a_message_is_as_full_as_it_may_be() {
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
        let longest = messages.iter().map(|message| wire::encode(message).len()).max();
        assert!(longest > Some(200 << 10), "{longest:?} of {} bytes", 256 << 10);
        Ok(())
    });
}

/// More than is read at once.
#[test]
fn a_burst_over_long_records_is_answered_in_order() {
    seeds(0..1).check(|run| {
        let book = book();
        let mut world = sites(run, 1, &book, Config::new)?;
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

/// An answer that takes longer than the other waits is not begun anew each time that it asks.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_disk_that_is_slower_than_the_others_are_patient_holds_up_nothing() {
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

/// One site has been away and compares notes, while the other goes on removing more keys than it remembers.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_comparison_ends_though_keys_are_removed_all_the_time() {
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
            // The other may have something to compare itself, once.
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
