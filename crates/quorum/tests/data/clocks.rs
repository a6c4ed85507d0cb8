//! Clocks that are stepped and corrected, also while a node runs.

use quorate_core::Outcome;
use quorate_quorum::Level;
use quorate_quorum::error::{Error, Refusal, StoreError};
use quorate_quorum::level::Sloppy;

use super::*;

const HOUR: i64 = 3600;

impl Cluster {
    async fn restart_with_clock(&mut self, node: u64, seconds_ahead: i64) {
        self.stop(node).await;
        self.set_clock(node, seconds_ahead);
        self.start(node, Start::Join).await;
    }

    async fn sign_in(&self) {
        self.sessions(1).at(Level::ALL).put_with_ttl("ada", "session", 600 * SECOND).await.unwrap();
    }

    async fn is_signed_in(&self, node: u64) -> bool {
        self.sessions(node).get("ada").await.unwrap().is_some()
    }

    async fn without_sessions(nodes: u64, seconds_ahead: &[i64]) -> Self {
        let mut cluster = Self::stopped(nodes);
        cluster.has_sessions = false;
        for (node, seconds) in (1..=nodes).zip(seconds_ahead) {
            cluster.set_clock(node, *seconds);
            cluster.start(node, Start::Found).await;
        }
        cluster.ready().await;
        sleep(5 * SECOND).await;
        cluster
    }

    /// Node 2 writes a field, and node 1 writes it concurrently, 2 s later.
    async fn assert_that_the_later_field_wins(&self) {
        let orders = |node| self.store(node).map(ORDERS).unwrap().at(Level::ONE);
        self.network.isolate(NodeId::new(2));
        orders(2).insert("ada", "address", "old").await.unwrap();
        sleep(2 * SECOND).await;
        orders(1).insert("ada", "address", "new").await.unwrap();
        self.network.heal_all();
        let order = orders(1).at(Level::ALL).get("ada").await.unwrap();
        assert_eq!(order.get_all("address").len(), 2);
        assert_eq!(order.get("address").unwrap(), "new");
    }
}

#[tokio::test(start_paused = true)]
async fn a_corrected_clock_does_not_vouch_for_the_next_fast_one() {
    for is_corrected_in_a_partition in [false, true] {
        let mut cluster = Cluster::new(3).await;
        cluster.set_clock(3, HOUR);
        sleep(5 * SECOND).await;
        if is_corrected_in_a_partition {
            cluster.network.isolate(NodeId::new(3));
        }
        cluster.set_clock(3, 0);
        sleep(5 * SECOND).await;
        cluster.network.heal_all();
        sleep(10 * SECOND).await;
        cluster.sign_in().await;

        cluster.set_clock(2, HOUR);
        sleep(20 * SECOND).await;
        assert_eq!(cluster.healthy(), [true, false, true]);
        assert_eq!(cluster.sessions(2).put("bob", "session").await.unwrap_err().outcome(), Outcome::NotDone);
        assert!(cluster.is_signed_in(1).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_fast_clock_that_meets_only_a_non_member_deletes_nothing() {
    let mut cluster = Cluster::new(3).await;
    cluster.sign_in().await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    cluster.restart_with_clock(3, HOUR).await;
    cluster.start(4, Start::Join).await;
    sleep(60 * SECOND).await;
    cluster.restart_with_clock(3, 0).await;
    cluster.start(1, Start::Join).await;
    cluster.start(2, Start::Join).await;
    sleep(5 * SECOND).await;
    assert_eq!(cluster.sessions(1).at(Level::ALL).get("ada").await, Ok(Some("session".into())));
}

#[tokio::test(start_paused = true)]
async fn the_faster_of_two_clocks_hides_no_live_value_before_it_has_confirmed_its_lead() {
    for restarts in [false, true] {
        let mut cluster = Cluster::new(2).await;
        cluster.sign_in().await;
        if restarts {
            cluster.restart_with_clock(2, HOUR).await;
        } else {
            cluster.set_clock(2, HOUR);
        }
        for step in 0..30 {
            // The node cannot tell which clock is right, so the read may fail.
            assert_ne!(cluster.sessions(2).get("ada").await, Ok(None), "step {step}, restarts: {restarts}");
            sleep(SECOND / 10).await;
        }
        cluster.set_clock(2, 0);
        sleep(3 * SECOND).await;
        assert!(cluster.is_signed_in(2).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_with_a_slow_clock_stores_no_write() {
    for level in [Level::QUORUM, Level::ONE] {
        let mut cluster = Cluster::new(3).await;
        cluster.restart_with_clock(3, -HOUR).await;
        cluster.ready().await;
        for _ in 0..20 {
            let error = cluster.sessions(3).at(level).put("ada", "session").await.unwrap_err();
            assert_eq!(error.outcome(), Outcome::NotDone);
            sleep(SECOND / 10).await;
        }
        assert_eq!(cluster.stored_bytes(SESSIONS), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_from_a_fast_clock_loses_to_a_later_one() {
    for nodes in [2, 3] {
        let mut cluster = Cluster::new(nodes).await;
        cluster.restart_with_clock(2, HOUR).await;
        sleep(3 * SECOND).await;
        cluster.assert_that_the_later_field_wins().await;
    }
}

#[tokio::test(start_paused = true)]
async fn maps_follow_corrected_clocks_in_a_store_without_a_last_writer_keyspace() {
    let mut cluster = Cluster::without_sessions(3, &[0, -30, -30]).await;
    cluster.set_clock(2, 0);
    cluster.set_clock(3, 0);
    sleep(10 * SECOND).await;
    cluster.assert_that_the_later_field_wins().await;
}

#[tokio::test(start_paused = true)]
async fn a_fast_clock_wins_no_field_and_stays_healthy_in_a_store_without_a_last_writer_keyspace() {
    let cluster = Cluster::without_sessions(2, &[0, HOUR]).await;
    assert_eq!(cluster.healthy(), [true, true]);
    cluster.assert_that_the_later_field_wins().await;
}

#[tokio::test(start_paused = true)]
async fn no_expired_session_is_served_beside_a_dead_node_and_a_slow_clock() {
    let mut cluster = Cluster::new(3).await;
    cluster.sessions(1).at(Level::ALL).put_with_ttl("ada", "session", 60 * SECOND).await.unwrap();
    cluster.stop(3).await;
    cluster.restart_with_clock(1, 0).await;
    cluster.restart_with_clock(2, -HOUR).await;
    sleep(600 * SECOND).await;
    for node in [1, 2] {
        let read = cluster.sessions(node).get("ada").await;
        assert_eq!(read, Err(StoreError::Failed(Error::Refused(Refusal::Drift))), "node {node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_node_takes_no_write_until_its_clock_is_back_from_a_jump() {
    let mut cluster = Cluster::new(3).await;
    cluster.network.isolate(NodeId::new(3));
    sleep(10 * SECOND).await;
    let alone = cluster.sessions(3).at(Level::ONE);
    alone.put("ada", "before").await.unwrap();
    cluster.set_clock(3, HOUR);
    sleep(10 * SECOND).await;
    assert_eq!(alone.put("ada", "ahead").await, Err(StoreError::Failed(Error::Refused(Refusal::Drift))));
    cluster.set_clock(3, 0);
    sleep(2 * SECOND).await;
    alone.put("ada", "after").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_sole_member_takes_writes_after_a_restart_with_any_clock() {
    let mut cluster = Cluster::new(1).await;
    for (value, seconds_ahead) in [("a", 0), ("b", HOUR), ("c", -HOUR), ("d", 0)] {
        cluster.restart_with_clock(1, seconds_ahead).await;
        cluster.sessions(1).put("ada", value).await.unwrap();
        assert_eq!(cluster.sessions(1).get("ada").await, Ok(Some(value.into())));
    }
}

#[tokio::test(start_paused = true)]
async fn records_from_before_all_clocks_were_set_back_are_whole_once_their_time_has_come() {
    for replicas in 1..=3 {
        let mut cluster = Cluster::stopped(3);
        cluster.view.replicas = replicas;
        for node in 1..=3 {
            cluster.start(node, Start::Found).await;
        }
        cluster.ready().await;
        for key in 0..10 {
            cluster.sessions(1).put(key.to_string(), "old").await.unwrap();
        }
        for node in 1..=3 {
            cluster.set_clock(node, -5);
        }
        sleep(2 * SECOND).await;
        // A rejected write makes node 1 follow its clock again. The node coordinates none after that.
        let mut has_failed = false;
        for key in 10..15 {
            has_failed |= cluster.sessions(1).put(key.to_string(), "new").await.is_err();
        }
        assert!(has_failed, "{replicas} replicas");
        sleep(10 * SECOND).await;
        for key in 0..10 {
            let read = cluster.sessions(2).at(Level::ALL).get(key.to_string()).await;
            assert_eq!(read, Ok(Some("old".into())), "{replicas} replicas");
        }
        converge().await;
        let differences = cluster.store(1).progress().differences;
        converge().await;
        assert_eq!(cluster.store(1).progress().differences, differences, "{replicas} replicas");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sloppy_write_of_a_session_wins_over_an_earlier_one_from_a_fast_clock() {
    let mut cluster = Cluster::stopped(5);
    cluster.leads.insert(1, SECOND / 20);
    for node in 1..=5 {
        cluster.start(node, Start::Found).await;
    }
    cluster.ready().await;
    sleep(3 * SECOND).await;
    for step in 0..40 {
        let key = step.to_string();
        cluster.sessions(1).at(Level::ALL).put(key.clone(), "old").await.unwrap();
        let sessions = cluster.sessions(2 + step % 4).in_session(&cluster.store(2).session());
        sessions.put_sloppy(key.clone(), "new", Sloppy { nodes: 2 }).await.unwrap();
        assert_eq!(cluster.sessions(3).at(Level::ALL).get(key).await, Ok(Some("new".into())));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sloppy_write_of_a_session_needs_no_timestamp_from_a_silent_replica() {
    let mut cluster = Cluster::new(5).await;
    for node in 3..=5 {
        cluster.stop(node).await;
    }
    let mut hints = 0;
    for key in 0..20 {
        let sessions = cluster.sessions(1).in_session(&cluster.store(1).session());
        hints += sessions.put_sloppy(key.to_string(), "value", Sloppy { nodes: 2 }).await.unwrap().1;
    }
    assert!(hints > 0);
}

#[tokio::test(start_paused = true)]
async fn a_new_disk_gets_the_records_from_before_all_clocks_were_set_back() {
    for (nodes, seconds_back) in [(2, 20), (2, 70), (3, 55)] {
        let mut cluster = Cluster::new(nodes).await;
        if nodes == 3 {
            cluster.network.isolate(NodeId::new(3));
        }
        cluster.sessions(1).put("ada", "old").await.unwrap();
        for node in 1..=nodes {
            cluster.set_clock(node, -i64::from(seconds_back));
        }
        sleep(SECOND).await;
        cluster.network.heal_all();
        sleep(SECOND).await;
        // A peer rejects this write or the earlier one's hint, so node 1 follows its clock again.
        let _ = cluster.sessions(1).put("bob", "new").await;
        cluster.stop(2).await;
        cluster.disks.remove(&2);
        cluster.start(2, Start::Join).await;
        sleep((seconds_back + 30) * SECOND).await;
        let read = cluster.sessions(1).at(Level::ALL).get("ada").await;
        assert_eq!(read, Ok(Some("old".into())), "{nodes} nodes, {seconds_back} s");
    }
}

/// The two nodes confirm each other's clock, and so acknowledge a put from the future.
#[tokio::test(start_paused = true)]
async fn two_of_five_nodes_that_restart_cut_off_with_a_fast_clock_take_no_put() {
    for put_level in [Level::ONE, Level::QUORUM] {
        let mut cluster = Cluster::new(5).await;
        for inside in 1..=2 {
            for outside in 3..=5 {
                cluster.network.cut(NodeId::new(inside), NodeId::new(outside));
            }
        }
        cluster.restart_with_clock(1, HOUR).await;
        cluster.restart_with_clock(2, HOUR).await;
        sleep(3 * SECOND).await;
        // The two nodes are a quorum of some of these keys.
        for key in 0..20 {
            let refusal = cluster.sessions(1).at(put_level).put(key.to_string(), "old").await.unwrap_err();
            assert_eq!(refusal.outcome(), quorate_core::Outcome::NotDone);
            if cluster.sessions(1).at(put_level).get(key.to_string()).await.is_ok() {
                assert!(refusal.to_string().contains("too few peers have confirmed the clock"), "{refusal}");
            }
        }
        cluster.network.heal_all();
        sleep(2 * SECOND).await;
        for key in 0..20 {
            cluster.sessions(3).delete(key.to_string()).await.unwrap();
        }
    }
}
