use std::time::Duration;

use quorate_discovery::{Instance, Snapshot, Watch};
use tokio::time::{sleep, timeout};

pub(crate) const TTL: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn instance(id: &str) -> Instance {
    Instance::new(id, "192.0.2.1:80")
}

pub(crate) fn ids(snapshot: &Snapshot) -> Vec<&str> {
    snapshot.instances().iter().map(|instance| &*instance.id).collect()
}

/// Waits for a snapshot with exactly these IDs.
pub(crate) async fn expect(watch: &mut Watch, wanted: &[&str]) {
    let wait = timeout(PATIENCE, async { while ids(&watch.next().await.unwrap()) != wanted {} }).await;
    assert!(wait.is_ok(), "expected {wanted:?}, but have {watch:?}");
}

pub(crate) async fn expect_no_change(watch: &mut Watch, during: Duration) {
    let change = timeout(during, watch.next()).await;
    assert!(change.is_err(), "{change:?}");
}

pub(crate) async fn until(mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, wait).await.expect("the condition should come true");
}
