use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use bytes::Bytes;

/// A key or record. A short one is stored in the table, which saves an allocation and a cache miss.
#[derive(Clone, Debug)]
pub(super) enum Blob {
    Inline(u8, [u8; INLINE_MAX]),
    Shared(Bytes),
}

/// The longest that leaves a [`Blob`] the size of [`Bytes`].
const INLINE_MAX: usize = 23;

impl Blob {
    pub(super) fn inline(bytes: &[u8]) -> Option<Self> {
        let mut buffer = [0; INLINE_MAX];
        buffer.get_mut(..bytes.len())?.copy_from_slice(bytes);
        Some(Self::Inline(bytes.len() as u8, buffer))
    }

    pub(super) fn as_slice(&self) -> &[u8] {
        match self {
            Self::Inline(length, buffer) => &buffer[..usize::from(*length)],
            Self::Shared(bytes) => bytes,
        }
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        match self {
            Self::Inline(..) => Bytes::copy_from_slice(self.as_slice()),
            Self::Shared(bytes) => bytes.clone(),
        }
    }
}

impl Borrow<[u8]> for Blob {
    fn borrow(&self) -> &[u8] {
        self.as_slice()
    }
}

impl Hash for Blob {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.as_slice().hash(hasher);
    }
}

impl Ord for Blob {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_slice().cmp(other.as_slice())
    }
}

impl PartialOrd for Blob {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Blob {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for Blob {}
