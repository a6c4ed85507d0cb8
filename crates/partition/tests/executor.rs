use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::Rng;
use quorate_partition::executor::{Config, EventKind, Executor, ExecutorEvent, RunError, RunningExecutor};
use quorate_partition::handle::{HasOutcome, Outcome};
use quorate_partition::{Error, Handle, Operation, PartitionMap, Plan};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Memory;
use crate::{map_on, n, p, seeds};

fn moving(partition: u64, from: u64, to: u64) -> Operation {
    Operation::Move { partition: p(partition), from: n(from), to: n(to), bytes: 1000 }
}

/// Each kind of operation. Some depend on earlier ones, and two splits overlap.
pub(crate) fn mixed() -> (PartitionMap, Plan) {
    let map = map_on([[1, 2]; 4]);
    let operations = [
        Operation::Split { partition: p(1), at: vec![0, 5] },
        Operation::Split { partition: p(2), at: vec![1, 5] },
        moving(3, 1, 3),
        moving(6, 1, 3),
        Operation::Merge { left: p(6), right: p(3) },
        Operation::AddReplica { partition: p(4), to: n(4), bytes: 500 },
        moving(5, 2, 4),
        Operation::RemoveReplica { partition: p(4), from: n(1) },
        moving(6, 3, 1),
    ];
    let plan = Plan::new(&map, operations).unwrap();
    (map, plan)
}

fn executor(cluster: &Memory) -> Executor<Memory> {
    Executor::new(cluster.clone(), Config::default()).unwrap()
}

fn assert_complete(cluster: &Memory, map: &PartitionMap, plan: &Plan) {
    let mut expected = map.clone();
    plan.apply(&mut expected).unwrap();
    cluster.assert_settled();
    let (catalog, progress) = (cluster.catalog(), cluster.catalog().progress());
    assert_eq!(
        (catalog.map().to_string(), catalog.map().version()),
        (expected.to_string(), expected.version())
    );
    assert_eq!((progress.done, progress.bytes_done), (progress.total, progress.bytes_total));
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[tokio::test(start_paused = true)]
async fn resumes_after_a_crash_at_any_moment() {
    let (map, plan) = mixed();
    for moment in 0.. {
        let cluster = Memory::new(&map, 0);
        let finished = timeout(ms(moment), executor(&cluster).run(&plan)).await.is_ok();
        sleep(ms(5)).await;
        let successor = executor(&cluster);
        if cluster.catalog().revision() == 0 { successor.run(&plan).await } else { successor.resume().await }
            .unwrap();
        assert_complete(&cluster, &map, &plan);
        if finished {
            return assert!(moment > 100);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cancelling_at_any_moment_leaves_no_half_move() {
    let map = map_on([[1, 2]; 4]);
    let plan = Plan::new(&map, (1..=4).map(|id| moving(id, 1, 3))).unwrap();
    for moment in 4..80 {
        let cluster = Memory::new(&map, 0);
        let executor = executor(&cluster);
        let cancel = async {
            sleep(ms(moment)).await;
            executor.cancel().await.unwrap();
        };
        let progress = tokio::join!(executor.run(&plan), cancel).0.unwrap();
        cluster.assert_settled();
        let catalog = cluster.catalog();
        assert!(catalog.map().iter().all(|partition| partition.replicas().len() == 2));
        assert_eq!(
            catalog.map().iter().filter(|part| part.replicas().contains(&n(3))).count(),
            progress.done
        );
        assert!(progress.cancelled || progress.done == 4);
        assert!(moment > 20 || progress.done == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn rival_executors_survive_lost_and_late_calls() {
    let (map, plan) = mixed();
    for seed in seeds(60) {
        let (cluster, mut rng) = (Memory::new(&map, seed), Rng::from_seed(!seed));
        cluster.state().faults = 100_000;
        let (first, second) = (executor(&cluster), executor(&cluster));
        let cancelling = rng.chance(500_000);
        for _ in 0..4 {
            let [a, b, c] = [(); 3].map(|()| ms(rng.range(0..600)));
            let cancel = async {
                sleep(c).await;
                if cancelling {
                    let _ = second.cancel().await;
                }
            };
            let _ = tokio::join!(timeout(a, first.run(&plan)), timeout(b, second.resume()), cancel);
        }
        cluster.state().faults = 0;
        first.run(&plan).await.unwrap();
        // Late calls arrive now, and must change nothing.
        sleep(ms(3000)).await;
        cluster.assert_settled();
        if !cancelling {
            assert_complete(&cluster, &map, &plan);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn move_to_a_dead_node_fails_and_can_be_rolled_back() {
    let map = map_on([[1, 2]]);
    let (cluster, plan) = (Memory::new(&map, 0), Plan::new(&map, [moving(1, 1, 3)]).unwrap());
    cluster.state().dead = Some(n(3));
    let retries = Arc::new(Mutex::new(Vec::new()));
    let seen = retries.clone();
    let executor = executor(&cluster).on_event(move |event| {
        if let EventKind::Retrying(error) = event.kind {
            seen.lock().unwrap().push(error.to_string());
        }
    });
    let error = executor.run(&plan).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot add node 3 to p1; resume the plan, or cancel and resume it");
    assert_eq!(*retries.lock().unwrap(), ["timed out after 600s"; 9]);

    let split = Plan::split(&map, p(1), b"m").unwrap();
    assert!(matches!(executor.run(&split).await, Err(RunError::Rejected(Error::Busy))));
    executor.cancel().await.unwrap();
    assert_eq!(executor.resume().await.unwrap().done, 0);
    cluster.assert_settled();
    assert_eq!(cluster.catalog().map().lookup(b"").replicas(), [n(1), n(2)]);
    assert!(matches!(executor.run(&split).await, Err(RunError::Rejected(Error::StalePlan { .. }))));
}

#[tokio::test(start_paused = true)]
async fn cancel_interrupts_a_hung_copy() {
    let map = map_on([[1, 2]]);
    let (cluster, plan) = (Memory::new(&map, 0), Plan::new(&map, [moving(1, 1, 3)]).unwrap());
    cluster.state().dead = Some(n(3));
    let executor = executor(&cluster);
    let cancel = async {
        sleep(ms(1000)).await;
        executor.clone().cancel().await.unwrap();
    };
    assert!(tokio::join!(timeout(ms(1100), executor.run(&plan)), cancel).0.unwrap().unwrap().cancelled);
}

#[tokio::test(start_paused = true)]
async fn run_does_not_adopt_the_next_plan() {
    let map = map_on([[1, 2]]);
    let (cluster, plan) = (Memory::new(&map, 0), Plan::new(&map, [moving(1, 1, 3)]).unwrap());
    cluster.state().dead = Some(n(3));
    let (former, successor) = (executor(&cluster), executor(&cluster));
    let take_over = async {
        sleep(ms(1000)).await;
        successor.cancel().await.unwrap();
        successor.resume().await.unwrap();
        successor.run(&Plan::split(cluster.catalog().map(), p(1), b"m").unwrap()).await.unwrap();
    };
    assert!(matches!(tokio::join!(former.run(&plan), take_over).0, Err(RunError::Superseded)));
    cluster.assert_settled();
}

/// Runs the moves, and returns the start time of each and the most that ran at once.
async fn observe(config: Config, moves: impl IntoIterator<Item = (u64, u64)>) -> (Vec<u128>, usize) {
    let moves = Vec::from_iter(moves);
    let map = map_on(moves.iter().map(|(from, _)| [*from]));
    let plan = Plan::new(&map, (1..).zip(moves).map(|(id, (from, to))| moving(id, from, to))).unwrap();
    let (cluster, start, seen) =
        (Memory::new(&map, 0), Instant::now(), Arc::new(Mutex::new((Vec::new(), 0))));
    let shared = seen.clone();
    let executor = Executor::new(cluster.clone(), config).unwrap().on_event(move |event| {
        let (starts, peak) = &mut *shared.lock().unwrap();
        if matches!(event.kind, EventKind::Started) && event.operation == starts.len() {
            starts.push(start.elapsed().as_millis());
        }
        *peak = (starts.len() - event.progress.done).max(*peak);
    });
    executor.run(&plan).await.unwrap();
    assert_complete(&cluster, &map, &plan);
    seen.lock().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn concurrency_is_limited_in_total_and_for_each_node() {
    assert_eq!(observe(Config::default(), (0..12).map(|node| (node, node + 100))).await.1, 4);
    assert_eq!(observe(Config::default(), (0..12).map(|node| (node, 100))).await.1, 2);
    assert_eq!(observe(Config::default(), (0..12).map(|node| (100, node))).await.1, 2);
    // The second move needs the room that the first one frees.
    assert_eq!(observe(Config::default(), [(2, 3), (1, 2)]).await.1, 1);
}

#[tokio::test(start_paused = true)]
async fn starts_are_spaced_by_size_and_interval() {
    for (rate, interval, gap) in [(Some(2000), 100, 500), (None, 100, 100)] {
        let mut config = Config::default();
        (config.bytes_per_second, config.start_interval_min) = (rate, ms(interval));
        let (starts, _) = observe(config, (0..5).map(|node| (node, node + 100))).await;
        assert!(starts.windows(2).all(|pair| (gap..gap + 10).contains(&(pair[1] - pair[0]))), "{starts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn events_report_each_step_in_order() {
    let map = map_on([[1]]);
    let (plan, lines) = (Plan::new(&map, [moving(1, 1, 2)]).unwrap(), Arc::new(Mutex::new(Vec::new())));
    let shared = lines.clone();
    let executor = executor(&Memory::new(&map, 0)).on_event(move |event| {
        shared.lock().unwrap().push(format!("{:?} {} {}", event.kind, event.step, event.progress.bytes_done));
    });
    // The second run finds the plan complete.
    assert_eq!(executor.run(&plan).await.unwrap(), executor.run(&plan).await.unwrap());
    let expected = [
        "Started add node 2 to p1 0",
        "Finished add node 2 to p1 0",
        "Started remove node 1 from p1 0",
        "Finished remove node 1 from p1 1000",
    ];
    assert_eq!(*lines.lock().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn unreachable_or_wiped_catalog_stops_the_run() {
    let (map, plan) = mixed();
    for wipe in [false, true] {
        let cluster = Memory::new(&map, 0);
        let executor = executor(&cluster);
        let fail = async {
            sleep(ms(30)).await;
            if wipe { cluster.wipe_catalog(&map) } else { cluster.state().faults = 1_000_000 }
        };
        assert!(matches!(tokio::join!(executor.run(&plan), fail).0, Err(RunError::Catalog(_))));
    }
}

#[test]
fn invalid_config_names_its_field() {
    let mut config = Config::default();
    config.bytes_per_second = Some(0);
    let error = Executor::new(Memory::new(&map_on([[1]]), 0), config).unwrap_err();
    assert_eq!(error.to_string(), "invalid config: `bytes_per_second` is 0; allowed: above zero");
}

async fn until_idle(executor: &RunningExecutor<Memory>) {
    let mut changes = executor.watch();
    while !changes.next().await.unwrap().is_idle {}
}

#[tokio::test(start_paused = true)]
async fn a_started_executor_resumes_the_plan_of_one_that_was_shut_down() {
    let (map, plan) = mixed();
    let cluster = Memory::new(&map, 0);
    let first = executor(&cluster).start();
    assert!(first.health().is_err(), "the catalog has not been read");
    until_idle(&first).await;
    first.submit(&plan).await.unwrap();
    assert!(!first.status().is_idle && first.health().is_ok());
    sleep(ms(30)).await;
    first.shutdown().await;
    assert_eq!(first.submit(&plan).await.unwrap_err().outcome(), Outcome::NotDone);
    assert!(!cluster.catalog().is_idle());

    until_idle(&executor(&cluster).start()).await;
    assert_complete(&cluster, &map, &plan);
}

#[tokio::test(start_paused = true)]
async fn a_started_executor_is_unhealthy_until_a_stuck_plan_advances_or_is_cancelled() {
    for is_cancelled in [false, true] {
        let map = map_on([[1, 2]]);
        let (cluster, plan) = (Memory::new(&map, 0), Plan::new(&map, [moving(1, 1, 3)]).unwrap());
        cluster.state().dead = Some(n(3));
        let running = executor(&cluster).start();
        let mut events = running.events();
        running.submit(&plan).await.unwrap();
        assert!(matches!(events.next().await, Some(Ok(ExecutorEvent::Started(_)))));
        assert!(matches!(events.next().await, Some(Ok(ExecutorEvent::Retrying(..)))));
        while !matches!(events.next().await.unwrap().unwrap(), ExecutorEvent::Failed(_)) {}
        sleep(ms(60_000)).await;
        assert!(running.health().is_err_and(|why| !why.is_stopped()), "a retry alone is no recovery");

        if is_cancelled {
            running.cancel().await.unwrap()
        } else {
            cluster.state().dead = None
        }
        until_idle(&running).await;
        cluster.assert_settled();
        assert_eq!((running.health(), running.status().progress.cancelled), (Ok(()), is_cancelled));
    }
}

#[tokio::test(start_paused = true)]
async fn a_started_executor_is_unhealthy_while_it_cannot_read_the_catalog() {
    let cluster = Memory::new(&map_on([[1]]), 0);
    cluster.state().faults = 1_000_000;
    let running = executor(&cluster).start();
    assert!(matches!(running.events().next().await, Some(Ok(ExecutorEvent::Failed(_)))));
    assert!(running.health().is_err_and(|why| why.to_string().contains("request lost")));
    cluster.state().faults = 0;
    until_idle(&running).await;
    assert_eq!(running.health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn an_idle_executor_is_unready_while_its_catalog_is_unreachable() {
    let cluster = Memory::new(&PartitionMap::ranges([1]).unwrap(), 1);
    let running = executor(&cluster).start();
    until_idle(&running).await;
    for (faults, is_healthy) in [(1_000_000, false), (0, true)] {
        cluster.state().faults = faults;
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(running.health().is_ok(), is_healthy);
    }
}
