use std::pin::pin;
use std::time::Duration;

use quorate_driver::drain::OpenCalls;
use tokio::time::timeout;

#[tokio::test(start_paused = true)]
async fn a_drain_refuses_new_calls_and_waits_for_open_ones() {
    let calls = OpenCalls::default();
    let open = calls.admit().unwrap();
    let mut drained = pin!(calls.drain());
    assert!(timeout(Duration::from_secs(1), drained.as_mut()).await.is_err());
    assert!(calls.admit().is_none());
    assert!(timeout(Duration::from_secs(1), drained.as_mut()).await.is_err());
    drop(open);
    timeout(Duration::from_secs(1), drained).await.unwrap();
}
