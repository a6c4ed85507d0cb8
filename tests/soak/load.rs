//! The clients of one cluster: the life-cycle test's workloads, and enough data to reach the limits of the
//! log and the history.

use std::time::Duration;

use quorate::cluster::Client;
use quorate::core::Rng;
use quorate::kv::Kv;
use quorate_life_cycle::Load;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::{Result, ensure};

pub(crate) struct Clients {
    pub(crate) load: Load,
    /// It ends only with a failure.
    bulk: JoinHandle<Result>,
}

impl Clients {
    pub(crate) fn start(client: &Client) -> Result<Self> {
        let load = Load::new(0, Duration::from_millis(100));
        load.open("the client".to_owned(), quorate_life_cycle::connect(client)?, || true);
        Ok(Self { load, bulk: tokio::spawn(overwrite_under_a_lease(client.kv("kv")?)) })
    }

    /// Fails if a call has broken a property so far.
    pub(crate) async fn check(&mut self) -> Result {
        if self.bulk.is_finished() {
            (&mut self.bulk).await??;
        }
        let violations = Vec::from_iter(self.load.take_violations().iter().map(ToString::to_string));
        ensure(violations.is_empty(), violations.join("\n"))
    }

    /// Reads all keys once more, and returns a summary.
    pub(crate) async fn finish(mut self) -> Result<String> {
        self.load.check_all().await;
        self.load.stop().await;
        self.check().await?;
        self.bulk.abort();
        Ok(format!("these acknowledged writes: {:?}", self.load.acknowledged()))
    }
}

/// Writes about a megabyte a second. The lease must last through all events.
async fn overwrite_under_a_lease(kv: Kv) -> Result {
    let lease = kv.lease(Duration::from_secs(20)).await?;
    let mut rng = Rng::from_seed(5);
    loop {
        sleep(Duration::from_millis(50)).await;
        let value = Vec::from_iter((0..8192).flat_map(|_| rng.next_u64().to_le_bytes()));
        kv.put_with_lease(format!("bulk/{}", rng.next_u64() % 200), value, lease.id()).await?;
    }
}
