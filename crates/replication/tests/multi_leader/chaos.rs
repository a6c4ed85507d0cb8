//! Writes and removals everywhere, crashes, lost disks and records, wrong clocks, and everything that a network does.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_replication::multi_leader::{Conflicts, Context, Error, Event, Message, Node, Reply, Request};
use quorate_sim::{ClockPromise, DiskPromise, Faults, Promise, Run, Seeds, Violation};

use super::{Sites, Topology, converge, delete, put, rot, seeds, sites, view, written};
use crate::world::{Book, ask, book, run_for};

/// A merge: of two values, the greater.
fn greatest(one: &[u8], other: &[u8]) -> Bytes {
    Bytes::copy_from_slice(one.max(other))
}

/// Neither commutative nor idempotent: sites agree because they all give it the same values.
fn listed(_: &[u8], values: &[Bytes]) -> Bytes {
    values.join(&b',').into()
}

/// What was read of a key last, at whatever site.
fn last_read(book: &Book<Node>, wanted: &str) -> Context {
    let book = book.borrow();
    let read = book.replies.iter().rev().find_map(|(_, request, reply, _)| match (request, reply) {
        (Request::Read { key }, Ok(Reply::Read(seen))) if key == wanted => Some(seen.context.clone()),
        _ => None,
    });
    read.unwrap_or_default()
}

/// As an operator does: writes anew what no other site has.
fn replace_rotten(world: &mut Sites, book: &Book<Node>, count: u64) -> Result<(), Violation> {
    run_for(world, Duration::from_secs(10))?;
    let (keys, before) = (written(book), book.borrow().replies.len());
    for site in 1..=count {
        view(world, book, site, &keys)?;
    }
    let is_damaged = |(site, request, reply, _): &(NodeId, Request, _, _)| match (request, reply) {
        (Request::Read { key }, Err(Error::Damaged)) => Some((site.get(), key.clone())),
        _ => None,
    };
    let damaged: Vec<_> = book.borrow().replies[before..].iter().filter_map(is_damaged).collect();
    for (site, key) in damaged {
        ask(world, site, put(&String::from_utf8_lossy(&key), "anew"));
    }
    Ok(())
}

/// A key that is written over and never removed.
const KEPT: &str = "kept";

/// Writes and removals everywhere, crashes, lost disks, and everything that a network does.
fn chaos(run: &mut Run, plant: impl Fn(&Book<Node>)) -> Result<(), Violation> {
    let book = book();
    plant(&book);
    let swarm = &mut run.swarm;
    let count = swarm.pick("sites", &[3u64, 4, 5]);
    let topology = swarm.pick("topology", &[Topology::Mesh, Topology::Star, Topology::Ring, Topology::Line]);
    let (removed_max, batch) =
        (swarm.pick("removed", &[65_536, 8, 0]), swarm.pick("batch", &[256 << 10, 1024]));
    // The less patient sites are, the sooner they forget what others may not have heard of.
    let patience = Duration::from_millis(swarm.pick("patience", &[1000, 10]));
    let conflicts = swarm.pick("conflicts", &["last", "keep", "merge", "resolve"]);
    let (wipes, rots) = (swarm.chance("wipes", 300_000), swarm.chance("rots", 500_000));
    let jump_max = Duration::from_secs(3600);
    let clocks = ClockPromise { skew_max: Duration::from_millis(200), drift_ppm_max: 1000, jump_max };
    let disks = DiskPromise { stalls: true, ..DiskPromise::default() };
    let promise = Promise { clocks, disks, ..Promise::default() };
    let faults = Faults::draw_within(swarm, &promise);
    let mut rng = swarm.rng().fork();
    let mut world = sites(run, count, &book, move |site| {
        let mut config = topology.links(count, site);
        (config.removed_max, config.batch_bytes_max) = (removed_max, batch);
        (config.idle, config.resend_after) = (patience, patience);
        config.conflicts(match conflicts {
            "keep" => Conflicts::Keep,
            "merge" => Conflicts::Merge(greatest),
            "resolve" => Conflicts::Resolve(listed),
            _ => Conflicts::LastWriter,
        })
    })?;
    world.unleash(faults);
    let (mut down, mut wiped) = (None, BTreeMap::new());
    for step in 0..120u64 {
        for site in 1..=count {
            // Keys that everybody fights for, and some of each site's own.
            let shared = format!("shared/{}", rng.index(6));
            let request =
                if rng.chance(250_000) { delete(&shared) } else { put(&shared, &format!("{step}/{site}")) };
            ask(&mut world, site, request);
            ask(&mut world, site, put(&format!("own/{site}/{step}"), "there"));
        }
        // Whoever has read the key somewhere writes over that elsewhere. Nobody removes it.
        let (reader, writer) = (rng.range(1..count + 1), rng.range(1..count + 1));
        ask(&mut world, reader, Request::Read { key: KEPT.into() });
        let seen = Some(Box::new(last_read(&book, KEPT)));
        ask(
            &mut world,
            writer,
            Request::Write { key: KEPT.into(), value: Some(step.to_string().into()), seen },
        );
        // The first writes of a key may be nowhere else yet.
        if rots && step > 30 && rng.chance(100_000) {
            let key = if rng.chance(300_000) { KEPT.to_owned() } else { format!("shared/{}", rng.index(6)) };
            rot(&world, rng.range(1..count + 1), &key);
        }
        match down {
            None if wipes && rng.chance(10_000) => {
                let site = rng.range(1..count + 1);
                book.borrow_mut().wiped.insert(NodeId::new(site));
                world.crash(NodeId::new(site))?;
                wiped.insert(site, step);
                down = Some((site, step));
            }
            Some((site, since)) if step > since + 10 => {
                world.start(NodeId::new(site))?;
                down = None;
            }
            _ => {}
        }
        run_for(&mut world, Duration::from_millis(30))?;
    }
    world.heal()?;
    if rots {
        replace_rotten(&mut world, &book, count)?;
    }
    let view = converge(&mut world, &book, count)?;
    for (key, seen) in &view {
        let expected = match conflicts {
            "merge" => seen.values.iter().max().cloned(),
            "resolve" if seen.values.len() > 1 => Some(listed(key, &seen.values)),
            _ => seen.values.last().cloned(),
        };
        if seen.value != expected || seen.values.len() > 1 && conflicts == "last" {
            return Err(Violation::new("readers see what settles a conflict", format!("{key:?}: {seen:?}")));
        }
    }
    if wiped.is_empty() && !view.contains_key(KEPT.as_bytes()) {
        return Err(Violation::new("what was acknowledged is kept", "nobody has removed it"));
    }
    // What was acknowledged is everywhere, but for what was on a disk that is gone.
    let book = book.borrow();
    let acknowledged = book.replies.iter().filter_map(|(site, request, reply, _)| match (request, reply) {
        (Request::Write { key, .. }, Ok(Reply::Written)) => Some((site.get(), key)),
        _ => None,
    });
    for (site, key) in acknowledged {
        let text = String::from_utf8_lossy(key).into_owned();
        let Some(step) = text.strip_prefix("own/").and_then(|own| own.split('/').nth(1)?.parse::<u64>().ok())
        else {
            continue;
        };
        let kept = wiped.get(&site).is_none_or(|last| step > *last);
        if kept && !view.contains_key(key) {
            return Err(Violation::new("what was acknowledged is kept", format!("{text} is gone")));
        }
    }
    Ok(())
}

#[test]
fn sites_converge_whatever_happens() {
    seeds(0..60).check(|run| chaos(run, |_| {}));
}

#[test]
fn a_seed_takes_the_same_course_twice() {
    seeds(0..4).check_twice(|run| chaos(run, |_| {}));
}

/// The lowest seed that finds a planted bug.
fn caught(name: &str, plant: fn(&Book<Node>)) {
    let seeds = Seeds::exactly(0..400, "cargo test").with_shrink_runs(0);
    let failure = seeds.run(|run| chaos(run, plant)).expect_err("it is caught");
    println!("{name}: seed {}, {}", failure.seed, failure.violation);
}

/// A disk is replaced, and has the number of the lost one. What is written once the others have been heard is not taken for old.
#[test]
fn a_site_goes_on_behind_what_others_know_of_it() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| Topology::Mesh.links(2, site))?;
        for key in 0..10 {
            ask(&mut world, 1, put(&format!("old/{key}"), "there"));
        }
        run_for(&mut world, Duration::from_secs(3))?;
        book.borrow_mut().same_store = true;
        book.borrow_mut().wiped.insert(NodeId::new(1));
        world.crash(NodeId::new(1))?;
        world.start(NodeId::new(1))?;
        run_for(&mut world, Duration::from_secs(3))?;
        ask(&mut world, 1, put("new", "there"));
        let view = converge(&mut world, &book, 2)?;
        assert_eq!(view.len(), 11, "{:?}", view.keys());
        assert!(book.borrow().events.iter().any(|(_, event)| matches!(event, Event::Rewound { .. })));
        Ok(())
    });
}

#[test]
fn an_origin_that_is_used_again_after_a_wipe_is_caught() {
    caught("the lost disk's identity is used again", |book| book.borrow_mut().same_store = true);
}

#[test]
fn a_claim_to_know_what_was_not_sent_is_caught() {
    caught("knowledge claimed before all has come", |book| {
        book.borrow_mut().tamper = Some(|message| {
            if let Message::Pull { place: Some(place), known, .. } = message {
                // As if the place in the list were a number of writes.
                let _ = known.raise(place.store, place.position);
            }
        });
    });
}
