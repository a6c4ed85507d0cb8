use std::sync::mpsc;
use std::time::Duration;

use quorate_driver::{Builder, Driver, SharedWriter, StopReason, Storage};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::probe::{Input, Log, ProbeHost, send, start_on, turn};

/// The job "wait", which is shared, and the job "slow", which is not, signal on the first channel and then
/// block on the second.
type Gate = (oneshot::Sender<()>, mpsc::Receiver<()>);

#[derive(Clone, Default)]
struct Device {
    log: Log,
    writer: SharedWriter,
}

struct Part {
    name: &'static str,
    device: Device,
    staged: Vec<&'static str>,
    gate: Option<Gate>,
}

impl Device {
    fn start(&self, name: &'static str, gate: Option<Gate>) -> (Driver<ProbeHost>, Log) {
        start_on(Builder::new(), Part { name, device: self.clone(), staged: Vec::new(), gate })
    }

    /// Starts a driver that is inside `job` until the sender is dropped.
    async fn block(&self, job: &'static str) -> (Driver<ProbeHost>, mpsc::Sender<()>) {
        let ((entered, waits), (resume, resumed)) = (oneshot::channel(), mpsc::channel());
        let (driver, _) = self.start("blocker", Some((entered, resumed)));
        send(&driver, Input::Store(job));
        waits.await.expect("the job starts");
        self.log.take();
        (driver, resume)
    }
}

impl Part {
    fn perform(&mut self, verb: &str, jobs: Vec<&'static str>) -> Result<(), &'static str> {
        self.device.log.push(format!("{} {verb} {}", self.name, jobs.join("+")).trim_end());
        for job in jobs {
            match job {
                "fail" => return Err("disk full"),
                "panic" => panic!("poisoned disk"),
                "wait" | "slow" if self.gate.is_some() => {
                    let (entered, resume) = self.gate.take().expect("a gate");
                    let _ = (entered.send(()), resume.recv());
                }
                _ => self.staged.push(job),
            }
        }
        Ok(())
    }
}

impl Storage<ProbeHost> for Part {
    fn run(
        &mut self,
        jobs: impl Iterator<Item = &'static str>,
        complete: impl FnMut(Input),
    ) -> Result<(), &'static str> {
        self.perform("syncs", jobs.collect())?;
        self.staged.drain(..).map(Input::Note).for_each(complete);
        Ok(())
    }

    fn shared_writer(&self, job: &&'static str) -> Option<&SharedWriter> {
        (*job != "slow").then_some(&self.device.writer)
    }

    fn stage(&mut self, jobs: Vec<&'static str>, _: impl FnMut(Input)) -> Result<(), &'static str> {
        self.perform("stages", jobs)
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.device.log.push(format!("{} dropped", self.name));
    }
}

async fn store(driver: &Driver<ProbeHost>, jobs: &[&'static str]) {
    for job in jobs {
        send(driver, Input::Store(job));
        turn(driver).await;
    }
}

/// The paused clock advances only once no blocking task is left.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

async fn notes(core: &Log) -> Vec<String> {
    loop {
        match core.take() {
            notes if notes.is_empty() => tokio::task::yield_now().await,
            notes => return notes,
        }
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime")
}

#[tokio::test(start_paused = true)]
async fn all_storages_stage_before_the_first_syncs() {
    let device = Device::default();
    let (_blocker, resume) = device.block("wait").await;
    let [(a, a_core), (b, b_core)] = ["a", "b"].map(|name| device.start(name, None));
    store(&a, &["1", "2"]).await;
    store(&b, &["3"]).await;
    assert!(a_core.take().is_empty());
    drop(resume);
    settle().await;
    assert_eq!(device.log.take(), ["blocker syncs", "a stages 1+2", "b stages 3", "a syncs", "b syncs"]);
    assert_eq!([a_core.take().join("+"), b_core.take().join("+")], ["1+2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn jobs_keep_their_order_across_the_two_threads_and_finish_before_a_stop() {
    let device = Device::default();
    let (_blocker, resume) = device.block("wait").await;
    let (a, _) = device.start("a", None);
    store(&a, &["1", "slow", "2"]).await;
    assert_eq!(tokio::join!(a.shutdown(), async { drop(resume) }).0, StopReason::Shutdown);
    assert_eq!(device.log.take(), ["blocker syncs", "a stages 1", "a syncs", "a syncs slow+2", "a dropped"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_job_delays_only_its_own_storage_which_then_shares_again() {
    let device = Device::default();
    let (blocker, resume) = device.block("slow").await;
    store(&blocker, &["later"]).await;
    let (a, core) = device.start("a", None);
    store(&a, &["1"]).await;
    assert_eq!(notes(&core).await, ["1"]);
    drop(resume);
    settle().await;
    assert_eq!(device.log.take(), ["a stages 1", "a syncs", "blocker stages later", "blocker syncs"]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_stops_only_its_own_driver() {
    let panicked = StopReason::StoragePanic("poisoned disk".to_owned());
    for (job, reason) in [("fail", StopReason::Failed("disk full")), ("panic", panicked)] {
        let device = Device::default();
        let (_blocker, resume) = device.block("wait").await;
        let [(a, a_core), (b, b_core)] = ["a", "b"].map(|name| device.start(name, None));
        store(&a, &["1", job]).await;
        store(&b, &["2"]).await;
        drop(resume);
        assert_eq!(a.stopped().await, reason);
        assert!(device.log.take().contains(&"a dropped".to_owned()));
        assert_eq!(notes(&b_core).await, ["2"]);
        assert!(a_core.take().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn writes_continue_past_the_limit_of_rounds_for_one_thread() {
    struct Chain(SharedWriter, usize);

    impl Storage<ProbeHost> for Chain {
        fn run(
            &mut self,
            _: impl Iterator<Item = &'static str>,
            _: impl FnMut(Input),
        ) -> Result<(), &'static str> {
            if self.1 < 300 { Ok(()) } else { Err("reached the end") }
        }

        fn shared_writer(&self, _: &&'static str) -> Option<&SharedWriter> {
            Some(&self.0)
        }

        fn stage(
            &mut self,
            _: Vec<&'static str>,
            mut complete: impl FnMut(Input),
        ) -> Result<(), &'static str> {
            self.1 += 1;
            complete(Input::Store("next"));
            Ok(())
        }
    }

    let (driver, _) = start_on(Builder::new(), Chain(SharedWriter::new(), 0));
    send(&driver, Input::Store("first"));
    assert_eq!(driver.stopped().await, StopReason::Failed("reached the end"));
}

#[test]
fn a_writer_outlives_the_runtime_whose_thread_it_used() {
    let (device, first, second) = (Device::default(), runtime(), runtime());
    let (_blocker, resume) = first.block_on(device.block("wait"));
    second.block_on(async {
        let (a, core) = device.start("a", None);
        store(&a, &["1"]).await;
        first.shutdown_background();
        drop(resume);
        assert_eq!(notes(&core).await, ["1"]);
        store(&a, &["2"]).await;
        assert_eq!(notes(&core).await, ["2"]);
    });
}

#[test]
fn a_dropped_runtime_releases_a_storage_that_waits_for_a_thread() {
    let device = Device::default();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().max_blocking_threads(1).build().expect("a runtime");
    let resume = runtime.block_on(async {
        let (_blocker, resume) = device.block("slow").await;
        store(&device.start("a", None).0, &["1"]).await;
        resume
    });
    runtime.shutdown_background();
    drop(resume);
    while !device.log.take().contains(&"a dropped".to_owned()) {
        std::thread::yield_now();
    }
    self::runtime().block_on(async {
        let (b, core) = device.start("b", None);
        store(&b, &["2"]).await;
        assert_eq!(notes(&core).await, ["2"]);
    });
}
