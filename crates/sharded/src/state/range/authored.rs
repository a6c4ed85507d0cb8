//! Encodes the contents that leave a range, for a replica that may run another program.
//!
//! Under an exact schema, a program whose version is not committed adds its [`Author`] as one more field. An
//! older program then knows that it may ignore the newer one's additions.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::schema::{Author, Dropped};
use quorate_transport::codec::SelfDescribing;
use serde::{Deserialize, Serialize};

use super::{Contents, RestoreState, Sessions};
use crate::Shard;
use crate::types::codec::{cause, decode, encode};

const AUTHOR: &str = "(author)";

/// The fields of [`Contents`], and the author.
#[derive(Serialize)]
#[serde(bound = "")]
struct Authored<'a, S: Shard> {
    state: &'a S,
    sessions: &'a Sessions,
    time: Duration,
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<RestoreState>,
    #[serde(rename = "(author)")]
    author: Bytes,
}

#[derive(Deserialize)]
struct OnlyAuthor {
    #[serde(rename = "(author)")]
    author: Option<Bytes>,
}

impl<S: Shard> Contents<S> {
    /// `version` is the application version that the range has committed.
    pub(super) fn encode_authored(&self, version: u32) -> Result<Bytes, String> {
        if !S::SCHEMA.is_exact() || S::APPLICATION_VERSION <= version {
            return encode(self);
        }
        let encoded = SelfDescribing::new().encode_with_author(self, S::APPLICATION_VERSION, S::SCHEMA);
        let (_, author) = encoded.map_err(cause)?;
        let Self { state, sessions, time, restore } = self;
        encode(&Authored {
            state,
            sessions,
            time: *time,
            restore: *restore,
            author: author.to_bytes().into(),
        })
    }

    /// Notes in `dropped` what this program's types lack, and who wrote the contents.
    pub(super) fn decode_authored(bytes: &[u8], dropped: &mut Dropped) -> Result<Self, String> {
        if S::SCHEMA.is_exact() {
            let author = decode::<OnlyAuthor>(bytes)?.author.map(|author| Author::from_bytes(&author));
            dropped.author =
                author.transpose().map_err(|error| format!("the author: {error}"))?.map(Box::new);
            dropped.read_by(S::APPLICATION_VERSION);
        }
        let contents = SelfDescribing::new().decode_noting(bytes, dropped).map_err(cause)?;
        dropped.fields.remove(AUTHOR);
        Ok(contents)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{Context, Schema};

    #[derive(Default, Serialize, Deserialize)]
    struct Program<T, const VERSION: u32>(T);

    impl<T: Default + Serialize + DeserializeOwned + Send + Sync + 'static, const VERSION: u32> Shard
        for Program<T, VERSION>
    {
        type Command = ();
        type Response = ();
        type Query = ();
        type Answer = ();
        const APPLICATION_VERSION: u32 = VERSION;
        const SCHEMA: Schema = Schema::exact();
        fn apply(&mut self, _: &[u8], (): (), _: &Context<'_>) {}
        fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}
        fn split(&mut self, _: &[u8]) -> Self {
            Self::default()
        }
        fn merge(&mut self, _: Self) {}
        fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
            [("", 0)].into_iter()
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Old {
        total: u64,
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Added {
        total: u64,
        enabled: bool,
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Renamed {
        sum: u64,
    }

    fn adopt<S: Shard>() -> Result<(), String> {
        let bytes = Contents::<S>::default().encode_authored(0)?;
        super::super::Range::<Program<Old, 0>>::default().decode_adopted(&bytes).map(drop)
    }

    #[test]
    fn a_range_ignores_only_what_a_higher_version_has_added() {
        assert_eq!(adopt::<Program<Added, 1>>(), Ok(()));
        assert!(adopt::<Program<Added, 0>>().unwrap_err().contains("`enabled`"));
        assert!(adopt::<Program<Renamed, 1>>().unwrap_err().contains("`total`"));
    }
}
