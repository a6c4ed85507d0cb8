//! Bounded use of the blocking system resolver.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};

use crate::address;

/// Resolves `host:port`. Numeric addresses need no thread.
///
/// Lookups cannot be cancelled, so at most [`LOOKUPS_MAX`] run at once. Otherwise a hung resolver would
/// exhaust the blocking pool.
///
/// # Cancel safety
///
/// Dropping the future leaves the wait queue, or lets the running lookup finish in the background.
pub(crate) async fn lookup(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Some(numeric) = address::numeric(address) {
        return Ok(vec![numeric]);
    }
    let (host, port) = address::split(address)?;
    let address = (host.to_owned(), port);
    blocking(&LOOKUPS, move || Ok(address.to_socket_addrs()?.take(ADDRESSES_MAX).collect())).await
}

/// Runs blocking work, holding a permit until it finishes even if the caller cancels.
async fn blocking<T: Send + 'static>(
    permits: &'static Semaphore,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let start = move |permit| {
        spawn_blocking(move || {
            let _permit = permit;
            work()
        })
    };
    if let Ok(permit) = permits.try_acquire() {
        return start(permit).await?;
    }
    // A task waits, because a caller that is not polled would keep the permit that the queue hands it.
    let mut waiter = JoinSet::new();
    waiter.spawn(async move { start(permits.acquire().await.map_err(io::Error::other)?).await? });
    waiter.join_next().await.ok_or(io::ErrorKind::Interrupted)??
}

static LOOKUPS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);
/// The maximum number of concurrent system resolver lookups.
const LOOKUPS_MAX: usize = 32;
/// The maximum number of addresses used from one answer.
const ADDRESSES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn abandoned_lookups_count_until_they_finish() {
        static TWO: Semaphore = Semaphore::const_new(2);
        let begun = Arc::new(AtomicUsize::new(0));
        let mut endings = Vec::new();
        for _ in 0..20 {
            let (end, ended) = mpsc::channel::<()>();
            endings.push(end);
            let begun = begun.clone();
            let work = move || {
                begun.fetch_add(1, SeqCst);
                // Ends when the sender is dropped.
                let _ = ended.recv();
                Ok(())
            };
            let given_up = timeout(Duration::from_millis(5), blocking(&TWO, work)).await;
            assert!(given_up.is_err(), "nothing lets it end");
        }
        assert_eq!(TWO.available_permits(), 0);
        endings.clear();
        // Both threads end, and only the two that had a permit had ever begun.
        let _both = timeout(Duration::from_secs(20), TWO.acquire_many(2)).await.expect("they end");
        assert_eq!(begun.load(SeqCst), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unpolled_lookup_blocks_no_other() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let held = ONE.acquire().await;
        let mut unpolled = Box::pin(blocking(&ONE, || Ok(())));
        assert!(timeout(Duration::from_millis(1), &mut unpolled).await.is_err());
        drop(held);
        assert!(matches!(timeout(Duration::from_secs(20), blocking(&ONE, || Ok(()))).await, Ok(Ok(()))));
    }

    #[tokio::test]
    async fn numeric_addresses_need_no_resolver() {
        let found = lookup("[::1]:7").await.expect("it is numeric");
        assert_eq!(found, ["[::1]:7".parse().expect("it is numeric")]);
        assert!(lookup("no port").await.is_err());
    }
}
