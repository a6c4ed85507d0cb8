use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_partition::router::{CallError, Config, MapSource, Route, Router};
use quorate_partition::{BoxError, ClusterId, Delta, Error, NodeId, PartitionMap, Redirect, Scheme};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::{map_on, n, p};

struct Authority {
    map: Mutex<PartitionMap>,
    delay: Duration,
    fetches: AtomicU32,
}

struct Source(Arc<Authority>);

impl MapSource for Source {
    async fn fetch(&self, since: u64) -> Result<Delta, BoxError> {
        self.0.fetches.fetch_add(1, SeqCst);
        let delta = self.0.map.lock().unwrap().delta_since(since);
        sleep(self.0.delay).await;
        Ok(delta)
    }
}

fn router(map: &PartitionMap, delay_ms: u64) -> (Router<Source>, Arc<Authority>) {
    let delay = Duration::from_millis(delay_ms);
    let authority = Arc::new(Authority { map: Mutex::new(map.clone()), delay, fetches: AtomicU32::new(0) });
    (Router::new(map.clone(), Source(authority.clone()), Config::default()).unwrap(), authority)
}

/// Returns the nodes that were asked. The last one served the request.
async fn call(
    router: &Router<Source>,
    key: &[u8],
    serve: impl Fn(&Route) -> Result<(), Redirect>,
) -> Result<Vec<u64>, CallError<Infallible>> {
    let mut asked = Vec::new();
    let send = |route: Route| {
        asked.push(route.node.get());
        std::future::ready(Ok(serve(&route)))
    };
    router.call(key, send).await.map(|()| asked)
}

fn only(owner: u64, otherwise: Redirect) -> impl Fn(&Route) -> Result<(), Redirect> {
    move |route| if route.node == n(owner) { Ok(()) } else { Err(otherwise.clone()) }
}

#[tokio::test(start_paused = true)]
async fn redirect_with_a_descriptor_works_before_the_authority_knows() {
    let mut map = map_on([[1]]);
    let (router, authority) = router(&map, 0);
    map.split(p(1), b"m").unwrap();
    map.set_replicas(p(2), [2]).unwrap();
    let serve = |route: &Route| map.check(route.node, b"z", route.partition.epoch()).map(drop);
    assert_eq!(call(&router, b"z", serve).await.unwrap(), [1, 2]);
    assert_eq!(authority.fetches.load(SeqCst), 0);
    router.refresh().await.unwrap();
    assert_eq!(call(&router, b"z", serve).await.unwrap(), [2]);
    assert_eq!(router.route(b"a").node, n(1));
}

#[tokio::test(start_paused = true)]
async fn older_descriptors_and_deltas_are_ignored() {
    let mut map = map_on([[1]]);
    let (router, _) = router(&map, 0);
    let (old, old_delta) = (map.lookup(b"").clone(), map.set_replicas(p(1), [4]).unwrap());
    map.set_replicas(p(1), [2, 3]).unwrap();
    router.apply(&map.delta_since(0)).unwrap();
    router.apply(&old_delta).unwrap();
    assert_eq!(call(&router, b"k", only(3, Redirect::Stale(vec![old]))).await.unwrap(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_stale_calls_share_one_fetch() {
    let (router, authority) = router(&map_on([[1]]), 50);
    authority.map.lock().unwrap().set_replicas(p(1), [2]).unwrap();
    let calls = (0..500).map(|_| router.clone());
    let calls = calls
        .map(|router| async move { call(&router, b"k", only(2, Redirect::Stale(vec![]))).await.unwrap() });
    assert_eq!(JoinSet::from_iter(calls).join_all().await, [[1, 2]; 500]);
    assert_eq!(authority.fetches.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn many_redirects_lead_to_a_refresh() {
    let (router, authority) = router(&map_on([[1]; 100]), 0);
    let mut map = map_on([[1]; 100]);
    (1..=100).for_each(|id| drop(map.set_replicas(p(id), [2]).unwrap()));
    *authority.map.lock().unwrap() = map.clone();
    for key in 0..100 {
        call(&router, &[key], |route| map.check(route.node, &[key], route.partition.epoch()).map(drop))
            .await
            .unwrap();
    }
    assert_eq!((&*router.map(), authority.fetches.load(SeqCst)), (&map, 1));
}

#[tokio::test(start_paused = true)]
async fn fetches_keep_their_distance() {
    let (router, _) = router(&map_on([[1]]), 0);
    let start = Instant::now();
    for _ in 0..11 {
        router.refresh().await.unwrap();
    }
    assert_eq!(start.elapsed(), Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn waiter_takes_over_a_dropped_fetch() {
    let (router, authority) = router(&map_on([[1]]), 50);
    authority.map.lock().unwrap().set_replicas(p(1), [2]).unwrap();
    let waiter = async {
        sleep(Duration::from_millis(1)).await;
        router.refresh().await
    };
    let (dropped, waited) = tokio::join!(timeout(Duration::from_millis(20), router.refresh()), waiter);
    assert!(dropped.is_err() && waited.is_ok());
    assert_eq!(router.route(b"k").node, n(2));
}

#[tokio::test(start_paused = true)]
async fn another_caller_takes_over_an_unpolled_refresh_promptly() {
    let (router, authority) = router(&map_on([[1]]), 50);
    let mut unpolled = [Box::pin(router.refresh()), Box::pin(router.refresh())];
    for refresh in &mut unpolled {
        assert!(timeout(Duration::from_millis(1), refresh).await.is_err());
    }
    authority.map.lock().unwrap().set_replicas(p(1), [2]).unwrap();
    timeout(Duration::from_millis(30 + 50), router.refresh()).await.unwrap().unwrap();
    for refresh in unpolled {
        refresh.await.unwrap();
    }
    assert_eq!((router.route(b"k").node, authority.fetches.load(SeqCst)), (n(2), 2));
}

#[tokio::test(start_paused = true)]
async fn a_slow_fetch_that_is_polled_is_not_taken_over() {
    let (router, authority) = router(&map_on([[1]]), 1900);
    tokio::try_join!(router.refresh(), router.refresh()).unwrap();
    assert_eq!(authority.fetches.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn leader_is_followed_and_remembered() {
    let (router, authority) = router(&map_on([[1, 2, 3]]), 0);
    let start = Instant::now();
    assert_eq!(call(&router, b"k", only(3, Redirect::NotLeader(Some(n(3))))).await.unwrap(), [1, 3]);
    assert_eq!(call(&router, b"k", only(3, Redirect::Unavailable)).await.unwrap(), [3]);
    assert_eq!(call(&router, b"k", only(2, Redirect::NotLeader(Some(n(9))))).await.unwrap(), [3, 1, 2]);
    assert_eq!((start.elapsed(), authority.fetches.load(SeqCst)), (Duration::ZERO, 0));
}

#[tokio::test(start_paused = true)]
async fn dead_replicas_lead_to_a_refresh() {
    let (router, authority) = router(&map_on([[1, 2]]), 0);
    authority.map.lock().unwrap().set_replicas(p(1), [3]).unwrap();
    assert_eq!(call(&router, b"k", only(3, Redirect::Unavailable)).await.unwrap(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn redirect_loop_backs_off_and_ends() {
    let (router, _) = router(&map_on([[1, 2]]), 0);
    let start = Instant::now();
    let result = call(&router, b"k", |route| Err(Redirect::NotLeader(Some(n(3 - route.node.get()))))).await;
    assert!(matches!(result, Err(CallError::Redirects { redirects: 17, refresh: None, .. })));
    assert!((2..5).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn hung_or_foreign_source_is_reported() {
    for (delay_ms, cluster, cause) in [(1 << 40, 0, "deadline"), (0, 7, "cluster")] {
        let (router, authority) = router(&map_on([[1]]), delay_ms);
        *authority.map.lock().unwrap() = map_on([[1]]).with_cluster(ClusterId::new(cluster));
        let result = call(&router, b"k", only(2, Redirect::Stale(vec![]))).await;
        let Err(CallError::Redirects { refresh: Some(error), .. }) = result else { panic!("{result:?}") };
        assert!(std::error::Error::source(&error).unwrap().to_string().contains(cause));
    }
}

#[tokio::test(start_paused = true)]
async fn request_with_unknown_outcome_is_not_sent_again() {
    let (router, _) = router(&map_on([[1, 2]]), 0);
    for node in [1, 2] {
        let result = router.call(b"k", |route| async move { Err::<Result<(), _>, NodeId>(route.node) }).await;
        assert!(matches!(result, Err(CallError::Request(failed)) if failed == n(node)));
    }
}

#[tokio::test(start_paused = true)]
async fn failed_requests_do_not_pin_an_outdated_map() {
    let (router, authority) = router(&map_on([[1]]), 0);
    authority.map.lock().unwrap().set_replicas(p(1), [2]).unwrap();
    let send = |route: Route| async move { if route.node == n(2) { Ok(Ok(())) } else { Err("timed out") } };
    assert!(router.call(b"k", send).await.is_err());
    assert!(router.call(b"k", send).await.is_ok());
}

#[test]
fn invalid_config_names_its_field() {
    let (mut config, (_, authority)) = (Config::default(), router(&map_on([[1]]), 0));
    config.backoff_max = Duration::ZERO;
    let error = Router::new(map_on([[1]]), Source(authority), config).unwrap_err();
    assert!(matches!(error, Error::Config(ref invalid) if invalid.field() == "backoff_max"));
}

/// Five nodes, of which node 0 is dead.
fn slots() -> (Router<Source>, impl Iterator<Item = [u8; 4]>) {
    let replicas =
        (0..16_384_u32).map(|slot| (slot.to_be_bytes(), [0, 1, 2].map(|next| u64::from(slot + next) % 5)));
    (
        router(&PartitionMap::new(Scheme::HashSlots(16_384), replicas).unwrap(), 0).0,
        (0..20_000_u32).map(u32::to_be_bytes),
    )
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_avoided_for_all_partitions_until_it_answers_again() {
    for answer in [Err("timed out"), Ok(Err(Redirect::Unavailable))] {
        let ((router, keys), mut asked) = (slots(), 0);
        for key in keys {
            let send = |route: Route| {
                asked += u32::from(route.node == n(0));
                std::future::ready(if route.node == n(0) { answer.clone() } else { Ok(Ok(())) })
            };
            let _ = router.call(&key, send).await;
        }
        assert_eq!(asked, 1);
        sleep(Config::default().avoid_for).await;
        for key in slots().1.take(100) {
            asked += u32::from(call(&router, &key, |_| Ok(())).await.unwrap() == [0]);
        }
        assert!(asked > 10, "{asked}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_is_called_once() {
    let (router, authority) = router(&map_on([[1, 2, 3], [1, 2, 3], [1, 2, 3]]), 0);
    (1..=3).for_each(|id| drop(authority.map.lock().unwrap().set_replicas(p(id), [2, 3, 4]).unwrap()));
    let mut asked = Vec::new();
    for key in 0..3 {
        asked.extend(call(&router, &[key], only(2, Redirect::Unavailable)).await.unwrap());
        sleep(Config::default().avoid_for).await;
    }
    assert_eq!(asked, [1, 2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_that_was_the_only_replica_of_many_partitions_is_called_once() {
    let (router, authority) = router(&map_on([[1]; 43]), 5);
    for id in 1..=43 {
        authority.map.lock().unwrap().set_replicas(p(id), [2]).unwrap();
    }
    let removed_calls = Arc::new(AtomicU32::new(0));
    let request = |key: u8| {
        let router = router.clone();
        let removed_calls = removed_calls.clone();
        async move {
            let send = |route: Route| {
                let is_removed = route.node == n(1);
                removed_calls.fetch_add(is_removed.into(), SeqCst);
                std::future::ready(if is_removed { Err("connection refused") } else { Ok(Ok(())) })
            };
            router.call(&[key], send).await.is_ok()
        }
    };
    assert!(!request(0).await);
    let served = JoinSet::from_iter((1..43).map(request)).join_all().await;
    assert_eq!(served, [true; 42]);
    assert_eq!(removed_calls.load(SeqCst), 1);
    assert_eq!(authority.fetches.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_source_that_hangs_does_not_keep_calls_from_a_node_that_has_recovered() {
    let (router, _) = router(&map_on([[1], [1]]), 60_000);
    router.call(&[0], async |_| Err::<Result<(), _>, _>("timed out")).await.unwrap_err();
    let mut served = Vec::new();
    for _ in 0..4 {
        sleep(Config::default().avoid_for).await;
        served.push(timeout(Duration::from_millis(100), call(&router, &[1], |_| Ok(()))).await.is_ok());
    }
    assert_eq!(served, [false, true, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_its_caller_times_out_counts_against_the_node() {
    let ((router, _), mut served) = (router(&map_on([[0, 1, 2]]), 0), 0);
    for _ in 0..100 {
        let send = async |route: Route| {
            sleep(Duration::from_secs(if route.node == n(0) { 60 } else { 0 })).await;
            Ok::<_, Infallible>(Ok(()))
        };
        served += u32::from(timeout(Duration::from_secs(1), router.call(b"k", send)).await.is_ok());
    }
    assert_eq!(served, 99);
}

#[tokio::test(start_paused = true)]
async fn an_avoided_node_is_asked_if_no_other_can_serve() {
    for otherwise in [Redirect::NotLeader(Some(n(1))), Redirect::NotLeader(None), Redirect::Stale(vec![])] {
        let (router, _) = router(&map_on([[1, 2, 3]]), 0);
        assert!(router.call(b"k", async |_| Err::<Result<(), _>, _>("timed out")).await.is_err());
        assert!(call(&router, b"k", only(1, otherwise)).await.unwrap().len() <= 5);
    }
}

#[tokio::test(start_paused = true)]
async fn a_redirect_from_another_cluster_is_refused() {
    let (router, _) = router(&map_on([[1]]).with_cluster(1.into()), 0);
    let mut theirs = map_on([[1]]).with_cluster(2.into());
    theirs.set_replicas(p(1), [1, 5]).unwrap();
    let serve = |route: &Route| {
        let answer = theirs.check(route.node, b"k", route.partition.epoch());
        answer.map(drop).map_err(|redirect| Redirect::decode(&redirect.encode()).unwrap())
    };
    let error = call(&router, b"k", serve).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("request not executed: node 1 belongs to cluster {}; check its address", theirs.cluster())
    );
    assert_eq!(router.route(b"k").partition.epoch(), 1);
}
