use quorate_core::Outcome;
use quorate_quorum::Level;
use quorate_quorum::error::{Error, StoreError};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_renewed_value_outlives_its_first_expiry() {
    let cluster = Cluster::new(3).await;
    cluster.sessions(1).put_with_ttl("renewed", "ada", 10 * SECOND).await.unwrap();
    cluster.sessions(1).put_with_ttl("kept", "bob", 10 * SECOND).await.unwrap();
    sleep(Duration::from_millis(9_900)).await;
    cluster.sessions(2).put_with_ttl("renewed", "ada", 10 * SECOND).await.unwrap();
    cluster.sessions(2).put("kept", "bob").await.unwrap();
    sleep(9 * SECOND).await;
    assert_eq!(cluster.sessions(3).get("renewed").await, Ok(Some("ada".into())));
    sleep(Duration::from_millis(1_100)).await;
    assert_eq!(cluster.sessions(3).get("renewed").await, Ok(None));
    let page = cluster.sessions(3).scan_range(.., 10).await.unwrap();
    assert_eq!(page.entries, [("kept".into(), "bob".into())]);
}

#[tokio::test(start_paused = true)]
async fn an_unread_value_frees_its_space_also_after_a_restart() {
    let mut cluster = Cluster::new(3).await;
    cluster.sessions(1).put_with_ttl("ada", vec![7; 10_000], 10 * SECOND).await.unwrap();
    for node in 1..=3 {
        cluster.restart(node).await;
    }
    assert!(cluster.stored_bytes(SESSIONS) > 10_000);
    sleep(12 * SECOND).await;
    assert!(cluster.stored_bytes(SESSIONS) < 100);
    sleep(2 * GRACE).await;
    assert_eq!(cluster.stored_bytes(SESSIONS), 0);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_missed_the_expiring_write_brings_no_older_value_back() {
    let cluster = Cluster::new(3).await;
    cluster.sessions(1).at(Level::ALL).put("ada", "old").await.unwrap();
    cluster.network.isolate(NodeId::new(3));
    cluster.sessions(1).put_with_ttl("ada", "new", SECOND).await.unwrap();
    sleep(3 * GRACE).await;
    cluster.network.mend_all();
    assert_eq!(cluster.sessions(3).get("ada").await, Ok(None));
    sleep(2 * GRACE).await;
    assert_eq!(cluster.stored_bytes(SESSIONS), 0);
}

#[tokio::test(start_paused = true)]
async fn a_value_that_a_faster_clock_has_expired_does_not_come_back() {
    let mut cluster = Cluster::new(3).await;
    cluster.leads.insert(3, Duration::from_millis(400));
    cluster.restart(3).await;
    cluster.sessions(1).put_with_ttl("ada", "value", 10 * SECOND).await.unwrap();
    sleep(Duration::from_millis(9_700)).await;
    assert_eq!(cluster.sessions(1).get("ada").await, Ok(Some("value".into())));
    assert_eq!(cluster.sessions(3).get("ada").await, Ok(None));
    assert_eq!(cluster.sessions(1).get("ada").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn one_wrong_clock_deletes_nothing() {
    let mut cluster = Cluster::new(3).await;
    for key in 0..10 {
        cluster.sessions(1).put_with_ttl(key.to_string(), "value", 3600 * SECOND).await.unwrap();
    }
    cluster.leads.insert(3, 86_400 * SECOND);
    cluster.stop(3).await;
    cluster.start(3, Start::Join).await;
    converge().await;
    for key in 0..10 {
        cluster.sessions(3).get(key.to_string()).await.unwrap();
        assert_eq!(cluster.sessions(1).get(key.to_string()).await, Ok(Some("value".into())));
    }
}

#[tokio::test(start_paused = true)]
async fn a_ttl_out_of_range_is_rejected() {
    let cluster = Cluster::new(3).await;
    for ttl in [Duration::ZERO, Duration::MAX] {
        let result = cluster.sessions(1).put_with_ttl("ada", "value", ttl).await;
        assert!(matches!(result, Err(StoreError::Failed(Error::Invalid { field: "ttl", .. }))));
    }
}

/// Three nodes, of which the third has a clock that is an hour behind.
async fn with_a_slow_clock() -> Cluster {
    let mut cluster = Cluster::stopped(3);
    cluster.leads = [(1, HOUR), (2, HOUR)].into();
    for node in 1..=3 {
        cluster.start(node, Start::Found).await;
    }
    cluster.ready().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_value_that_is_written_through_a_slow_clock_lives_for_its_ttl() {
    let cluster = with_a_slow_clock().await;
    cluster.sessions(3).put_with_ttl("ada", "value", 10 * SECOND).await.unwrap();
    sleep(9 * SECOND).await;
    assert_eq!(cluster.sessions(1).get("ada").await, Ok(Some("value".into())));
    sleep(2 * SECOND).await;
    assert_eq!(cluster.sessions(1).get("ada").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn an_expired_value_is_not_read_through_a_slow_clock() {
    let cluster = with_a_slow_clock().await;
    cluster.sessions(1).put_with_ttl("ada", "value", 10 * SECOND).await.unwrap();
    assert_eq!(cluster.sessions(3).get("ada").await, Ok(Some("value".into())));
    sleep(Duration::from_millis(10_100)).await;
    assert_eq!(cluster.sessions(3).get("ada").await, Ok(None));
}

/// Once the node knows that its clock is wrong, it stores nothing.
#[tokio::test(start_paused = true)]
async fn a_write_that_a_slow_clock_makes_lose_is_not_acknowledged() {
    let cluster = with_a_slow_clock().await;
    cluster.sessions(1).put_with_ttl("ada", "value", 10 * SECOND).await.unwrap();
    let slow = cluster.sessions(3);
    for (wait, outcome) in [(SECOND / 100, Outcome::Unknown), (2 * SECOND, Outcome::NotDone)] {
        sleep(wait).await;
        for result in [slow.put_with_ttl("ada", "value", HOUR).await, slow.delete("ada").await] {
            let error = result.unwrap_err();
            assert!(error.to_string().contains("clock is 3600.0s behind"), "{error}");
            assert_eq!(error.outcome(), outcome);
        }
    }
}

/// The node has yet to confirm that its clock is wrong.
#[tokio::test(start_paused = true)]
async fn a_write_through_a_slow_clock_may_lose_to_a_concurrent_one() {
    let cluster = with_a_slow_clock().await;
    let right = cluster.sessions(1);
    let slow = cluster.sessions(3).at(Level::ALL);
    right.put("first", "value").await.unwrap();
    slow.put("second", "value").await.unwrap();

    let results = tokio::join!(right.put("ada", "right"), slow.put("ada", "slow"));
    assert_eq!(results, (Ok(()), Ok(())));
    assert_eq!(right.get("ada").await, Ok(Some("right".into())));
}

#[tokio::test(start_paused = true)]
async fn a_fast_clock_hides_no_value() {
    let mut cluster = Cluster::new(3).await;
    cluster.sessions(1).put_with_ttl("ada", "value", 60 * SECOND).await.unwrap();
    cluster.leads.insert(3, HOUR);
    cluster.stop(3).await;
    cluster.start(3, Start::Join).await;
    sleep(5 * SECOND).await;
    assert_eq!(cluster.sessions(3).get("ada").await, Ok(Some("value".into())));
}

#[cfg(feature = "typed")]
#[tokio::test(start_paused = true)]
async fn a_rewrite_of_bincode_keeps_an_expiry() {
    let mut cluster = Cluster::new(3).await;
    cluster.stop(1).await;
    let transport = Arc::new(cluster.network.join(NodeId::new(1)));
    let builder = Store::builder(transport, cluster.disks[&1].clone(), cluster.config(1, Start::Join));
    let wall = Wall { started: cluster.started, lead: Duration::ZERO };
    cluster.stores.insert(1, builder.wall(wall).self_describing_values(false).start().await.unwrap());
    cluster.ready().await;
    cluster.sessions(1).typed::<u32>().put_with_ttl("ada", &7, 10 * SECOND).await.unwrap();

    cluster.restart(1).await;
    let sessions = cluster.sessions(1).at(Level::ALL).typed::<u32>();
    sessions.rewrite_bincode_while_idle().await.unwrap();
    assert_eq!(sessions.get("ada").await, Ok(Some(7)));
    sleep(10 * SECOND).await;
    assert_eq!(sessions.get("ada").await, Ok(None));
}

const HOUR: Duration = Duration::from_secs(3600);
