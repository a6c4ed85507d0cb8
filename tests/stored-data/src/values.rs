//! A self-describing value, alone and in a quorum store, and a session token from after a membership change.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_quorum::config::Start;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, Store, View};
use quorate_storage::{KeyspaceId, Redb};
use quorate_transport::MemoryNetwork;
use quorate_transport::codec::{Codec, SelfDescribing};
use serde::{Deserialize, Serialize};

use crate::Result;

/// The start of a value in version 1 of the self-describing encoding.
const PREFIX: &[u8] = b"\xffQSD\x01\xfe\xfd\xff";
const PROFILES: KeyspaceId = KeyspaceId::new(1);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Profile {
    /// Only the reader has this field, so a value in bincode would not decode.
    #[serde(default)]
    added: u64,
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
        added: 0,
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

#[tokio::test]
async fn a_released_value_decodes_as_a_type_with_another_field() -> Result {
    crate::since("f24fc02", async |data| {
        let bytes = fs::read(data.join("profile.value"))?;
        assert!(bytes.starts_with(PREFIX));
        assert_eq!(SelfDescribing::new().decode::<Profile>(&bytes)?, profile());
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_session_reads_its_typed_value() -> Result {
    use quorate_quorum::session::{Session, Token};

    crate::since("f24fc02", async |data| {
        let bytes = fs::read(data.join("session.token"))?;
        assert_eq!(bytes[..9], [2, 3, 0, 0, 0, 0, 0, 0, 0], "version 2, with epoch 3");
        let token = Token::from_bytes(bytes.clone())?;
        assert_eq!(token.to_bytes(), bytes);
        let store = start(data, Start::Join).await?;
        assert_eq!(store.view().epoch, 3);
        let profiles = store.last_writer(PROFILES)?.in_session(&Session::from_token(token));
        assert!(profiles.get("ada").await?.is_some_and(|value| value.starts_with(PREFIX)));
        assert_eq!(profiles.typed().get("ada").await?, Some(profile()));
        store.shutdown().await;
        Ok(())
    })
    .await
}
