//! What is specific to an endpoint's health and stop. The workspace's tests check the rest of the contract.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use async_trait::async_trait;
use quorate_driver::handle::Stop;
use quorate_net::connection::{Accepted, Acceptor};
use quorate_net::{Endpoint, Handle};
use tokio::time::{sleep, timeout};

use crate::roads::{CLUSTER, Lines, ONE, soon};

/// Fails this many times and then waits. It panics if the count is `u32::MAX`.
struct Failing(AtomicU32);

#[async_trait]
impl Acceptor for Failing {
    async fn accept(&self) -> io::Result<Accepted> {
        match self.0.fetch_update(SeqCst, SeqCst, |left| left.checked_sub(1)) {
            Ok(u32::MAX) => panic!("a bug in an acceptor"),
            Ok(_) => Err(io::Error::other("too many open files")),
            Err(_) => std::future::pending().await,
        }
    }

    fn address(&self) -> String {
        "one".into()
    }
}

fn start(failures: u32) -> Endpoint {
    let acceptor = Failing(failures.into());
    Endpoint::builder(CLUSTER, ONE).start(Lines::default(), acceptor).expect("the config is valid")
}

#[tokio::test(start_paused = true)]
async fn repeated_accept_errors_fail_the_health_check_until_they_cease() {
    let (once, often) = (start(1), start(20));
    let mut changes = often.watch();
    sleep(Duration::from_millis(500)).await;
    assert_eq!(once.health(), Ok(()));
    assert_eq!(often.health().unwrap_err().to_string(), "cannot accept connections: too many open files");
    while soon(changes.next()).await.unwrap().listener_error.is_some() {}
    assert_eq!(often.health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_listener_fails_the_health_check() {
    let endpoint = start(u32::MAX);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(
        endpoint.health().unwrap_err().to_string(),
        "cannot accept connections: the listener panicked"
    );
    assert!(matches!(Handle::shutdown(&endpoint).await, Stop::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn the_inherent_shutdown_and_a_drop_end_the_streams() {
    let (drained, dropped) = (start(0), start(0));
    let (mut first, mut second) = (Handle::events(&drained), Handle::events(&dropped));
    drained.shutdown().await;
    drop(dropped);
    assert!(matches!(soon(drained.stopped()).await, Stop::Shutdown));
    assert_eq!((soon(first.next()).await, soon(second.next()).await), (None, None));
}

#[test]
fn the_end_of_the_runtime_is_reported() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let endpoint = runtime().block_on(async { start(0) });
    assert!(endpoint.health().is_err_and(|why| why.is_stopped()));
    let stop = runtime().block_on(async { timeout(Duration::ZERO, Handle::shutdown(&endpoint)).await });
    assert!(matches!(stop, Ok(Stop::Runtime)));
}
