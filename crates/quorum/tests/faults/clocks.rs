//! A node whose wall clock is wrong.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use quorate_clocks::source::TimeSource;
use quorate_core::Outcome;
use quorate_quorum::Handle;
use tokio::time::sleep;

use super::*;

/// The network's clock, with an offset in milliseconds that the test can change.
#[derive(Clone)]
struct Skewed {
    wall: Wall,
    millis: Arc<AtomicI64>,
}

impl TimeSource for Skewed {
    fn now(&self) -> Time {
        let offset = self.millis.load(Relaxed) * 1_000_000;
        Time::from_nanos(self.wall.now().as_nanos().saturating_add_signed(offset))
    }
}

/// Three nodes, and the offsets of their clocks.
async fn cluster(network: &Network, offsets: [i64; 3]) -> (Vec<Store>, [Arc<AtomicI64>; 3]) {
    let offsets = offsets.map(|millis| Arc::new(AtomicI64::new(millis)));
    let mut stores = Vec::new();
    for (node, millis) in (1..).zip(&offsets) {
        let config = Config { start: Start::Found, ..config(node, &view(3)) };
        let wall = Skewed { wall: network.wall, millis: Arc::clone(millis) };
        stores.push(network.builder(&disk(node.into()), config).wall(wall).start().await.expect("it starts"));
    }
    sleep(NOTICED).await;
    (stores, offsets)
}

fn healthy(stores: &[Store]) -> Vec<bool> {
    stores.iter().map(|store| store.health().is_ok()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_fast_clock_is_unhealthy_and_both_messages_name_the_drift() {
    let (stores, offsets) = cluster(&Network::new(), [1000, 0, 0]).await;
    assert_eq!(healthy(&stores), [false, true, true]);
    let reason = stores[0].health().unwrap_err().to_string();
    assert!(reason.contains("clock drift of 1.0s"), "{reason}");

    let error = names(&stores[0]).put("key", "value").await.unwrap_err();
    assert!(error.to_string().contains("clock is 1.0s ahead"), "{error}");
    assert_eq!(error.outcome(), Outcome::NotDone);

    offsets[0].store(0, Relaxed);
    sleep(NOTICED).await;
    assert_eq!(healthy(&stores), [true; 3]);
    write_keys(&stores[0], Level::QUORUM).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_clock_that_differs_from_most_others_makes_its_node_unhealthy() {
    let (stores, offsets) = cluster(&Network::new(), [0; 3]).await;
    for (millis, expected) in [
        ([400, 0, 0], [true; 3]),
        ([0, 0, -400], [true; 3]),
        ([0, 0, -2000], [true, true, false]),
        ([2000, 0, -2000], [false, true, false]),
        ([5000, 5000, 5000], [true; 3]),
        ([5000, 6000, 5000], [true, false, true]),
    ] {
        for (offset, millis) in offsets.iter().zip(millis) {
            offset.store(millis, Relaxed);
        }
        sleep(NOTICED).await;
        assert_eq!(healthy(&stores), expected, "{millis:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_write_shows_that_the_other_clocks_were_set_back() {
    let (stores, offsets) = cluster(&Network::new(), [0; 3]).await;
    offsets[1].store(-1000, Relaxed);
    offsets[2].store(-1000, Relaxed);
    sleep(NOTICED).await;
    names(&stores[0]).put("key", "value").await.unwrap_err();
    sleep(NOTICED).await;
    assert_eq!(healthy(&stores), [false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn expiry_follows_the_clocks_after_all_were_set_back() {
    let (stores, offsets) = cluster(&Network::new(), [0; 3]).await;
    names(&stores[0]).put_with_ttl("key", "value", 2 * NOTICED).await.unwrap();
    for offset in &offsets {
        offset.store(-3_600_000, Relaxed);
    }
    sleep(3 * NOTICED).await;
    assert_eq!(names(&stores[0]).get("key").await, Ok(Some("value".into())));
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_slow_clock_is_unhealthy_also_beside_a_dead_node() {
    let (stores, offsets) = cluster(&Network::new(), [0; 3]).await;
    stores[1].shutdown().await;
    offsets[2].store(-2000, Relaxed);
    sleep(NOTICED).await;
    assert_eq!(healthy(&stores), [true, false, false]);
    let reason = stores[2].health().unwrap_err().to_string();
    assert!(reason.contains("clock drift of 2.0s: the node's clock is behind"), "{reason}");

    offsets[2].store(0, Relaxed);
    sleep(NOTICED).await;
    assert_eq!(healthy(&stores), [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_wrong_clock_is_ready() {
    let (stores, _) = cluster(&Network::new(), [2000, 0, -2000]).await;
    assert_eq!(healthy(&stores), [false, true, false]);
    for store in &stores {
        store.ready().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_stay_healthy_while_all_clocks_are_set_back() {
    let (stores, offsets) = cluster(&Network::new(), [0; 3]).await;
    for step in 1..=100 {
        for offset in &offsets {
            offset.store(-1000 * (step / 3), Relaxed);
        }
        sleep(Duration::from_millis(100)).await;
        assert_eq!(healthy(&stores), [true; 3], "step {step}");
    }
}

const NOTICED: Duration = Duration::from_secs(3);
