//! Waiting for a condition among real processes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::protocol::{Answer, Failure};

/// Only a failing test waits this long, so it allows for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
/// Longer waits are printed, to show where a slow run has spent its time.
const LONG_WAIT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Repeats an attempt until it succeeds. Panics at a wrong answer, or with the last failure after
/// [`PATIENCE`].
pub(crate) async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Answer<T>) -> T {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => {
                if began.elapsed() > LONG_WAIT {
                    println!("  waited {:.1?} for {what}", began.elapsed());
                }
                return value;
            }
            Err(Failure::Wrong(text)) => panic!("wrong answer while waiting for {what}: {text}"),
            Err(Failure::NotDone(text) | Failure::Unknown(text)) => {
                assert!(began.elapsed() < PATIENCE, "timed out waiting for {what}: {text}");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
