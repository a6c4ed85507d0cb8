//! Retransmission to replicas that are slow to answer.

use std::time::Duration;

use quorate_core::{Core, NodeId, Time};
use quorate_quorum::Level;
use quorate_quorum::config::Start;
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Input, Message};

use crate::cluster::{LATEST, SansIoCluster, key, plain};

/// The messages and bytes that an operation sends to two silent replicas in its five seconds.
fn traffic(action: Action) -> (u64, u64) {
    let mut cluster = SansIoCluster::new(3, 1, plain);
    cluster.run_for(Duration::from_secs(1));
    cluster.cut = vec![(1, 2), (1, 3)];
    (cluster.sent, cluster.sent_bytes) = (0, 0);
    cluster.call(1, &key(LATEST, "k"), action).expect_err("no quorum answers");
    (cluster.sent, cluster.sent_bytes)
}

#[test]
fn resends_back_off() {
    let (messages, _) = traffic(Action::Read { level: Level::QUORUM });
    assert!((6..=20).contains(&messages), "{messages} messages");
}

#[test]
fn a_large_value_is_not_resent_to_a_silent_replica() {
    let (_, bytes) = traffic(large_put());
    assert!((1_000_000..1_010_000).contains(&bytes), "{bytes} bytes");
}

fn large_put() -> Action {
    Action::Put { level: Level::QUORUM, value: Some(vec![0; 500_000].into()), context: Context::default() }
}

/// Gives each node an ordered uplink of limited speed, which all its messages share.
struct Uplinks {
    bits_per_second: u32,
    busy: [Time; 5],
    queue: Vec<(Time, NodeId, NodeId, bytes::Bytes)>,
}

impl Uplinks {
    fn run_until(&mut self, cluster: &mut SansIoCluster, is_done: impl Fn(&SansIoCluster) -> bool) {
        let limit = cluster.now + Duration::from_secs(300);
        while !is_done(cluster) {
            assert!(cluster.now < limit, "no progress");
            for (from, to, bytes) in std::mem::take(&mut cluster.mail) {
                let busy = &mut self.busy[from.get() as usize];
                *busy = cluster.now.max(*busy)
                    + Duration::from_secs(bytes.len() as u64 * 8) / self.bits_per_second;
                self.queue.push((*busy, from, to, bytes));
            }
            cluster.sync_all();
            cluster.now += Duration::from_millis(1);
            let arrived: Vec<_>;
            (arrived, self.queue) =
                std::mem::take(&mut self.queue).into_iter().partition(|(at, ..)| *at <= cluster.now);
            for (_, from, to, bytes) in arrived {
                cluster.input(
                    to,
                    Input::Message { from, message: Message::decode(bytes).expect("what was sent") },
                );
            }
            for node in cluster.hosts.keys().copied().collect::<Vec<_>>() {
                if cluster.hosts[&node]
                    .node
                    .as_ref()
                    .and_then(Core::deadline)
                    .is_some_and(|at| at <= cluster.now)
                {
                    cluster.input(node, Input::Deadline);
                }
            }
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn writes_reads_and_state_transfer_send_large_values_about_once_on_slow_links() {
    for bits_per_second in [10_000_000, 1_000_000] {
        let mut cluster = SansIoCluster::new(3, 1, plain);
        let mut links = Uplinks { bits_per_second, busy: [Time::ZERO; 5], queue: Vec::new() };
        let mut run = |cluster: &mut SansIoCluster, node, action: Action| {
            for name in 0..10 {
                let key = key(LATEST, &name.to_string());
                let id = cluster.submit_within(node, &key, action.clone(), None, Duration::from_secs(30));
                links.run_until(cluster, |cluster| cluster.replies.contains_key(&id));
                assert_eq!(cluster.replies[&id].as_ref().err(), None, "{bits_per_second} bit/s");
            }
            links.run_until(cluster, |cluster| cluster.record(3, &key(LATEST, "9")).is_some());
            std::mem::take(&mut cluster.sent_bytes) / 500_000
        };
        assert_eq!(run(&mut cluster, 1, large_put()), 20);
        // Node 4 holds no replica, so each replica may send it the value.
        cluster.add(4, Start::Join);
        assert!(run(&mut cluster, 4, Action::Read { level: Level::QUORUM }) <= 30);
        cluster.wipe(3);
        cluster.start(3, Start::Join);
        links.run_until(&mut cluster, |cluster| {
            cluster.hosts[&NodeId::new(3)].node.as_ref().is_some_and(|node| node.status().is_full)
        });
        assert!(cluster.sent_bytes / 500_000 <= 22, "{} bytes", cluster.sent_bytes);
    }
}
