//! The projector.

use quorate_cqrs::{Event, EventStore, MemoryView, Projector, StreamId};

use super::contract::{check, check_lag};
use super::recorder::with_metrics;

#[derive(serde::Serialize, serde::Deserialize)]
struct Ticked(u64);

impl Event for Ticked {}

#[tokio::test(start_paused = true)]
async fn projector() {
    with_metrics("cqrs", async {
        let (store, stream, mut version) = (EventStore::memory(), StreamId::new("clock", "a").unwrap(), 0);
        let projector = Projector::start(&store, MemoryView::<u64>::new());
        let mut append = async || {
            store.append(&stream, version, &[Ticked(version)]).await.unwrap();
            version += 1;
        };
        check_lag(&projector, &mut append).await;
        check(&projector, append).await;
    })
    .await;
}
