//! The planner and the executor together, with dead nodes and stuck steps.

use std::time::Duration;

use quorate_partition::executor::{Config, Executor, RunError};
use quorate_partition::planner::{Node, NodeState, PlanError, Planner};
use quorate_partition::{Handle, Operation, PartitionMap, Plan};
use tokio::time::{Instant, sleep};

use crate::cluster::Memory;
use crate::{map_on, n, p};

const MINUTE: Duration = Duration::from_secs(60);

fn executor(cluster: &Memory) -> Executor<Memory> {
    Executor::new(cluster.clone(), Config::default()).unwrap()
}

/// The first range is on nodes 1 and 2, and each of the other 40 on one of them.
fn two_of_six() -> PartitionMap {
    map_on([[1, 2, 3]].into_iter().chain((0..40).map(|i| [1 + i % 2, 3 + i % 4, 3 + (i + 1) % 4])))
}

fn damaged(cluster: &Memory) -> Vec<u64> {
    let map = cluster.catalog().map().clone();
    let damaged =
        map.iter().filter(|it| it.replicas().len() != 3 || it.replicas().iter().any(|node| node.get() < 3));
    damaged.map(|partition| partition.id().get()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_range_without_a_majority_is_set_aside_and_blocks_no_plan() {
    let cluster = Memory::new(&two_of_six(), 0);
    cluster.state().lost = Some(p(1));
    let planner = Planner::new(3).nodes([1, 2].map(|id| Node::new(id).drain())).nodes(3..=6);
    let (executor, plan) = (executor(&cluster), planner.plan(&two_of_six()).unwrap());
    assert!(matches!(executor.run(&plan).await, Err(RunError::Step { .. })));
    let catalog = cluster.catalog();
    assert_eq!((damaged(&cluster), Vec::from_iter(catalog.stuck())), (vec![1], vec![p(1)]));

    let grow = planner.clone().nodes([7]).skip(catalog.stuck()).plan(catalog.map()).unwrap();
    assert_eq!(executor.run(&grow).await.unwrap().done, grow.operations().len());
    assert!(!grow.is_empty() && cluster.catalog().stuck().eq([p(1)]));

    cluster.state().lost = None;
    executor.resume().await.unwrap();
    executor.run(&planner.nodes([7]).plan(cluster.catalog().map()).unwrap()).await.unwrap();
    assert_eq!(damaged(&cluster), [0; 0]);
    cluster.assert_settled();
}

#[tokio::test(start_paused = true)]
async fn a_proposal_names_the_lost_range_and_repairs_the_others() {
    let cluster = Memory::new(&two_of_six(), 0);
    let planner = Planner::new(3).nodes([1, 2].map(|id| Node::new(id).state(NodeState::Dead))).nodes(3..=6);
    let proposal = planner.balance_leaders(true).propose(&two_of_six()).unwrap();
    assert_eq!(proposal.problems, [PlanError::NoQuorum { partition: p(1), live: 1, replicas: 3 }]);
    executor(&cluster).run(&proposal.plan).await.unwrap();
    assert_eq!(damaged(&cluster), [1]);
    cluster.assert_settled();
}

#[tokio::test(start_paused = true)]
async fn a_long_copy_finishes_once_beside_a_failing_step_and_across_plans() {
    for set_aside in [true, false] {
        let map = map_on([[1], [2], [2]]);
        let cluster = Memory::new(&map, 0);
        cluster.state().refusing = Some(n(3));
        cluster.state().copy_time = MINUTE;
        let moving = |id, from, to| Operation::Move { partition: p(id), from: n(from), to: n(to), bytes: 0 };
        let mut config = Config::default();
        config.set_aside = set_aside;
        let running = Executor::new(cluster.clone(), config).unwrap().start();
        running.submit(&Plan::new(&map, [moving(1, 1, 3), moving(2, 2, 4)]).unwrap()).await.unwrap();
        sleep(MINUTE + MINUTE / 10).await;
        assert_eq!((running.status().progress.done, cluster.state().copies_begun), (1, 1));
        assert!(running.health().is_err());

        let next = running.submit(&Plan::new(cluster.catalog().map(), [moving(3, 2, 4)]).unwrap()).await;
        assert_eq!((next.is_ok(), cluster.catalog().encode()[1]), (set_aside, 1 + u8::from(set_aside)));
        cluster.state().refusing = None;
        sleep(2 * MINUTE).await;
        cluster.assert_settled();
        assert_eq!(running.health(), Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_nodes_replicas_are_replaced_in_parallel() {
    let map = map_on((0..60).map(|i| [0, 1 + i % 49, 1 + (i + 20) % 49]));
    let planner = Planner::new(3).nodes([Node::new(0).state(NodeState::Dead)]).nodes(1..50);
    let (cluster, mut config, start) = (Memory::new(&map, 0), Config::default(), Instant::now());
    (cluster.state().copy_time, config.concurrency_max) = (MINUTE, 25);
    Executor::new(cluster.clone(), config).unwrap().run(&planner.plan(&map).unwrap()).await.unwrap();
    assert_eq!(start.elapsed().as_secs() / 60, 3);
}

#[tokio::test(start_paused = true)]
async fn whichever_partition_is_stuck_the_plan_ends_with_the_same_map() {
    let (map, plan) = crate::executor::mixed();
    let mut expected = map.clone();
    plan.apply(&mut expected).unwrap();
    for lost in 1..=6 {
        let cluster = Memory::new(&map, 0);
        cluster.state().lost = Some(p(lost));
        assert!(executor(&cluster).run(&plan).await.is_err());
        cluster.state().lost = None;
        executor(&cluster).resume().await.unwrap();
        cluster.assert_settled();
        assert_eq!(cluster.catalog().map().to_string(), expected.to_string());
    }
}

#[tokio::test(start_paused = true)]
async fn stuck_and_overtaken_splits_keep_their_ids() {
    let map = map_on([[1]; 2]);
    let split = |id, at: &[u8]| Operation::Split { partition: p(id), at: at.to_vec() };
    let cluster = Memory::new(&map, 0);
    cluster.state().lost = Some(p(1));
    let plan =
        Plan::new(&map, [split(1, &[0, 5]), split(1, &[0, 2]), split(2, &[5]), split(5, &[7])]).unwrap();
    assert!(executor(&cluster).run(&plan).await.is_err());
    let next = Plan::new(cluster.catalog().map(), [split(6, &[8]), split(7, &[9])]).unwrap();
    executor(&cluster).run(&next).await.unwrap();
    cluster.state().lost = None;
    executor(&cluster).resume().await.unwrap();
    cluster.assert_settled();
    assert_eq!(Vec::from_iter(cluster.catalog().map().iter().map(|it| it.id().get())), [1, 3, 2, 5, 6, 7, 8]);
}
