use bytes::Bytes;
use quorate_quorum::keyspace::KeyRange;

use super::*;

async fn keys(sessions: &LastWriter, range: impl Into<KeyRange>) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let mut rest = Some(range.into());
    while let Some(range) = rest {
        let page = sessions.scan_range(range, 2).await.unwrap();
        keys.extend(page.entries.into_iter().map(|(key, _)| key));
        rest = page.rest;
    }
    keys
}

#[tokio::test(start_paused = true)]
async fn a_scan_stays_within_its_prefix_or_range() {
    let cluster = Cluster::new(5).await;
    let sessions = cluster.sessions(1);
    for key in [&b"a"[..], b"b/", b"b/1", b"b/2", b"b/\xff", b"b0", b"c", b"\xff\xff"] {
        sessions.put(key, "value").await.unwrap();
    }
    assert_eq!(keys(&sessions, KeyRange::prefix("b/")).await, [&b"b/"[..], b"b/1", b"b/2", b"b/\xff"]);
    assert_eq!(keys(&sessions, KeyRange::prefix(&b"b/\xff"[..])).await, [&b"b/\xff"[..]]);
    assert_eq!(keys(&sessions, KeyRange::prefix(&b"\xff"[..])).await, [&b"\xff\xff"[..]]);
    assert_eq!(keys(&sessions, KeyRange::prefix("")).await.len(), 8);
    assert_eq!(keys(&sessions, KeyRange::prefix("c").starting_at("a")).await, ["c"]);
    assert_eq!(keys(&sessions, "a".."b/2").await, ["a", "b/", "b/1"]);
    assert_eq!(keys(&sessions, "b0"..="c").await, ["b0", "c"]);
    assert_eq!(keys(&sessions, .."b").await, ["a"]);
    assert!(keys(&sessions, "c".."a").await.is_empty());
}

#[cfg(feature = "typed")]
#[tokio::test(start_paused = true)]
async fn a_value_of_another_type_fails_only_itself() {
    let cluster = Cluster::new(3).await;
    let numbers = cluster.sessions(1).typed::<u32>();
    numbers.put("carts/a", &1).await.unwrap();
    cluster.sessions(1).typed::<String>().put("carts/b", &"text".to_owned()).await.unwrap();
    numbers.put("carts/c", &3).await.unwrap();
    let page = numbers.scan_range(KeyRange::prefix("carts/"), 10).await.unwrap();
    let values: Vec<_> = page.entries.iter().map(|(_, value)| value.clone().ok()).collect();
    assert_eq!(values, [Some(1), None, Some(3)]);
    assert!(page.entries[1].1.as_ref().unwrap_err().to_string().contains("carts/b"));
}

#[tokio::test(start_paused = true)]
async fn a_scan_of_a_data_type_leaves_out_empty_keys() {
    let cluster = Cluster::new(3).await;
    let carts = cluster.store(1).set(CARTS).unwrap();
    let views = cluster.store(1).counter(VIEWS).unwrap();
    for key in ["ada", "bob"] {
        carts.add(key, "book").await.unwrap();
        views.increment(key, 2).await.unwrap();
    }
    carts.remove("ada", "book").await.unwrap();
    views.increment("ada", -2).await.unwrap();
    assert_eq!(
        carts.scan_range(.., 10).await.unwrap().entries,
        [("bob".into(), carts.get("bob").await.unwrap())]
    );
    assert_eq!(views.scan_range(.., 10).await.unwrap().entries, [("bob".into(), Ok(2))]);
}
