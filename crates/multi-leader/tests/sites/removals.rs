//! Deleted keys stay deleted after some sites have evicted their tombstones.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_multi_leader::Conflicts;
use quorate_multi_leader::protocol::Request;

use super::host::{ask, run_for};
use super::{Topology, converge, delete, put, seeds, sites, stored, written};
use crate::world::book;

const PAUSE: Duration = Duration::from_secs(6);

#[test]
fn a_tombstone_is_kept_for_an_earlier_write_at_a_site_that_is_down() {
    seeds(0..10).check(|run| {
        let book = book();
        let mut world = sites(run, 3, &book, |site| {
            let mut config = Topology::Mesh.links(3, site);
            config.removed_max = if site == 1 { 0 } else { 8 };
            config
        })?;
        let [forgets, remembers, writes] = [1, 2, 3].map(NodeId::new);
        world.crash(forgets)?;
        world.crash(remembers)?;
        ask(&mut world, 3, put("key", "early"));
        run_for(&mut world, PAUSE)?;
        world.crash(writes)?;
        world.start(forgets)?;
        world.start(remembers)?;
        run_for(&mut world, PAUSE)?;
        ask(&mut world, 1, put("key", "late"));
        ask(&mut world, 1, delete("key"));
        run_for(&mut world, PAUSE)?;
        ask(&mut world, 1, put("other", "value"));
        run_for(&mut world, PAUSE)?;
        assert_eq!((stored(&world, 1), stored(&world, 2)), (2, 2));
        world.crash(remembers)?;
        world.start(writes)?;
        run_for(&mut world, PAUSE)?;
        world.start(remembers)?;
        let view = converge(&mut world, &book, 3)?;
        assert_eq!(view.into_keys().collect::<Vec<_>>(), ["other"]);
        Ok(())
    });
}

/// Its client has read the value at another site.
#[test]
fn a_tombstone_is_kept_until_the_version_that_it_replaces_arrives() {
    seeds(0..10).check(|run| {
        let book = book();
        let mut world = sites(run, 2, &book, |site| {
            let mut config = Topology::Line.links(2, site).conflicts(Conflicts::Keep);
            config.removed_max = 0;
            config
        })?;
        let [removes, writes] = [1, 2].map(NodeId::new);
        world.crash(removes)?;
        ask(&mut world, 2, put("key", "value"));
        run_for(&mut world, PAUSE)?;
        let seen = super::view(&mut world, &book, 2, &written(&book))?.remove(&b"key"[..]);
        let seen = Some(Box::new(seen.expect("it was written").context));
        world.crash(writes)?;
        world.start(removes)?;
        run_for(&mut world, PAUSE)?;
        ask(&mut world, 1, Request::Write { key: "key".into(), value: None, seen });
        run_for(&mut world, PAUSE)?;
        ask(&mut world, 1, put("other", "value"));
        run_for(&mut world, PAUSE)?;
        world.start(writes)?;
        let view = converge(&mut world, &book, 2)?;
        assert_eq!(view.into_keys().collect::<Vec<_>>(), ["other"]);
        run_for(&mut world, PAUSE)?;
        ask(&mut world, 1, put("other", "anew"));
        run_for(&mut world, PAUSE)?;
        assert_eq!(stored(&world, 1), 1, "then the tombstone is evicted");
        Ok(())
    });
}
