//! Golden hashes of fault schedules. A saved seed or reduction must replay in later releases, so never update
//! them.

use std::time::Duration;

use quorate_sim::{Faults, NodeId, Run, Seeds, Violation, World};

use crate::support::{Heard, Order, Scribe, ms};

/// Hashes 60 runs, with and without some of their faults.
fn hashes(scenario: fn(&mut Run) -> Result<(), Violation>) -> [u64; 2] {
    ["", "without-faults=cut.1,slow.0,crash.0-2,coup.0,pause.1"].map(|reduction| {
        let seeds =
            Seeds::exactly(0..60, "cargo test").with_reduction(reduction.parse().expect("a reduction"));
        seeds.run(scenario).expect("no invariant is violated").hash
    })
}

#[test]
fn world_fault_schedule_is_stable() {
    let hashes = hashes(|run| {
        let mut promise = quorate_sim::Promise::default();
        promise.disks.stalls = true;
        promise.down_max = run.swarm.pick("limited", &[false, true]).then_some(1);
        let faults = Faults::draw_within(&mut run.swarm, &promise);
        let mut world =
            World::new(&mut run.swarm, &run.trace, |start| Ok(Scribe::new(start, Heard::default())));
        (1..=4).try_for_each(|node| world.add(node))?;
        for turn in 0..200 {
            // The second call replaces the first one's schedule.
            if turn % 100 == 0 {
                world.unleash(faults.clone());
            }
            let node = NodeId::new(turn % 4 + 1);
            world.task(node, Duration::ZERO, Order::Send(turn % 3 + 1, "ping"));
            // A node is prominent until its deadline.
            world.task(node, Duration::ZERO, Order::WakeAt(turn * 30 + 100));
            world.run_until(world.now() + ms(30))?;
        }
        world.heal()
    });
    assert_eq!(hashes, [0x50b04e3d7dbac7aa, 0xf7ac1eabc67734d7]);
}

#[cfg(feature = "tokio")]
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn driver_fault_schedule_is_stable() {
    use std::sync::Arc;

    use quorate_sim::driver::{self, Boot, Plan, Program};
    use quorate_transport::{Handler, Message, ProtocolId, Registration, Transport};

    struct Pinger;
    impl Handler for Pinger {}
    impl Program for Pinger {
        type Node = (Arc<dyn Transport>, Arc<Registration>);

        async fn start(&self, boot: Boot) -> Result<Self::Node, String> {
            let registration = boot.transport.register(ProtocolId::USER, Arc::new(Self));
            Ok((boot.transport, Arc::new(registration.map_err(|error| error.to_string())?)))
        }

        fn prominent(&self, (transport, _): &Self::Node) -> bool {
            transport.local().node == NodeId::new(2)
        }
    }

    let hashes = hashes(|run| {
        let mut promise = driver::promise();
        promise.down_max = run.swarm.pick("limited", &[false, true]).then_some(1);
        let faults = Faults::draw_within(&mut run.swarm, &promise);
        driver::simulate(run, &Plan::default(), Pinger, async |cluster| {
            for turn in 0..100 {
                if turn % 50 == 0 {
                    cluster.unleash(faults.clone());
                }
                if let Some((transport, _)) = cluster.node(turn % 3 + 1) {
                    let to = NodeId::new((turn + 1) % 3 + 1);
                    // A send to a crashed node may fail.
                    let _ = transport.try_send(to, Message::new(ProtocolId::USER, vec![1]));
                }
                cluster.pass(ms(50)).await;
            }
            cluster.heal().await
        })
    });
    assert_eq!(hashes, [0x880c0ea3fcc9ad9, 0x295f759128529fe1]);
}
