//! A self-describing value, alone and in a quorum store, and a session token from after a membership change.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_replication::quorum::config::Start;
use quorate_replication::quorum::view::Member;
use quorate_replication::quorum::{Config, Keyspace, Store, View};
use quorate_replication::storage::{KeyspaceId, Redb};
use quorate_transport::MemoryNetwork;
use quorate_transport::codec::{Codec, SelfDescribing};
use serde::{Deserialize, Serialize};

use crate::Result;

const PROFILES: KeyspaceId = KeyspaceId::new(1);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Profile {
    numbers: (u8, u128, i64, f32, f64),
    texts: (char, String, Bytes),
    runs: (Vec<u16>, Vec<i32>, Vec<f64>),
    flags: BTreeMap<u8, Option<Option<bool>>>,
    roles: Vec<Role>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Role {
    Guest,
    Member(()),
    Owner { active: bool },
}

pub(crate) fn profile() -> Profile {
    Profile {
        numbers: (7, 1 << 100, -300, 1.5, -2.25),
        texts: ('é', "long".repeat(10), "bytes".into()),
        runs: (vec![1000; 9], vec![-1000; 9], vec![0.5; 9]),
        flags: [(1, None), (2, Some(None)), (3, Some(Some(false)))].into(),
        roles: vec![Role::Guest, Role::Member(()), Role::Owner { active: true }, Role::Guest],
    }
}

async fn start(data: &Path, start: Start) -> Result<Store> {
    let view = View::new(1, [Member::new(1.into())]);
    let mut config = Config::new(1.into(), view).keyspace(PROFILES, Keyspace::LAST_WRITER);
    config.start = start;
    let wall = Time::from_millis(1_750_000_000_000 + if start == Start::Found { 0 } else { 60_000 });
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let builder = Store::builder(transport, Redb::open(data.join("typed.redb"))?, config);
    let store = builder.wall(ManualSource::new(wall)).start().await?;
    store.filled().await?;
    Ok(store)
}

pub(crate) async fn write(data: &Path) -> Result {
    fs::write(data.join("profile.value"), SelfDescribing::new().encode(&profile())?)?;
    let store = start(data, Start::Found).await?;
    let joint = store.view().joint([Member::new(1.into())]);
    store.change(joint.clone()).await?;
    store.change(joint.complete()).await?;
    store.viewed(3).await?;
    let session = store.session();
    store.last_writer(PROFILES)?.in_session(&session).typed().put("ada", &profile()).await?;
    fs::write(data.join("session.token"), session.token().to_bytes())?;
    store.shutdown().await;
    Ok(())
}
