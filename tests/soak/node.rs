//! A node with a key-value store and a counter, in three releases.

use std::ops::RangeInclusive;

use quorate::cluster::{Cluster, Config};
use quorate::raft::client::Queryable;
use quorate::raft::state_machine::Schema;
use quorate::raft::{ApplyContext, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use crate::Result;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counter<const VERSION: u32, const IS_BROKEN: bool = false> {
    total: u64,
    /// Set from version 1 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    upgraded_at: Option<u64>,
}

impl<const VERSION: u32, const IS_BROKEN: bool> SerdeStateMachine for Counter<VERSION, IS_BROKEN> {
    type Command = u64;
    type Response = u64;

    const APPLICATION_VERSION: u32 = VERSION;
    const SCHEMA: Schema = Schema::strict();

    fn migrate(&mut self, _: RangeInclusive<u32>, _: &ApplyContext) {
        assert!(!IS_BROKEN, "this release's migration is broken");
        self.upgraded_at = Some(self.total);
    }

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.total += amount;
        self.total
    }
}

impl<const VERSION: u32, const IS_BROKEN: bool> Queryable for Counter<VERSION, IS_BROKEN> {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

pub(crate) async fn serve(release: &str) -> Result {
    tracing_subscriber::fmt().with_ansi(false).init();
    let cluster = Cluster::start(Config::from_env()?).await?;
    cluster.kv("kv").await?;
    match release {
        "old" => drop(cluster.raft("counter", Counter::<0>::default()).await?),
        "broken" => drop(cluster.raft("counter", Counter::<1, true>::default()).await?),
        _ => drop(cluster.raft("counter", Counter::<1>::default()).await?),
    }
    Ok(cluster.run().await?)
}
