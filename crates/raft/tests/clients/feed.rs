//! The change feed, on members and clients.

use futures_util::{FutureExt, StreamExt};
use quorate_raft::feed::{FeedError, Subscription};
use tokio::time::timeout;

use super::*;

async fn through(subscription: &mut Subscription<u64>, last: u64) -> Vec<u64> {
    let mut events = Vec::new();
    while events.last() < Some(&last) {
        // Cancelled calls must lose nothing.
        if let Ok(batch) = timeout(SECOND / 7, subscription.next()).await {
            events.extend(batch.unwrap().events);
        }
    }
    events
}

#[tokio::test(start_paused = true)]
async fn each_event_arrives_once_and_in_order_across_leader_changes() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    let subscriptions =
        [client.subscribe(0), client.subscribe(0).with_keys("even"), cluster.node(1).subscribe(0)];
    let followers = subscriptions.map(|mut it| tokio::spawn(async move { through(&mut it, 40).await }));
    for _ in 0..10 {
        let leader = cluster.leader().await;
        client.propose(1).await.unwrap();
        cluster.cut(leader, Cut::Both);
        client.propose(3).await.unwrap();
        cluster.cut(leader, Cut::None);
    }
    for (follower, step) in followers.into_iter().zip([1, 2, 1]) {
        assert_eq!(follower.await.unwrap(), Vec::from_iter((step..=40).step_by(step as usize)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_all_events_of_its_command_and_names_where_to_resume() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    for amount in [3001, 0, 1] {
        client.propose(amount).await.unwrap();
    }
    let batch = client.subscribe(1).with_keys("odd").next().await.unwrap();
    assert_eq!(batch.events, Vec::from_iter((1..=3001).step_by(2)));
    assert_eq!(cluster.node(2).subscribe(batch.index + 1).next().await.unwrap().events, [3002]);
    assert!(timeout(5 * SECOND, client.subscribe(u64::MAX).next()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_slow_subscriber_gets_a_gap_and_resynchronises() {
    let mut cluster = CounterService::formed(|config, _| config.feed_bytes_max = 1000).await;
    let (client, node) = (cluster.client(100), cluster.node(1));
    let slow =
        [client.query_and_subscribe(0).await.unwrap().1, node.read_and_subscribe(|_| ()).await.unwrap().1];
    for _ in 0..20 {
        node.propose(1).await.unwrap();
    }
    for subscription in slow {
        assert!(matches!(
            subscription.into_stream().collect::<Vec<_>>().await[..],
            [Err(FeedError::Gap { .. })]
        ));
    }
    let resynchronise = async {
        (client.query_and_subscribe(0).await.unwrap(), node.read_and_subscribe(|it| it.0).await.unwrap())
    };
    let ((((remote, _), mut on_client), (local, mut on_node)), _) =
        tokio::join!(resynchronise, node.propose(1));
    node.propose(1).await.unwrap();
    assert_eq!(through(&mut on_client, 22).await, Vec::from_iter(remote + 1..=22));
    assert_eq!(through(&mut on_node, 22).await, Vec::from_iter(local + 1..=22));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_a_gap_on_its_member_and_a_client_asks_the_others() {
    let mut cluster = CounterService::formed(|config, _| config.snapshot_keep_entries = 0).await;
    cluster.node(1).transfer_leadership(1).await.unwrap();
    let mut on_member = cluster.node(3).subscribe(0);
    assert!(on_member.next().now_or_never().is_none());
    cluster.cut(3, Cut::Both);
    sleep(2 * SECOND).await;
    cluster.node(1).propose(2).await.unwrap();
    cluster.node(1).snapshot().await.unwrap();
    cluster.cut(3, Cut::None);
    assert!(matches!(on_member.next().await, Err(FeedError::Gap { .. })));
    cluster.node(1).transfer_leadership(3).await.unwrap();
    let client = Client::<Counter>::connect(cluster.join(100), "memory:3").unwrap();
    assert_eq!(client.subscribe(0).next().await.unwrap().events, [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_members_subscription_ends_after_the_last_event() {
    let cluster = CounterService::formed(|_, _| {}).await;
    let subscription = tokio::spawn(cluster.node(1).subscribe(0).into_stream().collect::<Vec<_>>());
    cluster.node(1).propose(1).await.unwrap();
    cluster.node(1).shutdown().await;
    assert!(matches!(subscription.await.unwrap()[..], [Ok(_), Err(FeedError::Stopped)]));
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_is_far_behind_misses_nothing_and_delays_no_other() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    let (mut slow, mut current) = (client.subscribe(0), client.subscribe(0).with_keys("odd"));
    slow.start();
    for last in (1000..=20_000).step_by(1000) {
        client.propose(1000).await.unwrap();
        assert_eq!(through(&mut current, last - 1).await.len(), 500);
    }
    let mut late = client.subscribe(0).with_keys("even");
    let (all, even, _) =
        tokio::join!(through(&mut slow, 20_002), through(&mut late, 20_002), client.propose(2));
    assert!(all.into_iter().eq(1..=20_002) && even.into_iter().eq((2..=20_002).step_by(2)));
    assert_eq!(through(&mut current, 20_001).await, [20_001]);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_that_follows_another_joins_the_shared_poll_without_a_pause() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
    let client = cluster.client(100);
    let mut quiet = client.subscribe(0).with_keys("other");
    quiet.start();
    let mut from = 0;
    for total in 1..=10 {
        let mut next = client.subscribe(from).with_keys(if total % 2 == 0 { "even" } else { "odd" });
        next.start();
        sleep(SECOND / 1000).await;
        client.propose(1).await.unwrap();
        let committed = tokio::time::Instant::now();
        let batch = next.next().await.unwrap();
        assert_eq!(batch.events, [total]);
        // The clock is paused, so only timers count.
        assert!(committed.elapsed() < SECOND / 200, "{:?} for {total}", committed.elapsed());
        from = batch.index + 1;
        drop(next);
        sleep(SECOND / 1000).await;
    }
}
