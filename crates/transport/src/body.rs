//! The payload of an outgoing message, as chunks that are not copied.

use std::fmt;

use bytes::{Bytes, BytesMut};

/// A zero-copy message body made of one or more [`Bytes`] chunks.
///
/// Encode a small header and append payloads that you already hold. A network transport can use vectored
/// writes, so one payload goes to many peers without a copy. Cloning increments one reference count per
/// chunk, and a single-chunk body allocates nothing of its own. The receiver gets contiguous bytes in
/// [`Incoming::body`](crate::Incoming::body).
///
/// ```
/// use bytes::Bytes;
/// use quorate_transport::Body;
///
/// let payload = Bytes::from(vec![7; 4096]);
/// let mut body = Body::from(vec![1, 2, 3]);
/// body.push(payload.clone());
/// assert_eq!(body.len(), 3 + 4096);
/// assert_eq!(body.chunks().count(), 2);
/// assert_eq!(body.to_bytes()[3..], payload);
/// ```
#[doc(alias = "payload")]
#[derive(Clone, Default)]
pub struct Body {
    /// The first chunk. It is empty only if the body is.
    head: Bytes,
    rest: Vec<Bytes>,
    len: usize,
}

impl Body {
    /// Creates an empty body without allocating.
    pub const fn new() -> Self {
        Self { head: Bytes::new(), rest: Vec::new(), len: 0 }
    }

    /// Creates a body from a header and payload slices without copying them.
    pub fn with_slices(header: impl Into<Bytes>, slices: impl IntoIterator<Item = Bytes>) -> Self {
        let mut body = Self::from(header.into());
        for slice in slices {
            body.push(slice);
        }
        body
    }

    /// Appends a slice without copying it. Empty slices are ignored.
    pub fn push(&mut self, slice: Bytes) {
        self.len += slice.len();
        if slice.is_empty() {
            return;
        }
        if self.head.is_empty() {
            self.head = slice;
        } else {
            self.rest.push(slice);
        }
    }

    /// Returns the total length in bytes, in constant time.
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the body is empty.
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates over the chunks in order. No chunk is empty.
    pub fn chunks(&self) -> impl Iterator<Item = &Bytes> {
        let head = if self.head.is_empty() { None } else { Some(&self.head) };
        head.into_iter().chain(&self.rest)
    }

    /// Returns the body as contiguous bytes. Copies only if there are several chunks.
    pub fn to_bytes(&self) -> Bytes {
        if self.rest.is_empty() { self.head.clone() } else { self.joined() }
    }

    /// Like [`to_bytes`](Self::to_bytes), but consumes the body.
    pub fn into_bytes(self) -> Bytes {
        if self.rest.is_empty() { self.head } else { self.joined() }
    }

    fn joined(&self) -> Bytes {
        let mut all = BytesMut::with_capacity(self.len);
        for chunk in self.chunks() {
            all.extend_from_slice(chunk);
        }
        all.freeze()
    }
}

impl From<Bytes> for Body {
    fn from(head: Bytes) -> Self {
        let len = head.len();
        Self { head, rest: Vec::new(), len }
    }
}

impl From<BytesMut> for Body {
    fn from(bytes: BytesMut) -> Self {
        Self::from(bytes.freeze())
    }
}

impl From<Vec<u8>> for Body {
    fn from(bytes: Vec<u8>) -> Self {
        Self::from(Bytes::from(bytes))
    }
}

impl From<&'static [u8]> for Body {
    fn from(bytes: &'static [u8]) -> Self {
        Self::from(Bytes::from_static(bytes))
    }
}

impl From<&'static str> for Body {
    fn from(text: &'static str) -> Self {
        Self::from(text.as_bytes())
    }
}

impl From<String> for Body {
    fn from(text: String) -> Self {
        Self::from(text.into_bytes())
    }
}

/// Compares the bytes and ignores chunk boundaries.
impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        if self.rest.is_empty() && other.rest.is_empty() {
            // Slice comparison is much faster than the bytewise path below.
            return self.head == other.head;
        }
        self.len == other.len && self.chunks().flatten().eq(other.chunks().flatten())
    }
}

impl Eq for Body {}

/// Prints only the chunk lengths, to keep payloads out of logs.
impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chunks: Vec<usize> = self.chunks().map(Bytes::len).collect();
        write!(f, "Body({} bytes in {chunks:?})", self.len)
    }
}
