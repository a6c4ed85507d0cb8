//! Finds and rewrites the values that are still in bincode.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Typed;
use super::encoding::{at_key, decode, encode};
use crate::store::remote::protocol::Encoding;
use crate::store::{Causal, Consensus, LastWriter, Register, Siblings, StoreError};
use crate::types::operation::Context;
use crate::upgrade::is_bincode;

/// The keys for each page of a scan.
const PAGE: usize = 256;

/// What a scan returns for one key.
trait Values {
    fn values(&self) -> &[Bytes];

    fn has_bincode(&self) -> bool {
        self.values().iter().any(|value| is_bincode(value))
    }
}

impl Values for Bytes {
    fn values(&self) -> &[Bytes] {
        std::slice::from_ref(self)
    }
}

impl Values for Siblings {
    fn values(&self) -> &[Bytes] {
        &self.values
    }
}

/// Generates `count_bincode`, and `$rewrite`, which calls the type's `rewrite_key` for each key.
macro_rules! rewrite {
    ($handle:ident, $(#[$doc:meta])* $rewrite:ident) => {
        impl<T: Serialize + DeserializeOwned> Typed<$handle, T> {
            /// Scans the keyspace, and returns the number of keys that have a value in bincode.
            ///
            /// # Errors
            ///
            /// As for [`scan`](Self::scan). The timeout applies to each page.
            pub async fn count_bincode(&self) -> Result<u64, StoreError> {
                let mut count = 0;
                let mut next = Some(Bytes::new());
                while let Some(from) = next {
                    let page = self.handle.scan(from, PAGE).await?;
                    count += page.entries.iter().filter(|(_, found)| found.has_bincode()).count() as u64;
                    next = page.next;
                }
                Ok(count)
            }

            /// Rewrites the keyspace's bincode values in the self-describing encoding, and returns the number
            /// of keys that it rewrote. `T` must be the type that wrote them.
            ///
            $(#[$doc])*
            ///
            /// # Cancel safety
            ///
            /// If the call fails or is dropped, call it again.
            ///
            /// # Errors
            ///
            /// [`StoreError::Codec`] names the first key that cannot be converted, after the other keys are
            /// done. Otherwise as for a scan or a write. The timeout applies to each of them.
            pub async fn $rewrite(&self) -> Result<u64, StoreError> {
                let encoding = self.handle.0.checked_encoding().await?;
                let mut count = 0;
                let mut next = Some(Bytes::new());
                let mut stuck = None;
                while let Some(from) = next {
                    let page = self.handle.scan(from, PAGE).await?;
                    for (key, found) in page.entries {
                        match self.rewrite_key(encoding, key.clone(), found).await {
                            Ok(is_rewritten) => count += u64::from(is_rewritten),
                            Err(error @ StoreError::Codec(_)) => stuck = stuck.or(Some(at_key(&key, error))),
                            Err(error) => return Err(error),
                        }
                    }
                    next = page.next;
                }
                stuck.map_or(Ok(count), Err)
            }
        }
    };
}

rewrite!(
    Consensus,
    /// Concurrent writes are safe, because each key is changed by compare-and-set.
    rewrite_bincode
);
rewrite!(
    Register,
    /// Stop all writes to the keyspace first. This mode has no conditional write, so a rewrite could undo
    /// one.
    rewrite_bincode_while_idle
);
rewrite!(
    LastWriter,
    /// Stop all writes to the keyspace first, and read at `Level::ALL`. This mode has no conditional write,
    /// so a rewrite could undo a write that it did not see.
    rewrite_bincode_while_idle
);
rewrite!(
    Causal,
    /// Stop all writes to the keyspace first, and read at `Level::ALL`. A rewrite undoes no write, but a
    /// value that is concurrently replaced or deleted would return as a sibling. Siblings are kept; a failure
    /// can duplicate them.
    ///
    /// With a merge function, every key is rewritten, because the merged value hides the encodings of its
    /// siblings.
    rewrite_bincode_while_idle
);

impl<T: Serialize + DeserializeOwned> Typed<Consensus, T> {
    async fn rewrite_key(&self, encoding: Encoding, key: Bytes, old: Bytes) -> Result<bool, StoreError> {
        if !old.has_bincode() {
            return Ok(false);
        }
        let new = self.convert(encoding, &old)?;
        Ok(self.handle.compare_and_set(key, Some(old), Some(new)).await?.applied)
    }
}

impl<T: Serialize + DeserializeOwned> Typed<Register, T> {
    async fn rewrite_key(&self, encoding: Encoding, key: Bytes, old: Bytes) -> Result<bool, StoreError> {
        if !old.has_bincode() {
            return Ok(false);
        }
        self.handle.write(key, self.convert(encoding, &old)?).await.map(|()| true)
    }
}

impl<T: Serialize + DeserializeOwned> Typed<LastWriter, T> {
    async fn rewrite_key(&self, encoding: Encoding, key: Bytes, old: Bytes) -> Result<bool, StoreError> {
        if !old.has_bincode() {
            return Ok(false);
        }
        self.handle.put(key, self.convert(encoding, &old)?).await.map(|()| true)
    }
}

impl<T: Serialize + DeserializeOwned> Typed<Causal, T> {
    async fn rewrite_key(&self, encoding: Encoding, key: Bytes, old: Siblings) -> Result<bool, StoreError> {
        if !old.has_bincode() && !encoding.has_merge {
            return Ok(false);
        }
        let mut new: Vec<_> =
            old.values.iter().map(|old| self.convert(encoding, old)).collect::<Result<_, _>>()?;
        // The last write replaces the old siblings, so a failure loses none.
        while let Some(value) = new.pop() {
            let context = if new.is_empty() { &old.context } else { &Context::default() };
            self.handle.put(key.clone(), value, context).await?;
        }
        Ok(true)
    }
}

impl<H, T: Serialize + DeserializeOwned> Typed<H, T> {
    fn convert(&self, encoding: Encoding, old: &Bytes) -> Result<Bytes, StoreError> {
        let new = encode(&decode::<T>(old, self.schema)?)?;
        if new.len() <= encoding.value_bytes_max { Ok(new) } else { Err(StoreError::Codec(TOO_LARGE.into())) }
    }
}

const TOO_LARGE: &str = "in the self-describing encoding, the value exceeds `Config::value_bytes_max`";
