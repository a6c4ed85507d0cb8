//! Typed values leave bincode only when the last node of release 0.1.1 is gone.

use std::sync::Arc;
use std::time::Duration;

use quorate_transport::MemoryNetwork;

#[tokio::test(start_paused = true)]
async fn typed_values_switch_their_encoding_after_the_last_upgrade() {
    let (network, directory) = (MemoryNetwork::new(1.into()), tempfile::tempdir().unwrap());
    macro_rules! start {
        ($version:ident, $node:expr) => {{
            use $version::*;
            let view = View::new(3, (1..=3_u64).map(|node| Member::new(node.into())));
            let mut config =
                Config::new($node.into(), view).keyspace(KeyspaceId::new(0), Keyspace::CONSENSUS);
            config.start = Start::Found;
            let storage = Redb::open(directory.path().join($node.to_string())).unwrap();
            let store = Store::start(Arc::new(network.join($node.into())), storage, config).await.unwrap();
            (store.consensus(KeyspaceId::new(0)).unwrap().typed::<u64>(), store)
        }};
    }
    let (mut olds, mut news) = (Vec::new(), Vec::new());
    for node in 1..=3_u64 {
        olds.push(start!(released, node));
    }
    olds[0].1.filled().await.unwrap();
    olds[0].0.set("untouched", &7).await.unwrap();
    olds[0].0.set("count", &4).await.unwrap();
    for node in (1..=3_u64).rev() {
        assert_eq!(olds[0].0.get("count").await, Ok(Some(node + 1)));
        olds.pop().unwrap().1.shutdown().await;
        news.push(start!(current, node));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(news.iter().all(|(_, store)| store.writes_self_describing() == olds.is_empty()));
        assert_eq!(news[0].0.compare_and_set("count", Some(&(node + 1)), Some(&node)).await, Ok(true));
    }
    let numbers = &news[0].0;
    assert_eq!((numbers.count_bincode().await, numbers.rewrite_bincode().await), (Ok(1), Ok(1)));
    assert_eq!((numbers.count_bincode().await, numbers.get("untouched").await), (Ok(0), Ok(Some(7))));
}
