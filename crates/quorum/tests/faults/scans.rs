//! Key scans and typed values.

use quorate_quorum::error::Error;
use quorate_quorum::keyspace::Context;

use super::*;

async fn scan_all(names: &LastWriter, limit: usize) -> Vec<bytes::Bytes> {
    let (mut keys, mut next) = (Vec::new(), Some(bytes::Bytes::new()));
    while let Some(from) = next {
        let page = names.scan(from, limit).await.expect("enough members are up");
        assert!(
            page.entries.len() <= limit.max(1)
                && page.entries.iter().all(|(key, value)| value.starts_with(key))
        );
        keys.extend(page.entries.into_iter().map(|(key, _)| key));
        next = page.next;
    }
    keys
}

#[tokio::test(start_paused = true)]
async fn a_scan_returns_each_live_key_once_in_order_despite_a_stale_or_dead_member() {
    let (network, disks) = (Network::new(), [1, 2, 3, 4, 5].map(disk));
    let stores = network.bootstrap(&disks, &view(5)).await;
    let key = |number: usize| bytes::Bytes::from(format!("{number:03}"));
    let put = async |number| {
        let value = [&key(number)[..], &vec![0; number % 7 * 1000]].concat();
        names(&stores[0]).put(key(number), value).await.unwrap();
    };
    for number in 0..100 {
        put(number).await;
    }
    network.links.isolate(NodeId::new(2));
    for number in 0..100 {
        put(100 + number).await;
        if number % 3 > 0 {
            names(&stores[0]).delete(key(number)).await.unwrap();
        }
    }
    network.links.heal_all();
    network.links.isolate(NodeId::new(1));
    let live: Vec<_> = (0..200).filter(|number| *number >= 100 || number % 3 == 0).map(key).collect();
    for limit in [0, 7, usize::MAX] {
        assert_eq!(scan_all(&names(&stores[1]), limit).await, live, "pages of {limit}");
    }
    network.links.isolate(NodeId::new(3));
    let unanswered = Error::Unanswered { answered: 3, needed: 4 };
    assert_eq!(names(&stores[1]).scan("", 10).await, Err(unanswered.into()));
    assert!(names(&stores[1]).at(Level::ONE).scan("", 10).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn scans_return_siblings_and_consensus_values() {
    let stores = Network::new().bootstrap(&[disk(1)], &view(1)).await;
    let (carts, locks) = (stores[0].causal(CARTS).unwrap(), stores[0].consensus(LOCKS).unwrap());
    for value in ["book", "pen"] {
        carts.put("", value, &Context::default()).await.unwrap();
        locks.set(value, "held").await.unwrap();
    }
    locks.delete("book").await.unwrap();
    assert_eq!(carts.scan("", 10).await.unwrap().entries, [("".into(), carts.get("").await.unwrap())]);
    assert_eq!(locks.scan("", 10).await.unwrap().entries, [("pen".into(), "held".into())]);
}

#[cfg(feature = "typed")]
#[tokio::test(start_paused = true)]
async fn typed_handles_reject_values_that_do_not_decode() {
    use quorate_quorum::error::StoreError;
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Sparse {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        field: Vec<u8>,
    }
    let stores = Network::new().bootstrap(&[disk(1)], &view(1)).await;
    assert!(matches!(
        names(&stores[0]).typed().put("key", &Sparse { field: Vec::new() }).await,
        Err(StoreError::Codec(_))
    ));
    assert_eq!(names(&stores[0]).get("key").await, Ok(None));
    names(&stores[0]).put("key", "text").await.unwrap();
    assert!(matches!(names(&stores[0]).typed::<u64>().get("key").await, Err(StoreError::Codec(_))));

    let counters = stores[0].consensus(LOCKS).unwrap().typed::<u64>();
    assert_eq!(counters.compare_and_set("count", None, Some(&1)).await, Ok(true));
    assert_eq!(counters.compare_and_set("count", Some(&2), Some(&3)).await, Ok(false));
    assert_eq!(counters.scan("", 10).await.unwrap().entries, [("count".into(), 1)]);
    let carts = stores[0].causal(CARTS).unwrap().typed::<Vec<u8>>();
    carts.put("cart", &vec![1, 2], &Context::default()).await.unwrap();
    assert_eq!(carts.get("cart").await.unwrap().0, [[1, 2]]);
}
