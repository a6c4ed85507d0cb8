//! One thing that is wrong at one site: a record, a clock, a function. It costs no other site anything.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_replication::multi_leader::{Config, Conflicts, Error, Event, Request};
use quorate_replication::{KeyspaceId, Storage};

use super::host::{ask, run_for};
use super::{Sites, Topology, converge, delete, put, rot, seeds, sites, view};
use crate::world::book;

/// What can't be read isn't there for the others. They must not take it for removed, and compare notes without it.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_damaged_record_takes_no_healthy_copy_with_it() {
    for removed_max in [65_536, 0] {
        seeds(0..20).check(|run| {
            let book = book();
            let mut world = sites(run, 3, &book, move |site| {
                let mut config = Topology::Line.links(3, site);
                config.removed_max = removed_max;
                config
            })?;
            for key in ["a", "b", "c"] {
                ask(&mut world, 3, put(key, "value"));
                run_for(&mut world, Duration::from_millis(100))?;
            }
            run_for(&mut world, Duration::from_secs(4))?;
            // The one in the middle can't read what it has to pass on. One end begins anew, and the other missed something.
            rot(&world, 2, "b");
            book.borrow_mut().wiped.insert(NodeId::new(1));
            [1, 3].into_iter().try_for_each(|site| world.crash(NodeId::new(site)))?;
            ask(&mut world, 2, delete("a"));
            run_for(&mut world, Duration::from_secs(1))?;
            [1, 3].into_iter().try_for_each(|site| world.start(NodeId::new(site)))?;
            run_for(&mut world, Duration::from_secs(8))?;
            let is_told = |event: &Event| matches!(event, Event::Damaged { key } if key == "b");
            assert!(book.borrow().events.iter().any(|(_, event)| is_told(event)));
            let keys: BTreeSet<Bytes> = ["a", "b", "c"].map(Bytes::from).into();
            assert!(view(&mut world, &book, 3, &keys)?.contains_key("b".as_bytes()));
            // Whoever writes the key there mends it.
            ask(&mut world, 2, put("b", "mended"));
            let view = converge(&mut world, &book, 3)?;
            let values: Vec<_> = view.iter().map(|(key, seen)| (&key[..], seen.values[0].clone())).collect();
            assert_eq!(values, [(&b"b"[..], "mended".into()), (b"c", "value".into())]);
            Ok(())
        });
    }
}

/// The site between two others can't read its record. What the others write goes through it all the same, whether it was
/// written before or after the damage, and the site has it, too.
#[test]
fn what_is_written_to_a_key_passes_a_site_whose_record_is_damaged() {
    seeds(0..20).check(|run| {
        let (book, conflicts) = (book(), run.swarm.pick("conflicts", &["last", "keep"]));
        let mut world = sites(run, 3, &book, move |site| {
            let config = Topology::Line.links(3, site);
            config.conflicts(if conflicts == "keep" { Conflicts::Keep } else { Conflicts::LastWriter })
        })?;
        ask(&mut world, 2, put("key", "1"));
        run_for(&mut world, Duration::from_secs(4))?;
        rot(&world, 2, "key");
        ask(&mut world, 1, put("key", "2"));
        run_for(&mut world, Duration::from_secs(10))?;
        let keys = BTreeSet::from([Bytes::from("key")]);
        for site in 1..=3 {
            let view = view(&mut world, &book, site, &keys)?;
            assert_eq!(
                view.get(&b"key"[..]).map(|seen| &seen.values[..]),
                Some(&[Bytes::from("2")][..]),
                "{site}"
            );
        }
        let is_mended = |(_, event): &(_, _)| matches!(event, Event::Mended { is_whole: true, .. });
        assert!(book.borrow().events.iter().any(is_mended));
        Ok(())
    });
}

/// One site's clock is a day ahead for one write. Nothing waits for that day, and later stamps are right.
#[test]
fn a_clock_that_was_wrong_once_holds_up_nothing() {
    const DAY: i64 = 86_400_000_000_000;
    seeds(0..20).check(|run| {
        let restarts = run.swarm.chance("restarts", 500_000);
        let book = book();
        let mut world = sites(run, 3, &book, |site| Topology::Line.links(3, site))?;
        run_for(&mut world, Duration::from_secs(1))?;
        world.jump(NodeId::new(2), Duration::ZERO, DAY);
        run_for(&mut world, Duration::from_millis(200))?;
        ask(&mut world, 2, put("wrong", "1"));
        run_for(&mut world, Duration::from_millis(200))?;
        world.jump(NodeId::new(2), Duration::ZERO, -DAY);
        if restarts {
            world.crash(NodeId::new(2))?;
            world.start(NodeId::new(2))?;
        }
        run_for(&mut world, Duration::from_secs(1))?;
        ask(&mut world, 2, put("right", "1"));
        ask(&mut world, 1, put("from 1", "1"));
        run_for(&mut world, Duration::from_secs(6))?;
        ask(&mut world, 3, put("wrong", "2"));
        let view = converge(&mut world, &book, 3)?;
        let values: Vec<_> = view.iter().map(|(key, seen)| (&key[..], seen.values[0].clone())).collect();
        assert_eq!(values, [(&b"from 1"[..], "1".into()), (b"right", "1".into()), (b"wrong", "2".into())]);
        let stamp = |key: &str| view[key.as_bytes()].context.latest.time();
        assert!(stamp("right").since(stamp("from 1")) < Duration::from_secs(1), "{view:?}");
        assert!(book.borrow().events.iter().any(|(_, event)| matches!(event, Event::Ahead { .. })));
        Ok(())
    });
}

/// A sum that can't be made of all that is written.
fn sum(_: &[u8], values: &[Bytes]) -> Bytes {
    let number = |value: &Bytes| String::from_utf8_lossy(value).parse::<u64>().expect("a number");
    values.iter().map(number).sum::<u64>().to_string().into()
}

#[test]
fn a_conflict_function_that_panics_fails_one_read_and_no_more() {
    seeds(0..4).check(|run| {
        let book = book();
        let mut world =
            sites(run, 2, &book, |site| Topology::Line.links(2, site).conflicts(Conflicts::Resolve(sum)))?;
        for (site, value) in [(1, "1"), (2, "one")] {
            ask(&mut world, site, put("key", value));
            ask(&mut world, site, put("other", &site.to_string()));
        }
        run_for(&mut world, Duration::from_secs(3))?;
        ask(&mut world, 1, Request::Read { key: "key".into() });
        run_for(&mut world, Duration::from_secs(1))?;
        let Some((_, _, Err(Error::Unsettled(seen)), _)) = book.borrow().replies.last().cloned() else {
            panic!("{:?}", book.borrow().replies.last());
        };
        assert_eq!((seen.value, seen.values.len()), (None, 2));
        let (value, seen) = (Some("2".into()), Some(Box::new(seen.context)));
        ask(&mut world, 1, Request::Write { key: "key".into(), value, seen });
        let view = converge(&mut world, &book, 2)?;
        let values: Vec<_> = view.values().map(|seen| seen.value.clone()).collect();
        assert_eq!(values, [Some("2".into()), Some("3".into())]);
        Ok(())
    });
}

/// How many keys of a keyspace a site has.
fn listed_in(world: &Sites, site: u64, keyspace: u32) -> usize {
    let storage = &world.node(NodeId::new(site)).expect("it exists").storage;
    storage.scan(KeyspaceId::new(keyspace), &[], usize::MAX).expect("it can be read").records.len()
}

#[test]
fn a_damaged_record_of_a_removed_key_is_forgotten_like_others() {
    seeds(0..10).check(|run| {
        let book = book();
        let mut world = sites(run, 1, &book, |site| {
            let mut config = Config::new(site);
            config.removed_max = 8;
            config
        })?;
        let key = |key| format!("{key:02}");
        let remove = |world: &mut Sites, keys: std::ops::Range<u64>| {
            for number in keys {
                ask(world, 1, put(&key(number), "value"));
                ask(world, 1, delete(&key(number)));
            }
            run_for(world, Duration::from_millis(100))
        };
        remove(&mut world, 0..5)?;
        [0, 1].into_iter().for_each(|number| rot(&world, 1, &key(number)));
        // One is written over before it is its turn.
        ask(&mut world, 1, put(&key(1), "value"));
        remove(&mut world, 5..30)?;
        let (records, removed) = (listed_in(&world, 1, 0), listed_in(&world, 1, 2));
        assert!(removed <= 9, "{removed} removed keys are remembered");
        assert_eq!((records, listed_in(&world, 1, 1)), (removed + 1, removed + 1));
        Ok(())
    });
}
