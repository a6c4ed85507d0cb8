//! A leaderless store whose typed values are in bincode, in a keyspace of each consistency mode.

use std::path::Path;
use std::sync::Arc;

use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_replication::quorum::config::Start;
use quorate_replication::quorum::keyspace::Context;
use quorate_replication::quorum::view::Member;
use quorate_replication::quorum::{Config, Keyspace, Store, View};
use quorate_replication::storage::{KeyspaceId, Redb};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};

use crate::Result;

const CAUSAL: KeyspaceId = KeyspaceId::new(1);
const LAST_WRITER: KeyspaceId = KeyspaceId::new(2);
const REGISTER: KeyspaceId = KeyspaceId::new(3);
const CONSENSUS: KeyspaceId = KeyspaceId::new(4);
/// `order(1)` in bincode.
const FIRST_ORDER: &[u8] = b"\x01\0\0\0\x06\0\0\0\0\0\0\0item-1\x01\xd4\xfe\xff\xff\xff\xff\xff\xff";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    number: u32,
    item: String,
    discount: Option<i64>,
}

pub(crate) fn order(number: u32) -> Order {
    Order { number, item: format!("item-{number}"), discount: (number % 2 == 1).then_some(-300) }
}

fn config() -> Config {
    Config::new(1.into(), View::new(1, [Member::new(1.into())]))
        .keyspace(CAUSAL, Keyspace::CAUSAL)
        .keyspace(LAST_WRITER, Keyspace::LAST_WRITER)
        .keyspace(REGISTER, Keyspace::REGISTER)
        .keyspace(CONSENSUS, Keyspace::CONSENSUS)
}

pub(crate) async fn write(data: &Path) -> Result {
    let mut config = config();
    config.start = Start::Found;
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let builder = Store::builder(transport, Redb::open(data.join("bincode-values.redb"))?, config);
    let wall = ManualSource::new(Time::from_millis(1_750_000_000_000));
    let store = builder.wall(wall).self_describing_values(false).start().await?;
    store.filled().await?;
    for number in [1, 2] {
        store.causal(CAUSAL)?.typed().put("ada", &order(number), &Context::default()).await?;
    }
    store.last_writer(LAST_WRITER)?.typed().put("ada", &order(1)).await?;
    store.register(REGISTER)?.typed().write("ada", &order(3)).await?;
    store.consensus(CONSENSUS)?.typed().set("ada", &order(4)).await?;
    assert_eq!(store.last_writer(LAST_WRITER)?.get("ada").await?, Some(FIRST_ORDER.into()));
    store.shutdown().await;
    Ok(())
}
