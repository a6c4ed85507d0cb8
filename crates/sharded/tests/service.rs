//! What a user of the crate sees.

use std::sync::Arc;
use std::time::Duration;

use quorate_sharded::handle::{Checkable, Outcome};
use quorate_sharded::{
    Client, ClientConfig, Context, Error, Event, Handle, NodeId, NodeState, Shard, Status, raft,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::cluster::ShardedCluster;
use crate::store::{Command, Newer, NewerCommand, Store, config, ms};

#[tokio::test(start_paused = true)]
async fn new_nodes_get_their_share_of_replicas_and_leaders_in_their_zones() {
    let mut cluster = ShardedCluster::new(3, |config| {
        config.raft.seed.as_mut().unwrap().zone = Some((config.raft.node.get() % 3).to_string())
    })
    .await;
    cluster.split(12).await;
    for node in 4..=6 {
        cluster.start(node).await;
    }
    let led = |status: &Status, node| status.ranges.iter().filter(|range| range.leader == Some(node)).count();
    let status = cluster
        .until(|status| status.nodes.iter().all(|node| node.replicas == 6 && led(status, node.id) == 2))
        .await;
    assert!(
        status.ranges.iter().all(|it| it
            .partition
            .replicas()
            .iter()
            .map(|node| 1 << (node.get() % 3))
            .sum::<u32>()
            == 7)
    );
}

#[tokio::test(start_paused = true)]
async fn a_lost_range_is_named_and_repaired_once_one_of_its_nodes_returns() {
    let mut cluster = ShardedCluster::new(5, |_| {}).await;
    cluster.split(5).await;
    let status = cluster.until(|status| status.nodes.iter().all(|node| node.replicas == 3)).await;
    let [first, second, third] =
        <[NodeId; 3]>::try_from(status.ranges[0].partition.replicas()).unwrap().map(NodeId::get);
    let mut events = cluster.servers[&third].events();
    cluster.kill(first).await;
    cluster.kill(second).await;
    let is_whole = |range: &quorate_sharded::RangeStatus| {
        range.partition.replicas().iter().all(|it| ![first, second].contains(&it.get()))
    };
    let status =
        cluster.until(|status| status.ranges.iter().all(|range| is_whole(range) == range.has_majority)).await;
    assert!(status.ranges.iter().any(is_whole) && status.node(first).unwrap().state == NodeState::Dead);
    while !matches!(events.next().await.unwrap().unwrap(), Event::RangeUnavailable(range) if range.start().is_empty())
    {
    }
    let error = cluster.client.query("00", ()).await.unwrap_err();
    assert!(error.outcome() == Outcome::NotDone && error.to_string().contains("range p1 "), "{error}");
    assert!(!error.to_string().contains("retry"), "{error}");
    let client = cluster.servers[&third].client();
    assert!(matches!(client.drain(first).await, Err(Error::DrainBlocked { .. })));

    cluster.start(second).await;
    cluster.until(|status| status.node(first).unwrap().state == NodeState::Removed).await;
    assert_eq!(cluster.client.query("00", ()).await.unwrap().0["00"].bytes, 400);
    cluster.start(first).await;
    assert!(cluster.servers[&first].stopped().await.to_string().contains("was drained and cannot return"));
}

#[tokio::test(start_paused = true)]
async fn a_range_that_split_beside_a_dead_node_gives_it_a_vote_when_it_returns() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    cluster.kill(3).await;
    cluster.split(2).await;
    cluster.start(3).await;
    sleep(ms(5000)).await;
    cluster.kill(1).await;
    assert_eq!(cluster.client.propose("01", Command::Append(1)).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn each_disk_can_be_replaced_as_soon_as_the_previous_node_is_healthy() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    cluster.split(4).await;
    for node in [3, 2, 1] {
        sleep(ms(if node == 3 { 3000 } else { 0 })).await;
        cluster.wipe(node).await;
        cluster.servers[&node].ready().await.unwrap();
    }
    for key in ["00", "01", "02", "03"] {
        assert_eq!(cluster.client.propose(key, Command::Append(1)).await, Ok(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_that_fell_asleep_without_a_node_wakes_when_that_returns_empty() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    sleep(ms(3000)).await;
    cluster.kill(3).await;
    sleep(ms(2000)).await;
    cluster.wipe(3).await;
    tokio::time::timeout(ms(10_000), cluster.servers[&3].ready()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_range_that_has_lost_most_of_its_disks_is_reported_and_blocks_a_drain() {
    let mut cluster = ShardedCluster::new(5, |_| {}).await;
    cluster.split(5).await;
    let status = cluster.until(|status| status.nodes.iter().all(|node| node.replicas == 3)).await;
    sleep(ms(3000)).await;
    let nodes = status.ranges[0].partition.replicas();
    cluster.network.crash(nodes[1]);
    cluster.wipe(nodes[0].get()).await;
    cluster.wipe(nodes[1].get()).await;
    cluster
        .until(|status| {
            !status.ranges[0].has_majority && status.nodes.iter().all(|it| it.state == NodeState::Up)
        })
        .await;
    let drained = cluster.servers[&nodes[2].get()].client().drain(nodes[0]).await;
    assert!(matches!(drained, Err(Error::DrainBlocked { .. })), "{drained:?}");
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_lacks_nodes_says_so_and_goes_on_with_a_new_one() {
    let mut cluster = ShardedCluster::new(5, |_| {}).await;
    cluster.split(5).await;
    cluster.until(|status| status.nodes.iter().all(|node| node.replicas == 3)).await;
    let client = cluster.servers[&1].client();
    client.drain(5).await.unwrap();
    sleep(ms(3000)).await;
    cluster.kill(4).await;
    assert!(matches!(client.drain(3).await, Err(Error::DrainNeedsNode { .. })));
    cluster.start(6).await;
    cluster.until(|status| status.node(3).unwrap().state == NodeState::Removed).await;
    cluster.start(7).await;
    cluster.servers[&7].ready().await.unwrap();
    cluster.kill(7).await;
    cluster.until(|status| status.node(7).unwrap().state != NodeState::Up).await;
    assert!(matches!(client.drain(2).await, Err(Error::Rejected(_))));
}

#[tokio::test(start_paused = true)]
async fn a_new_node_that_is_drained_at_once_gets_no_replica_from_an_earlier_plan() {
    let mut cluster = ShardedCluster::new(3, |config| {
        (config.executor.concurrency_max, config.executor.start_interval_min) = (1, ms(1000));
    })
    .await;
    cluster.split(4).await;
    cluster.start(4).await;
    cluster.start(5).await;
    let (server, mut statuses) = (&cluster.servers[&1], cluster.servers[&1].watch());
    let idle = loop {
        let status = futures_util::StreamExt::next(&mut statuses).await.unwrap();
        let targets = status.plan.iter().flat_map(|plan| plan.operations()).filter_map(|it| it.target());
        if let Some(node) = targets.skip(1).filter(|node| status.node(*node).unwrap().replicas == 0).last() {
            break node;
        }
    };
    tokio::time::timeout(ms(60_000), server.client().drain(idle)).await.unwrap().unwrap();
    cluster.until(|status| status.node(idle).unwrap().replicas == 0).await;
}

#[tokio::test(start_paused = true)]
async fn load_splits_a_range_and_one_hot_key_is_reported() {
    let cluster = ShardedCluster::new(1, |config| {
        (config.replicas, config.hot_spots.split_load, config.hot_spots.merge_load) = (1, 50, 10);
    })
    .await;
    let mut events = cluster.servers[&1].events();
    let load = async {
        for key in ["a", "b"].into_iter().cycle() {
            cluster.client.query(key, ()).await.unwrap();
            sleep(ms(2)).await;
        }
    };
    let reported = async {
        while !matches!(events.next().await.unwrap().unwrap(), Event::Unsplittable { key, .. } if key == b"b")
        {
        }
    };
    tokio::select! { () = load => {}, () = reported => {} }
    assert_eq!(cluster.servers[&1].status().ranges.len(), 2);
    cluster.until(|status| status.ranges.len() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn more_clients_than_sessions_and_more_commands_than_turns_are_each_applied_once() {
    let cluster = ShardedCluster::new(1, |config| config.replicas = 1).await;
    let transport = Arc::new(cluster.network.join(101.into()));
    let once = async |_| {
        Client::<Store>::connect(transport.clone(), "memory:1")
            .unwrap()
            .propose("a", Command::Append(0))
            .await
    };
    for _ in 0..45 {
        assert!(futures_util::future::join_all((0..100).map(once)).await.iter().all(Result::is_ok));
    }
    let spawned = (0..600)
        .map(|_| cluster.client.clone())
        .map(|it| async move { it.propose("a", Command::Append(0)).await });
    assert_eq!(
        tokio::task::JoinSet::from_iter(spawned).join_all().await.into_iter().map(Result::unwrap).max(),
        Some(5100)
    );
}

#[tokio::test(start_paused = true)]
async fn mistakes_get_errors_and_change_nothing() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    let local = cluster.servers[&1].client();
    let newer = Client::<Newer>::connect(Arc::new(cluster.network.join(101.into())), "memory:2").unwrap();
    for (result, cause) in [
        (cluster.client.drain(1).await, "remote_admin"),
        (local.drain(1).await, "fewer than 3 nodes"),
        (local.drain(9).await, "node 9 is not in the cluster"),
        (local.propose([0; 70_000], Command::Resize(1)).await.map(drop), "the key has 70000 bytes"),
        (newer.propose("a", NewerCommand::Clear(vec![])).await.map(drop), "needs application version 1"),
        (newer.propose("a", NewerCommand::Unguarded).await.map(drop), "does not fit the server's type"),
        (newer.propose("a", NewerCommand::Clear(vec![u64::MAX; 3 << 20])).await.map(drop), "over the limit"),
    ] {
        assert!(matches!(&result, Err(Error::Rejected(text)) if text.contains(cause)), "{result:?}");
    }
    let (other, _) = cluster.start_as::<Store>(4, |config| config.replicas = 5).await;
    assert!(other.ready().await.unwrap_err().to_string().contains("the cluster was formed with 3"));
    assert!(cluster.client.query("", ()).await.unwrap().0.is_empty());

    let mut limits = ClientConfig::default();
    limits.timeout = ms(500);
    let nowhere =
        Client::<Store>::connect_with(Arc::new(cluster.network.join(102.into())), "memory:9", &limits)
            .unwrap();
    assert!(
        matches!(nowhere.propose("a", Command::Resize(1)).await, Err(Error::Unavailable(cause)) if cause.contains("memory:9"))
    );
    let mut config = config(1, 3);
    config.dead_after = Duration::ZERO;
    assert_eq!(config.check().unwrap_err().field(), "dead_after");
}

#[tokio::test(start_paused = true)]
async fn a_new_command_is_refused_until_a_rolling_upgrade_is_complete() {
    let (mut cluster, mut upgraded) =
        (ShardedCluster::new(3, |config| config.raft.snapshot_after_bytes = 500).await, Vec::new());
    cluster.split(2).await;
    let newer = Client::<Newer>::connect(Arc::new(cluster.network.join(101.into())), "memory:1").unwrap();
    for node in 1..=3 {
        assert!(matches!(newer.propose("01", NewerCommand::Clear(vec![])).await, Err(Error::Rejected(_))));
        assert_eq!(newer.propose("01", NewerCommand::Append(0)).await, Ok(node as usize));
        cluster.servers.remove(&node).unwrap().shutdown().await;
        cluster.network.crash(node.into());
        upgraded.push(cluster.start_as::<Newer>(node, |_| {}).await.0);
        upgraded.last().unwrap().ready().await.unwrap();
        sleep(ms(2000)).await;
    }
    assert_eq!(newer.propose("01", NewerCommand::Clear(vec![])).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn a_node_with_an_older_program_is_named_and_holds_up_no_repair() {
    let (mut cluster, mut servers) = (ShardedCluster::new(0, |_| {}).await, Vec::new());
    let seed: fn(&mut quorate_sharded::Config) = |it| it.raft.seed = config(1, 3).raft.seed;
    for node in 1..=3 {
        servers.push(cluster.start_as::<Newer>(node, seed).await.0);
    }
    cluster.split(4).await;
    servers.push(cluster.start_as::<Newer>(5, seed).await.0);
    let _older = cluster.start_as::<Store>(4, seed).await;
    sleep(ms(3000)).await;
    cluster.network.crash(2.into());
    servers.remove(1).shutdown().await;
    let status = cluster.until(|status| status.node(2).unwrap().replicas == 0).await;
    assert_eq!((status.nodes[3].state, status.nodes[3].replicas), (NodeState::Outdated, 0));
}

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl raft::SerdeStateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: &raft::ApplyContext) -> u64 {
        self.0 += amount;
        self.0
    }
}

#[tokio::test(start_paused = true)]
async fn another_raft_group_keeps_its_part_of_the_log_and_the_transport() {
    let mut cluster = ShardedCluster::new(0, |_| {}).await;
    for start in 1..=2 {
        let (server, transport) = cluster
            .start_as::<Store>(1, |config| {
                (config.replicas, config.raft.seed) = (1, crate::store::config(1, 1).raft.seed);
            })
            .await;
        assert_eq!(server.client().propose("a", Command::Append(0)).await, Ok(start));
        let mut config = raft::Config::new(1).group(7).members([(1, "")]);
        config.bootstrap_wait = ms(0);
        let node =
            raft::Node::start(config, cluster.log(1).group(7), Counter::default(), transport).await.unwrap();
        assert_eq!(node.propose(1).await, Ok(start as u64));
        tokio::join!(server.shutdown(), node.shutdown());
        cluster.network.crash(1.into());
    }
}

#[cfg(feature = "serde")]
#[test]
fn a_config_needs_only_its_node_and_seed_and_has_no_unknown_field() {
    let load = |rest: &str| {
        serde_json::from_str::<quorate_sharded::Config>(&format!(
            r#"{{"raft": {{"node": 1, "seed": {{"addresses": ["db:7000"]}}}}{rest}}}"#
        ))
    };
    let expected = quorate_sharded::Config::new(1, quorate_sharded::Seed::new("db:7000", 3));
    assert_eq!(format!("{:?}", load("").unwrap()), format!("{expected:?}"));
    assert_eq!(load(r#", "dead_after": "2m""#).unwrap().dead_after, Duration::from_secs(120));
    let partial = load(r#", "hot_spots": {"samples": 7}, "executor": {}"#).unwrap();
    assert_eq!(
        (partial.hot_spots.samples, partial.hot_spots.split_bytes, partial.executor.attempts_max),
        (7, 16 << 20, 4)
    );
    let whole: quorate_sharded::Config =
        serde_json::from_value(serde_json::to_value(&partial).unwrap()).unwrap();
    assert_eq!(format!("{whole:?}"), format!("{partial:?}"));
    assert!(load(r#", "dead": "2m""#).unwrap_err().to_string().contains("unknown field `dead`"));
}

#[tokio::test(start_paused = true)]
async fn an_exact_shard_stops_instead_of_dropping_a_field() {
    #[derive(Default, Serialize, Deserialize)]
    struct Sizes(std::collections::BTreeMap<String, Size>);
    #[derive(Serialize, Deserialize)]
    struct Size {
        bytes: u64,
    }
    impl Shard for Sizes {
        type Command = Command;
        type Response = ();
        type Query = ();
        type Answer = ();
        const SCHEMA: quorate_sharded::Schema = quorate_sharded::Schema::exact();
        fn apply(&mut self, _: &[u8], _: Command, _: &Context<'_>) {}
        fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}
        fn split(&mut self, _: &[u8]) -> Self {
            Self::default()
        }
        fn merge(&mut self, _: Self) {}
        fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
            self.0.iter().map(|(key, size)| (key, size.bytes))
        }
    }
    let mut cluster = ShardedCluster::new(3, |config| config.raft.snapshot_after_bytes = 500).await;
    for number in 0..20 {
        cluster.client.propose("a", Command::Append(number)).await.unwrap();
    }
    cluster.kill(3).await;
    let server = cluster.start_as::<Sizes>(3, |_| {}).await.0;
    let reason = tokio::time::timeout(ms(30_000), server.stopped()).await.unwrap().to_string();
    assert!(reason.contains("`history`"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn an_exact_shard_refuses_a_command_that_loses_a_field_in_the_log() {
    /// An `OldAdd` decodes as an `Add`, and that as a `Put`.
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Ambiguous {
        Put {
            mode: u64,
        },
        Add {
            amount: u64,
            #[serde(default)]
            mode: u64,
        },
        OldAdd {
            amount: u64,
        },
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Sink {}
    impl Shard for Sink {
        type Command = Ambiguous;
        type Response = ();
        type Query = ();
        type Answer = ();
        const SCHEMA: quorate_sharded::Schema = quorate_sharded::Schema::exact();
        fn apply(&mut self, _: &[u8], _: Ambiguous, _: &Context<'_>) {}
        fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}
        fn split(&mut self, _: &[u8]) -> Self {
            Self {}
        }
        fn merge(&mut self, _: Self) {}
        fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
            std::iter::empty::<(String, u64)>()
        }
    }
    let mut cluster = ShardedCluster::stopped(1, |_| {});
    let server = cluster.start_as::<Sink>(1, |config| config.replicas = 1).await.0;
    server.ready().await.unwrap();
    let error = server.client().propose("a", Ambiguous::OldAdd { amount: 2 }).await.unwrap_err();
    assert!(error.to_string().contains("amount"), "{error}");
    server.client().propose("a", Ambiguous::Put { mode: 1 }).await.unwrap();
}
