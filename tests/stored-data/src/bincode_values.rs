//! A leaderless store whose typed values are in bincode, in a keyspace of each consistency mode.

use std::sync::Arc;

use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, Store, View};
use quorate_storage::{KeyspaceId, Redb};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};

use crate::Result;

const CAUSAL: KeyspaceId = KeyspaceId::new(1);
const LAST_WRITER: KeyspaceId = KeyspaceId::new(2);
const REGISTER: KeyspaceId = KeyspaceId::new(3);
const CONSENSUS: KeyspaceId = KeyspaceId::new(4);
/// `order(1)` in bincode.
const FIRST_ORDER: &[u8] = b"\x01\0\0\0\x06\0\0\0\0\0\0\0item-1\x01\xd4\xfe\xff\xff\xff\xff\xff\xff";

/// The archives hold this type in bincode, so it cannot change.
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

#[tokio::test(start_paused = true)]
async fn a_released_store_reads_and_replaces_its_values_in_bincode() -> Result {
    crate::since("f2b00856", async |data| {
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
        let builder = Store::builder(transport, Redb::open(data.join("bincode-values.redb"))?, config());
        let store = builder.wall(ManualSource::new(Time::from_millis(1_750_000_060_000))).start().await?;
        store.filled().await?;
        assert_eq!(store.last_writer(LAST_WRITER)?.get("ada").await?, Some(FIRST_ORDER.into()));
        assert_eq!(store.causal(CAUSAL)?.typed::<Order>().get("ada").await?.0, [order(1), order(2)]);
        assert_eq!(store.last_writer(LAST_WRITER)?.typed().get("ada").await?, Some(order(1)));
        assert_eq!(store.register(REGISTER)?.typed().read("ada").await?, Some(order(3)));

        let orders = store.consensus(CONSENSUS)?.typed::<Order>();
        assert_eq!(orders.get("ada").await?, Some(order(4)));
        orders.compare_and_set("ada", Some(&order(4)), Some(&order(5))).await?;
        assert_eq!(orders.get("ada").await?, Some(order(5)));
        store.shutdown().await;
        Ok(())
    })
    .await
}
