//! A record that cannot be sent or merged delays only its own key.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_multi_leader::protocol::Node;
use quorate_multi_leader::{Config, Conflicts, Event};
use quorate_sim::Violation;
use quorate_storage::Storage;

use super::host::{ask, restart, run_for, site};
use super::{Sites, Topology, delete, has_event, put, rot, seeds, sites, values, view};
use crate::world::{Book, book};

const PAUSE: Duration = Duration::from_secs(6);

/// The readable keys of a site, as one word.
fn held(world: &mut Sites, book: &Book<Node>, site: u64) -> Result<String, Violation> {
    let keys: BTreeSet<Bytes> = ["a", "b", "c", "d", "e"].map(Bytes::from).into();
    Ok(view(world, book, site, &keys)?.keys().map(|key| key.escape_ascii().to_string()).collect())
}

/// Site 1 or 2 has a corrupt record of `b`, and cannot repair it while site 3 is dead. Site 2 has missed some
/// changes. It resynchronizes if `removed_max` is zero.
fn beside_a_dead_site(corrupt: u64, removed_max: u64) {
    seeds(0..6).check(|run| {
        let (book, restarts) = (book(), run.swarm.pick("restarts", &[0u64, 1, 2]));
        let mut world = sites(run, 3, &book, move |site| Config {
            removed_max,
            batch_bytes_max: 1024,
            ..Topology::Mesh.links(3, site).conflicts(Conflicts::Keep)
        })?;
        ["a", "b", "d"].into_iter().for_each(|key| _ = ask(&mut world, 1, put(key, "1")));
        run_for(&mut world, PAUSE)?;
        world.crash(NodeId::new(2))?;
        run_for(&mut world, PAUSE)?;
        // This value ends a message, so that the later changes need another.
        let long = "2".repeat(1024);
        for request in [put("b", "2"), put("c", &long), delete("a"), delete("d")] {
            ask(&mut world, 1, request);
            run_for(&mut world, Duration::from_secs(1))?;
        }
        world.crash(NodeId::new(3))?;
        run_for(&mut world, PAUSE)?;
        rot(&world, corrupt, "b");
        site(&world, corrupt).storage.clone().sync().expect("memory storage does not fail");
        world.start(NodeId::new(2))?;
        run_for(&mut world, PAUSE)?;
        if restarts > 0 {
            restart(&mut world, restarts)?;
        }
        ask(&mut world, 1, put("e", "2"));
        run_for(&mut world, PAUSE)?;
        assert_eq!(held(&mut world, &book, 2)?, if corrupt == 2 { "ce" } else { "bce" });
        assert!(has_event(&book, |event| matches!(event, Event::Damaged { key } if key == "b")));
        assert_eq!(has_event(&book, |event| matches!(event, Event::Comparing { .. })), removed_max == 0);
        world.start(NodeId::new(3))?;
        assert_eq!(values(&mut world, &book, 3)?, format!("b=2 c={long} e=2"));
        Ok(())
    });
}

#[test]
fn a_corrupt_record_at_the_sender_delays_no_other_change() {
    beside_a_dead_site(1, 65_536);
}

#[test]
fn a_corrupt_record_at_the_receiver_delays_no_other_change() {
    beside_a_dead_site(2, 65_536);
}

#[test]
fn a_resynchronization_passes_a_corrupt_record_at_the_sender() {
    beside_a_dead_site(1, 0);
}

#[test]
fn a_resynchronization_passes_a_corrupt_record_at_the_receiver() {
    beside_a_dead_site(2, 0);
}

#[cfg(feature = "driver")]
#[tokio::test(start_paused = true)]
async fn siblings_that_exceed_a_message_delay_only_their_key() {
    use std::sync::{Arc, Mutex};

    use quorate_core::{ClusterId, StoreId};
    use quorate_multi_leader::{Error, Handle, MULTI_LEADER_PROTOCOL, Site};
    use quorate_storage::SimulatedStorage;
    use quorate_transport::MemoryNetwork;

    for topology in [Topology::Star, Topology::Mesh, Topology::Line] {
        let (network, events) = (MemoryNetwork::new(ClusterId::new(1)), Arc::new(Mutex::new(Vec::new())));
        let mut sites = Vec::new();
        for site in 1..=5 {
            let (transport, events) = (Arc::new(network.join(NodeId::new(site))), Arc::clone(&events));
            let disk = SimulatedStorage::new(StoreId::new(site.into()));
            let config = topology.links(5, site).conflicts(Conflicts::Keep);
            let observer = move |event: &Event| events.lock().unwrap().push(event.clone());
            network.isolate(NodeId::new(site));
            sites.push(
                Site::start_observed(transport, MULTI_LEADER_PROTOCOL, disk, config, observer).await.unwrap(),
            );
        }
        for (byte, site) in (0..).zip(&sites) {
            site.put("large", vec![byte; 900_000]).await.unwrap();
        }
        network.heal_all();
        tokio::time::sleep(PAUSE).await;
        for (number, site) in sites.iter().enumerate() {
            site.put(number.to_string(), "later").await.unwrap();
        }
        tokio::time::sleep(PAUSE).await;
        for (site, number) in sites.iter().flat_map(|site| (0..5).map(move |number| (site, number))) {
            assert_eq!(site.get(number.to_string()).await, Ok(Some("later".into())), "{topology}: {site:?}");
        }
        if topology == Topology::Star {
            let names_key = |event: &Event| matches!(event, Event::Oversized { key, .. } if key == "large");
            for _ in 0..3 {
                events.lock().unwrap().clear();
                assert!(matches!(sites[1].catch_up_with(1, PAUSE).await, Err(Error::Behind { .. })));
                assert!(events.lock().unwrap().iter().any(names_key));
                assert!(sites.iter().all(|site| site.health().is_ok()));
            }
        }

        sites[0].put("large", "small").await.unwrap();
        tokio::time::sleep(PAUSE).await;
        events.lock().unwrap().clear();
        let resolved = sites[0].read("large").await.unwrap().values;
        assert!(resolved.contains(&"small".into()));
        for site in &sites {
            assert!(site.read("large").await.unwrap().values == resolved, "{topology}: {site:?}");
            for (peer, _) in site.status().links {
                site.catch_up_with(peer, PAUSE).await.unwrap();
            }
        }
        assert_eq!(*events.lock().unwrap(), []);
    }
}
