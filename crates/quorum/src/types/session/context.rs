//! The encoding of a causal context, which a client passes from a read to its next write.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::types::operation::Context;
use crate::types::record::{put_writes, read_writes};
use crate::types::version::{Seen, Stamp};

impl Context {
    /// Encodes the context, for example for a remote client.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        match &self.seen {
            Seen::Nothing => out.put_u8(0),
            Seen::Stamp(stamp) => {
                out.put_u8(1);
                out.put_u64_le(stamp.hybrid.as_u64());
                out.put_u128_le(stamp.store.get());
            }
            Seen::Dots(dots) => {
                out.put_u8(2);
                put_writes(&mut out, &self.writes);
                out.put_slice(&dots.to_bytes());
            }
        }
        out.freeze()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid context.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
        let mut writes = Vec::new();
        let seen = match reader.u8()? {
            0 => Seen::Nothing,
            1 => Seen::Stamp(Stamp {
                hybrid: HybridStamp::from_u64(reader.u64()?),
                store: StoreId::new(reader.u128()?),
            }),
            2 => {
                writes = read_writes(&mut reader)?;
                let rest = reader.rest();
                let vector = VersionVector::from_bytes(&rest).map_err(|_| WireError::Field("context"))?;
                Seen::Dots(Box::new(vector))
            }
            _ => return Err(WireError::Field("context")),
        };
        reader.finish()?;
        Ok(Self { seen, writes, ttl: None })
    }
}
