//! Keyspace handles for serde values.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use quorate_transport::{Bincode, Codec, CodecError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Causal, Consensus, LastWriter, Page, Register, Siblings, StoreError};
use crate::Context;

/// A keyspace handle `H` whose values are of type `T`, encoded with bincode. Cloning is cheap.
///
/// Set the level, timeout and session before calling `typed`. Each method behaves like the one on `H`, and can also fail
/// with [`StoreError::Codec`].
///
/// The format has no field names, so adding or moving a field makes stored values unreadable. Add variants at the end of
/// an enum instead. A value that skips a named field, or does not decode from its own encoding, is
/// rejected before it is written.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// #[derive(serde::Serialize, serde::Deserialize, PartialEq, Debug)]
/// struct Profile {
///     age: u8,
/// }
///
/// let profiles = store.last_writer(PROFILES)?.typed::<Profile>();
/// profiles.put("alice", &Profile { age: 30 }).await?;
/// assert_eq!(profiles.get("alice").await?, Some(Profile { age: 30 }));
/// # Ok(()) }
/// ```
#[doc(alias("serde", "bincode"))]
pub struct Typed<H, T> {
    handle: H,
    value: PhantomData<fn(T) -> T>,
}

/// Generates `typed`, and the typed `scan` with `$decode` for its values.
macro_rules! typed {
    ($handle:ident, $value:ty, $decode:expr) => {
        impl $handle {
            /// Returns a handle that reads and writes values of type `T`.
            #[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
            pub fn typed<T: Serialize + DeserializeOwned>(self) -> Typed<Self, T> {
                Typed { handle: self, value: PhantomData }
            }
        }

        impl<T: Serialize + DeserializeOwned> Typed<$handle, T> {
            /// Returns up to `limit` keys and their values, starting at `from` inclusive.
            pub async fn scan(
                &self,
                from: impl Into<Bytes>,
                limit: usize,
            ) -> Result<Page<$value>, StoreError> {
                let Page { entries, next } = self.handle.scan(from, limit).await?;
                let entries = entries.into_iter().map(|(key, value)| match $decode(value) {
                    Err(StoreError::Codec(cause)) => Err(StoreError::Codec(format!("key {key:?}: {cause}"))),
                    decoded => decoded.map(|value| (key, value)),
                });
                Ok(Page { entries: entries.collect::<Result<_, StoreError>>()?, next })
            }
        }
    };
}

typed!(Causal, (Vec<T>, Context), decode_siblings);
typed!(LastWriter, T, decode);
typed!(Register, T, decode);
typed!(Consensus, T, decode);

impl<T: Serialize + DeserializeOwned> Typed<Causal, T> {
    /// Returns the key's values and the context for replacing them.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<(Vec<T>, Context), StoreError> {
        decode_siblings(self.handle.get(key).await?)
    }

    /// Writes a value that replaces the versions in `context`.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: &T,
        context: &Context,
    ) -> Result<Context, StoreError> {
        self.handle.put(key, encode(value)?, context).await
    }

    /// Deletes the versions in `context`.
    pub async fn delete(&self, key: impl Into<Bytes>, context: &Context) -> Result<Context, StoreError> {
        self.handle.delete(key, context).await
    }
}

impl<T: Serialize + DeserializeOwned> Typed<LastWriter, T> {
    /// Returns the key's value, if any.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<T>, StoreError> {
        self.handle.get(key).await?.map(decode).transpose()
    }

    /// Writes a value.
    pub async fn put(&self, key: impl Into<Bytes>, value: &T) -> Result<(), StoreError> {
        self.handle.put(key, encode(value)?).await
    }

    /// Deletes the value.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), StoreError> {
        self.handle.delete(key).await
    }
}

impl<T: Serialize + DeserializeOwned> Typed<Register, T> {
    /// Returns the register's value, if any.
    pub async fn read(&self, key: impl Into<Bytes>) -> Result<Option<T>, StoreError> {
        self.handle.read(key).await?.map(decode).transpose()
    }

    /// Writes a value.
    pub async fn write(&self, key: impl Into<Bytes>, value: &T) -> Result<(), StoreError> {
        self.handle.write(key, encode(value)?).await
    }

    /// Deletes the value.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), StoreError> {
        self.handle.delete(key).await
    }
}

impl<T: Serialize + DeserializeOwned> Typed<Consensus, T> {
    /// Returns the register's value, if any.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<T>, StoreError> {
        self.handle.get(key).await?.map(decode).transpose()
    }

    /// Sets the value unconditionally.
    pub async fn set(&self, key: impl Into<Bytes>, value: &T) -> Result<(), StoreError> {
        self.handle.set(key, encode(value)?).await
    }

    /// Deletes the value.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), StoreError> {
        self.handle.delete(key).await
    }

    /// Sets the value to `new` if it equals `expected`, and returns whether it did. `None` means absent.
    ///
    /// The encodings are compared, so equal values must encode alike: use a `BTreeMap`, not a `HashMap`.
    pub async fn compare_and_set(
        &self,
        key: impl Into<Bytes>,
        expected: Option<&T>,
        new: Option<&T>,
    ) -> Result<bool, StoreError> {
        let (expected, new) = (expected.map(encode).transpose()?, new.map(encode).transpose()?);
        Ok(self.handle.compare_and_set(key, expected, new).await?.applied)
    }
}

impl<H: Clone, T> Clone for Typed<H, T> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), value: PhantomData }
    }
}

impl<H: fmt::Debug, T> fmt::Debug for Typed<H, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Typed").field(&self.handle).finish()
    }
}

fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, StoreError> {
    let bytes = CODEC.encode_complete(value).map_err(failed)?;
    decode::<T>(bytes.clone()).map(|_| bytes)
}

fn decode<T: DeserializeOwned>(bytes: Bytes) -> Result<T, StoreError> {
    CODEC.decode(&bytes).map_err(failed)
}

fn decode_siblings<T: DeserializeOwned>(siblings: Siblings) -> Result<(Vec<T>, Context), StoreError> {
    Ok((siblings.values.into_iter().map(decode).collect::<Result<_, _>>()?, siblings.context))
}

fn failed(error: CodecError) -> StoreError {
    StoreError::Codec(error.to_string())
}

/// `Config::value_bytes_max` sets the effective limit.
const CODEC: Bincode = Bincode { limit: Bincode::LIMIT_MAX };
