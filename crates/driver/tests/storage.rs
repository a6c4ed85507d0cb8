use std::sync::mpsc;
use std::time::Duration;

use quorate_driver::{Builder, Driver, StopReason};
use tokio::sync::oneshot;

use crate::probe::{Disk, Input, Log, ProbeHost, send, start_on, turn};

/// Starts a driver whose storage is inside a job until the sender is dropped. Returns the storage's log.
async fn busy() -> (Driver<ProbeHost>, Log, mpsc::Sender<()>) {
    let (log, (entered, waits), (resume, resumed)) = (Log::default(), oneshot::channel(), mpsc::channel());
    let disk = Disk { log: log.clone(), blocks: true, gate: Some((entered, resumed)) };
    let (driver, _) = start_on(Builder::new(), disk);
    send(&driver, Input::Store("wait"));
    waits.await.expect("the job starts");
    (driver, log, resume)
}

async fn inbox_closed(driver: &Driver<ProbeHost>) {
    while driver.inbox().deliver(Input::Note("ping"), 1).is_ok() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_for_a_busy_storage_form_one_batch_that_a_shutdown_waits_for() {
    let (driver, disk, resume) = busy().await;
    for job in ["a", "b", "c"] {
        send(&driver, Input::Store(job));
        turn(&driver).await;
    }
    let release = async {
        inbox_closed(&driver).await;
        drop(resume);
    };
    assert_eq!(tokio::join!(driver.shutdown(), release).0, StopReason::Shutdown);
    assert_eq!(disk.take(), ["wait", "a+b+c", "dropped"]);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_storage_delays_the_stop_by_the_timeout() {
    let (driver, disk, _resume) = busy().await;
    let clock = async {
        inbox_closed(&driver).await;
        tokio::time::advance(Duration::from_secs(10)).await;
    };
    assert_eq!(tokio::join!(driver.shutdown(), clock).0, StopReason::Shutdown);
    assert_eq!(disk.take(), ["wait"]);
}

#[tokio::test(start_paused = true)]
async fn completions_reach_the_core_and_an_idle_storage_is_dropped_at_shutdown() {
    for blocks in [false, true] {
        let disk = Log::default();
        let (driver, core) = start_on(Builder::new(), Disk { log: disk.clone(), blocks, gate: None });
        for job in ["a", "b"] {
            send(&driver, Input::Store(job));
            // The paused clock advances only once no blocking task is left.
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(core.take(), [job]);
        }
        driver.shutdown().await;
        assert_eq!(disk.take(), ["a", "b", "dropped"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_storage_is_dropped_and_stops_the_driver() {
    let panicked = StopReason::StoragePanic("poisoned disk".to_owned());
    for (job, reason) in [("fail", StopReason::Failed("disk full")), ("panic", panicked)] {
        for blocks in [false, true] {
            let disk = Log::default();
            let (driver, core) = start_on(Builder::new(), Disk { log: disk.clone(), blocks, gate: None });
            send(&driver, Input::Store(job));
            send(&driver, Input::Store("later"));
            assert_eq!(driver.stopped().await, reason);
            assert_eq!(disk.take(), [&format!("{job}+later"), "dropped"]);
            assert!(core.take().is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_storage_failure_during_a_shutdown_is_the_stop_reason() {
    let (driver, _, resume) = busy().await;
    send(&driver, Input::Store("fail"));
    let release = async {
        inbox_closed(&driver).await;
        drop(resume);
    };
    assert_eq!(tokio::join!(driver.shutdown(), release).0, StopReason::Failed("disk full"));
}
