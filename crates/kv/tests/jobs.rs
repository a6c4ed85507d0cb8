//! Singletons and interval jobs.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_kv::lock::job::{Job, JobEvent, Run, Runner};
use quorate_kv::{Error, Handle, Op, Txn};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{KvCluster, SECOND};

const MINUTE: Duration = Duration::from_secs(60);

/// The starts of a job's task, in order.
#[derive(Clone, Default)]
struct Starts {
    list: Arc<Mutex<Vec<Start>>>,
    /// A running task holds it, so an overlap shows.
    running: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct Start {
    process: u64,
    run: Run,
    at: Instant,
    overlaps: bool,
}

impl Starts {
    /// Records a start, and then is busy for `time`.
    async fn work(self, process: u64, run: Run, time: Duration) -> quorate_kv::lock::job::TaskResult {
        let guard = self.running.try_lock();
        self.list.lock().unwrap().push(Start { process, run, at: Instant::now(), overlaps: guard.is_err() });
        sleep(time).await;
        Ok(())
    }

    /// Starts the job in the clients 100, 101 and 102.
    fn runners(&self, cluster: &mut KvCluster, interval: Option<Duration>, time: Duration) -> Vec<Runner> {
        let start = |process| {
            let starts = self.clone();
            let task = move |run| starts.clone().work(process, run, time);
            let job = match interval {
                Some(interval) => Job::every("job", interval, task),
                None => Job::singleton("job", task),
            };
            job.start(&cluster.client(100 + process)).unwrap()
        };
        (0..3).map(start).collect()
    }

    fn all(&self) -> Vec<Start> {
        let list = self.list.lock().unwrap().clone();
        assert!(list.iter().all(|start| !start.overlaps));
        list
    }

    fn last(&self) -> Start {
        self.all().pop().unwrap()
    }

    fn numbers(&self) -> Vec<u64> {
        self.all().iter().map(|start| start.run.number()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_singleton_moves_at_once_on_a_shutdown_and_is_cancelled_first_when_cut_off() {
    let mut cluster = KvCluster::formed().await;
    let starts = Starts::default();
    let runners = starts.runners(&mut cluster, None, 60 * MINUTE);
    sleep(2 * SECOND).await;
    let first = starts.last();

    let stopped = Instant::now();
    runners[first.process as usize].shutdown().await;
    sleep(SECOND).await;
    let second = starts.last();
    assert!(second.run.token() > first.run.token());
    assert!(second.at - stopped < SECOND / 10);

    let mut events = runners[second.process as usize].events();
    cluster.freeze(100 + second.process);
    sleep(12 * SECOND).await;
    assert_eq!(events.next().await, Some(Ok(JobEvent::Lost)));
    assert_eq!(starts.all().len(), 3);
    let write = |run: Run| Txn::new().when(run.is_held()).then(Op::put("key", "value"));
    assert!(!cluster.members[&1].txn(write(second.run)).await.unwrap().succeeded);
    assert!(cluster.members[&1].txn(write(starts.last().run)).await.unwrap().succeeded);
}

#[tokio::test(start_paused = true)]
async fn an_interval_job_keeps_its_schedule_and_repeats_only_an_interrupted_run() {
    let mut cluster = KvCluster::formed().await;
    let starts = Starts::default();
    let runners = starts.runners(&mut cluster, Some(20 * SECOND), 4 * SECOND);
    sleep(10 * SECOND).await;
    let first = starts.last();
    runners[first.process as usize].shutdown().await;

    sleep(12 * SECOND).await;
    let second = starts.last();
    assert_eq!(starts.numbers(), [1, 2]);
    assert!((second.at - first.at).abs_diff(20 * SECOND) < SECOND);

    runners[second.process as usize].shutdown().await;
    sleep(22 * SECOND).await;
    assert_eq!(starts.numbers(), [1, 2, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn missed_intervals_are_not_made_up() {
    let mut cluster = KvCluster::formed().await;
    let starts = Starts::default();
    let _runners = starts.runners(&mut cluster, Some(15 * SECOND), Duration::ZERO);
    sleep(SECOND).await;
    cluster.outage(2 * MINUTE).await;
    assert_eq!(starts.numbers(), [1]);
    sleep(45 * SECOND).await;
    let all = starts.all();
    assert!(all.len() >= 3, "{:?}", starts.numbers());
    assert!(all.is_sorted_by(|a, b| b.at - a.at > 14 * SECOND && b.run.number() == a.run.number() + 1));
}

#[tokio::test(start_paused = true)]
async fn a_run_that_fails_or_panics_passes_to_another_process() {
    let mut cluster = KvCluster::formed().await;
    let fails = Job::every("job", MINUTE, |_| async { Err("the disk is full".into()) });
    let failing = fails.start(&cluster.client(100)).unwrap();
    let mut events = failing.events();
    assert!(matches!(events.next().await, Some(Ok(JobEvent::Acquired(_)))));
    assert_eq!(events.next().await, Some(Ok(JobEvent::Failed("the disk is full".to_owned()))));
    assert_eq!(failing.health().unwrap_err().to_string(), "the disk is full");

    let panics = Job::every("job", MINUTE, |_| async { panic!("a bug") });
    let panicking = panics.start(&cluster.client(101)).unwrap();
    let mut events = panicking.events();
    events.next().await;
    assert!(matches!(events.next().await, Some(Ok(JobEvent::Failed(text))) if text.contains("a bug")));

    let working = Job::every("job", MINUTE, |_| async { Ok(()) }).start(&cluster.client(102)).unwrap();
    let mut events = working.events();
    timeout(10 * SECOND, events.next()).await.unwrap();
    assert_eq!(events.next().await, Some(Ok(JobEvent::Succeeded(1))));
}

#[tokio::test(start_paused = true)]
async fn a_runner_refuses_bad_settings_and_stops_with_its_member() {
    let cluster = KvCluster::formed().await;
    let member = &cluster.members[&1];
    let field = |job: Job| job.start(member).unwrap_err().field().to_owned();
    assert_eq!(field(Job::singleton("", |_| pending())), "name");
    assert_eq!(field(Job::every("job", Duration::ZERO, |_| pending())), "interval");
    assert_eq!(field(Job::singleton("job", |_| pending()).with_ttl(Duration::MAX)), "ttl");
    assert_eq!(field(Job::singleton("job", |_| pending()).with_timeout(Duration::ZERO)), "timeout");

    let runner = Job::singleton("job", |_| pending()).start(member).unwrap();
    sleep(SECOND).await;
    member.shutdown().await;
    let stop = timeout(MINUTE, runner.stopped()).await.unwrap();
    assert!(stop.to_string().contains("has stopped"), "{stop}");
}

#[tokio::test(start_paused = true)]
async fn jobs_start_and_keep_their_schedule_in_a_full_store() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(99);
    kv.put("ballast", vec![0; 400_000]).await.unwrap();
    kv.set_bytes_max(1_000).await.unwrap();
    let starts = Starts::default();
    let runners = starts.runners(&mut cluster, Some(20 * SECOND), Duration::ZERO);
    sleep(10 * SECOND).await;
    runners[starts.last().process as usize].shutdown().await;
    sleep(40 * SECOND).await;
    assert_eq!(starts.numbers(), [1, 2, 3]);

    assert!(matches!(kv.put("quorate/mine", "").await, Err(Error::Full { .. })));
    assert!(matches!(kv.grant(MINUTE).await, Err(Error::Full { .. })));
    assert!(matches!(kv.for_own_records().put("mine", "").await, Err(Error::Full { .. })));
}

#[tokio::test(start_paused = true)]
async fn past_the_bound_of_the_exemption_a_run_is_reported_and_not_repeated() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(99);
    for part in 0..3 {
        kv.put(format!("quorate/ballast/{part}"), vec![0; 400_000]).await.unwrap();
    }
    let starts = Starts::default();
    let runners = starts.runners(&mut cluster, Some(20 * SECOND), 4 * SECOND);
    sleep(2 * SECOND).await;
    kv.set_bytes_max(1_000).await.unwrap();
    sleep(10 * SECOND).await;
    let reason = runners[starts.last().process as usize].health().unwrap_err().to_string();
    assert!(reason.contains("cannot record a successful run"), "{reason}");
    assert_eq!(starts.numbers(), [1]);
    sleep(20 * SECOND).await;
    assert_eq!(starts.numbers(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_hangs_is_overdue_through_a_restart_and_ends_at_a_timeout() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    let hangs = Job::every("job", 20 * SECOND, |_| pending());
    let first = hangs.clone().start(&kv).unwrap();
    sleep(15 * SECOND).await;
    assert_eq!(first.health(), Ok(()));
    first.shutdown().await;
    let second = hangs.start(&kv).unwrap();
    sleep(7 * SECOND).await;
    assert_eq!(second.health().unwrap_err().to_string(), "the current run is overdue");
    second.shutdown().await;

    let has_hung = Arc::new(AtomicBool::new(false));
    let hangs_once = Job::every("job", 20 * SECOND, move |_| {
        let time = if has_hung.swap(true, Ordering::Relaxed) { Duration::ZERO } else { 60 * MINUTE };
        sleep(time).map(Ok)
    });
    let third = hangs_once.with_timeout(5 * SECOND).start(&kv).unwrap();
    sleep(5 * SECOND + SECOND / 2).await;
    assert!(third.status().is_overdue);
    assert_eq!(third.status().failure.unwrap(), "the run was cancelled after its timeout of 5s");
    sleep(2 * SECOND).await;
    assert_eq!(third.health(), Ok(()));
    assert_eq!(third.status().last_success.unwrap().number, 1);
}

#[tokio::test(start_paused = true)]
async fn after_deploys_the_next_run_follows_from_the_last_run_and_the_new_interval() {
    for (old, new, was_run_by_0_1_4) in [(300, 70, false), (20, 70, false), (300, 70, true)] {
        let mut cluster = KvCluster::formed().await;
        let kv = cluster.client(100);
        let starts = Starts::default();
        let deploy = async |interval: u32, seconds: u32| {
            let starts = starts.clone();
            let task = move |run| starts.clone().work(0, run, Duration::ZERO);
            let runner = Job::every("job", interval * SECOND, task).start(&kv).unwrap();
            sleep(seconds * SECOND).await;
            runner.shutdown().await;
        };
        deploy(old, 10).await;
        if was_run_by_0_1_4 {
            kv.delete("quorate/jobs/last/job").await.unwrap();
            let timer = kv.grant((old - 10) * SECOND).await.unwrap();
            kv.put_with_lease("quorate/jobs/timer/job", "", timer).await.unwrap();
        }
        for _ in 0..4 {
            deploy(new, 35).await;
        }
        let all = starts.all();
        // That release stores no time, so the new interval counts from the first deploy.
        let first_gap = if was_run_by_0_1_4 { 80 } else { 70 };
        assert!((all[1].at - all[0].at).abs_diff(first_gap * SECOND) < SECOND, "from {old} s");
    }
}
