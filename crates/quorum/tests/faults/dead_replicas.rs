//! What a dead replica costs the other nodes, without a failure detector.

use quorate_quorum::keyspace::Context;
use tokio::time::{Instant, sleep};

use super::*;

#[tokio::test(start_paused = true)]
async fn at_most_one_causal_write_waits_for_a_replica_that_has_just_died() {
    let network = Network::new();
    let mut stores = network.bootstrap(&[1, 2, 3, 4, 5].map(disk), &view(5)).await;
    stores.pop().unwrap().shutdown().await;
    let carts = stores[0].causal(CARTS).unwrap();
    let mut slow = 0;
    for key in 0..120 {
        let start = Instant::now();
        carts.put(key.to_string(), "milk", &Context::default()).await.unwrap();
        slow += usize::from(start.elapsed() >= Duration::from_millis(10));
    }
    assert!(slow <= 1, "{slow} writes waited");
}

#[tokio::test(start_paused = true)]
async fn no_causal_write_waits_for_a_replica_that_has_been_down_for_a_while() {
    let network = Network::new();
    let mut stores = network.bootstrap(&[1, 2, 3, 4, 5].map(disk), &view(5)).await;
    stores.pop().unwrap().shutdown().await;
    network.links.crash(NodeId::new(5));
    sleep(Duration::from_secs(60)).await;
    for key in 0..120 {
        let carts = stores[key % 4].causal(CARTS).unwrap();
        let start = Instant::now();
        carts.put(key.to_string(), "milk", &Context::default()).await.unwrap();
        assert_eq!(carts.get(key.to_string()).await.unwrap().values, ["milk"]);
        assert!(start.elapsed() < Duration::from_millis(10), "key {key} took {:?}", start.elapsed());
    }
}
