//! A node inside an application: its start, its calls, its jobs and its stop.

use std::future::pending;
use std::time::Duration;

use quorate::cluster::{Client, Cluster, Config, Error, Handle, Job, TestCluster};
use quorate::core::Schema;
use quorate::kv::Member;
use quorate::raft::{ApplyContext, SerdeStateMachine};
use quorate::resilience::rate_limit::Quota;
use quorate::transport::error::RpcError;
use quorate::transport::{CallError, ProtocolId, Rpc};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::fixture::soon;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn stores(count: usize) -> TestCluster<Member> {
    TestCluster::start(count, async |node: &Cluster| node.kv("kv").await).await.expect("it starts")
}

/// It does not implement `Queryable`.
#[derive(Default, Serialize, Deserialize)]
struct Total(u64);

impl SerdeStateMachine for Total {
    type Command = u64;
    type Response = ();
    const SCHEMA: Schema = Schema::exact();

    fn apply(&mut self, amount: u64, _: &ApplyContext) {
        self.0 += amount;
    }
}

#[tokio::test]
async fn a_local_node_needs_no_settings_and_keeps_its_data_on_a_new_port() {
    let directory = tempfile::tempdir().unwrap();
    for round in 1..=2 {
        let config = Config::local(directory.path());
        let secret = config.secret.clone();
        let cluster = Cluster::start(config).await.unwrap();
        let kv = cluster.kv("kv").await.unwrap();
        let total = cluster.state_machine("total", Total::default()).await.unwrap();
        soon(cluster.ready()).await.unwrap();
        total.propose(1_u64).await.unwrap();
        assert_eq!(total.read(|total| total.0).await.unwrap(), round);

        let client = Client::new("local", cluster.address().unwrap(), secret).unwrap();
        client.kv("kv").unwrap().put("round", round.to_string()).await.unwrap();
        assert_eq!(kv.get("round").await.unwrap().unwrap().value, round.to_string());
        cluster.stop().await.unwrap();
    }
    assert_ne!(Config::random_secret(), Config::random_secret());
}

#[tokio::test(start_paused = true)]
async fn the_timers_of_a_local_node_leave_it_half_of_200_ms() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let start = Instant::now();
        let cluster = Cluster::start(Config::local(directory.path())).await.unwrap();
        cluster.kv("kv").await.unwrap();
        soon(cluster.ready()).await.unwrap();
        assert!(start.elapsed() <= SECOND / 10, "{:?}", start.elapsed());
        cluster.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn each_member_can_call_each_member_including_itself() {
    const WHO: Rpc<Duration, u64> = Rpc::named(ProtocolId::USER);
    let cluster = stores(3).await;
    for number in 0..3 {
        let id = cluster.node(number).node_id().get();
        let answer = move |_, delay| async move {
            sleep(delay).await;
            Ok(id)
        };
        cluster.node(number).serve(WHO, answer).unwrap();
        assert!(matches!(cluster.node(number).serve(WHO, answer), Err(Error::Start { .. })));
    }
    let leader = cluster.node(cluster.leader().await.unwrap()).node_id();
    for node in (0..3).map(|number| cluster.node(number)) {
        assert_eq!(node.leader(), Some(leader));
        let members = node.members().await.unwrap().nodes;
        assert_eq!(members.len(), 3);
        for member in members {
            assert_eq!(node.call(WHO, member.id, &Duration::ZERO).await, Ok(member.id.get()));
            let late = node.call(WHO.within(SECOND), member.id, &(2 * SECOND)).await;
            assert_eq!(late, Err(RpcError::Call(CallError::DeadlineExceeded { sent: true })));
        }
    }
    let node = cluster.node(0);
    node.shutdown().await;
    assert_eq!(node.leader(), None);
    assert!(matches!(node.members().await, Err(Error::Members { .. })));
    let closed = node.call(WHO, node.node_id(), &Duration::ZERO).await;
    assert!(matches!(closed, Err(RpcError::Call(CallError::NotSent(_)))));
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_is_replaced_and_catches_up() {
    let cluster = stores(3).await;
    let first = cluster.leader().await.unwrap();
    cluster.isolate(first);
    cluster.app((first + 1) % 3).put("key", "value").await.unwrap();
    assert_ne!(cluster.leader().await.unwrap(), first);
    cluster.heal();
    cluster.ready().await.unwrap();
    assert!(cluster.app(first).get("key").await.unwrap().is_some());
    assert!(cluster.client().kv("kv").unwrap().get("key").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_job_and_a_dropped_lock_pass_on_at_once_when_their_node_stops() {
    let (started, mut starts) = mpsc::unbounded_channel();
    let start_app = async move |node: &Cluster| {
        let kv = node.kv("kv").await?;
        let (started, number) = (started.clone(), node.node_id().get() as usize - 1);
        let task = move |_| {
            started.send(number).expect("the test listens");
            pending()
        };
        node.start_job(&kv, Job::singleton("job", task))?;
        Ok::<_, Error>(kv)
    };
    let cluster = TestCluster::start(3, start_app).await.unwrap();
    let holder = soon(starts.recv()).await.unwrap();
    let lock = cluster.app(holder).lock("lock", 30 * SECOND).await.unwrap();

    let stopped = Instant::now();
    drop(lock);
    cluster.node(holder).shutdown().await;
    assert_ne!(soon(starts.recv()).await.unwrap(), holder);
    cluster.app((holder + 1) % 3).lock("lock", 30 * SECOND).await.unwrap().release().await.unwrap();
    assert!(stopped.elapsed() < SECOND, "{:?}", stopped.elapsed());
    let late = cluster.node(holder).start_job(cluster.app(holder), Job::singleton("late", |_| pending()));
    assert!(matches!(late, Err(Error::Stopping)));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_all_stop_wait_for_each_others_applications_and_no_longer() {
    let cluster = stores(3).await;
    let start = Instant::now();
    let stop = async |number: usize, drain: Duration| {
        let application = async {
            sleep(drain).await;
            cluster.app(number).put("key", "value").await
        };
        cluster.node(number).run_until(application).await.unwrap().unwrap();
    };
    tokio::join!(stop(0, Duration::ZERO), stop(1, SECOND), stop(2, 3 * SECOND));
    assert!(start.elapsed() < 5 * SECOND, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_while_a_member_that_stays_needs_the_node() {
    let mut cluster = stores(3).await;
    cluster.stop(0).await;
    let start = Instant::now();
    let meanwhile = async {
        sleep(5 * SECOND).await;
        let reason = cluster.node(1).health().unwrap_err();
        assert!(!reason.is_stopped() && reason.to_string() == "the node is stopping");
        assert!(matches!(cluster.node(1).ready().await, Err(Error::Stopping)));
        cluster.app(2).put("key", "value").await.unwrap();
    };
    tokio::join!(cluster.node(1).stop(), meanwhile).0.unwrap();
    assert!((20 * SECOND..23 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_application_that_does_not_end_is_cancelled() {
    let cluster = stores(1).await;
    let node = cluster.node(0);
    let stopping = node.stopping();
    let (result, ..) = tokio::join!(node.run_until(pending::<()>()), stopping, node.shutdown());
    assert!(matches!(result, Err(Error::NotDrained { .. })));
}

#[tokio::test(start_paused = true)]
async fn the_members_share_a_rate_limit() {
    let quota = Quota::new(1, 3_600 * SECOND, 6).unwrap();
    let start = async move |node: &Cluster| {
        assert!(matches!(node.rate_limiter("api", quota).await, Err(Error::Members { .. })));
        node.state_machine("total", Total::default()).await?;
        node.rate_limiter("api", quota).await
    };
    let mut cluster = TestCluster::start(3, start).await.unwrap();
    // The limit holds from the moment that the nodes are ready.
    let limiters = [0, 1, 2].map(|number| cluster.app(number).clone());
    let mut admitted = 0;
    for limiter in limiters.iter().cycle().take(30) {
        assert_eq!(limiter.limiters().status().members.len(), 3);
        admitted += u32::from(limiter.check("alice").await.is_ok());
    }
    assert_eq!(admitted, 6);
    let node = cluster.node(0).clone();
    let again = tokio::spawn(async move { node.rate_limiter("api", quota).await }).await.unwrap();
    assert!(again.unwrap().check("alice").await.is_err());

    // The limiters stop with their node, which hands its buckets to the others.
    let key = (0_u64..).find(|key| limiters[0].owner(key) == cluster.node(2).node_id()).unwrap();
    limiters[0].check(&key).await.unwrap();
    cluster.stop(2).await;
    assert!(limiters[2].limiters().health().is_err_and(|why| why.is_stopped()));
    let mut admitted = 0;
    for _ in 0..10 {
        admitted += u32::from(limiters[0].check(&key).await.is_ok());
    }
    assert_eq!(admitted, 5);
    tokio::time::sleep(SECOND).await;
    assert_eq!(limiters[0].limiters().status().problems.len(), 1);
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_local_node_starts_a_service_that_is_added_above_the_others() {
    let directory = tempfile::tempdir().unwrap();
    for (services, round) in [(&["orders"][..], 1), (&["users", "orders"], 2)] {
        let cluster = Cluster::start(Config::local(directory.path())).await.unwrap();
        for name in services {
            let kv = cluster.kv(name).await.unwrap();
            soon(kv.put(format!("key {round}"), "value")).await.unwrap();
            assert_eq!(kv.get("key 1").await.unwrap().is_some(), *name == "orders");
        }
        soon(cluster.ready()).await.unwrap();
        cluster.stop().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_holds_on_a_network_as_slow_as_round_trip_says() {
    let round_trip = Duration::from_millis(150);
    let start_app = async |node: &Cluster| {
        node.kv("kv").await?;
        node.rate_limiter("api", Quota::new(1, 3600 * SECOND, 1).unwrap()).await
    };
    let cluster =
        TestCluster::start_with(3, |config| config.round_trip = round_trip, start_app).await.unwrap();
    cluster.set_round_trip(round_trip);
    let mut admitted = 0;
    for node in 0..3 {
        admitted += usize::from(cluster.app(node).check("user").await.is_ok());
    }
    assert_eq!(admitted, 1);
}

#[tokio::test(start_paused = true)]
async fn a_stop_lets_open_calls_finish_and_refuses_further_ones_as_not_done() {
    const WAIT: Rpc<Duration, ()> = Rpc::named(ProtocolId::USER);
    let cluster = stores(3).await;
    let kv = cluster.app(0).clone();
    let answer = move |_, delay| {
        let kv = kv.clone();
        async move {
            sleep(delay).await;
            kv.put("key", "value").await.expect("the store outlasts the call");
            Ok(())
        }
    };
    cluster.node(0).serve(WAIT, answer).unwrap();
    let call_at = async |time: Duration, delay: Duration| {
        sleep(time).await;
        cluster.node(1).call(WAIT.within(5 * SECOND), cluster.node(0).node_id(), &delay).await
    };
    let stop = async {
        sleep(SECOND).await;
        cluster.node(0).shutdown().await
    };
    let (open, late, _) =
        tokio::join!(call_at(Duration::ZERO, 3 * SECOND), call_at(2 * SECOND, Duration::ZERO), stop);
    assert_eq!(open, Ok(()));
    assert_eq!(late.unwrap_err().outcome(), quorate::core::Outcome::NotDone);
}
