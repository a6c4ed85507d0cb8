//! A bounds-checked reader for wire and disk formats.
//!
//! ```
//! use quorate_core::wire::{Error, Reader};
//!
//! fn decode(message: &[u8]) -> Result<(u16, &[u8]), Error> {
//!     let mut reader = Reader::<_, Error>::new(message);
//!     let port = reader.u16()?;
//!     let length = reader.count(1)?;
//!     let host = reader.bytes(length)?;
//!     reader.finish()?;
//!     Ok((port, host))
//! }
//!
//! assert_eq!(decode(b"\x50\0\x03\0\0\0db1"), Ok((80, &b"db1"[..])));
//! assert_eq!(decode(b"\x50\0\xff\xff\xff\xffdb1"), Err(Error::Short));
//! ```

use core::fmt;
use core::marker::PhantomData;

/// Reads fields from the front of a [`Buffer`], and reports failures as a format's own error type `E`.
///
/// Fixed-width integers are little-endian; use [`array`](Self::array) for another order. Bad input gives an
/// error and does not panic. A read past the end fails with [`Error::Short`].
#[doc(alias("decoder", "cursor", "parser"))]
pub struct Reader<B, E = Error> {
    unread: B,
    len: usize,
    error: PhantomData<fn() -> E>,
}

impl<B: Buffer, E: From<Error>> Reader<B, E> {
    /// Starts at the first byte.
    pub fn new(bytes: B) -> Self {
        Self { len: bytes.as_ref().len(), unread: bytes, error: PhantomData }
    }

    /// The number of bytes read.
    pub fn offset(&self) -> usize {
        self.len - self.unread().len()
    }

    /// The bytes that are left.
    pub fn unread(&self) -> &[u8] {
        self.unread.as_ref()
    }

    /// Whether no byte is left.
    pub fn is_empty(&self) -> bool {
        self.unread().is_empty()
    }

    /// Copies `N` bytes. It consumes nothing if fewer are left.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], E> {
        let array = *self.unread().first_chunk().ok_or(Error::Short)?;
        self.unread.skip(N);
        Ok(array)
    }

    /// Takes `length` bytes without copying. It consumes nothing if fewer are left.
    #[inline]
    pub fn bytes(&mut self, length: usize) -> Result<B, E> {
        self.room_for(length, 1)?;
        Ok(self.unread.split_front(length))
    }

    /// Takes all remaining bytes without copying.
    pub fn rest(&mut self) -> B {
        core::mem::take(&mut self.unread)
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, E> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads 2 bytes.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, E> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads 4 bytes.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, E> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads 8 bytes.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, E> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads 16 bytes.
    #[inline]
    pub fn u128(&mut self) -> Result<u128, E> {
        self.array().map(u128::from_le_bytes)
    }

    /// Reads an unsigned LEB128 integer of up to ten bytes, in its shortest form.
    ///
    /// It fails with [`Error::VarintOverflow`] or [`Error::VarintPadded`] after consuming the invalid byte.
    #[doc(alias = "LEB128")]
    #[inline]
    pub fn varint(&mut self) -> Result<u64, E> {
        // Most lengths and counts have one byte.
        if let Some(&small @ ..0x80) = self.unread().first() {
            self.unread.skip(1);
            return Ok(small.into());
        }
        self.long_varint()
    }

    fn long_varint(&mut self) -> Result<u64, E> {
        let mut value = 0;
        let mut shift = 0;
        loop {
            match self.u8()? {
                2.. if shift == 63 => return Err(Error::VarintOverflow.into()),
                0 if shift > 0 => return Err(Error::VarintPadded.into()),
                last @ ..0x80 => return Ok(value | u64::from(last) << shift),
                byte => value |= u64::from(byte & 0x7f) << shift,
            }
            shift += 7;
        }
    }

    /// Reads a byte that must be 0 or 1. Another value fails with [`Error::Field`], which names `field`.
    #[inline]
    pub fn flag(&mut self, field: &'static str) -> Result<bool, E> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Error::Field(field).into()),
        }
    }

    /// Reads a [`flag`](Self::flag) named `option`, then the value if the flag is set.
    pub fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<Option<T>, E> {
        self.flag("option")?.then(|| read(self)).transpose()
    }

    /// Reads a `u32` count of items, and checks it as [`room_for`](Self::room_for) does.
    #[inline]
    pub fn count(&mut self, bytes_each: usize) -> Result<usize, E> {
        let count = usize::try_from(self.u32()?).map_err(|_| Error::Short)?;
        self.room_for(count, bytes_each)
    }

    /// Returns `count` if the input can hold that many items of at least `bytes_each`. Check a count before
    /// allocating for it.
    #[inline]
    pub fn room_for(&self, count: usize, bytes_each: usize) -> Result<usize, E> {
        match count.checked_mul(bytes_each) {
            Some(bytes) if bytes <= self.unread().len() => Ok(count),
            _ => Err(Error::Short.into()),
        }
    }

    /// Reads a `u32` count, then that many items of at least one byte each.
    pub fn list<T, C: FromIterator<T>>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, E>,
    ) -> Result<C, E> {
        (0..self.count(1)?).map(|_| read(self)).collect()
    }

    /// Fails with [`Error::Trailing`] if bytes are left.
    pub fn finish(&self) -> Result<(), E> {
        if self.is_empty() { Ok(()) } else { Err(Error::Trailing.into()) }
    }
}

impl<B: Buffer, E> fmt::Debug for Reader<B, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("len", &self.len).field("unread", &self.unread.as_ref().len()).finish()
    }
}

/// Why a [`Reader`] rejected its input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Error {
    /// The input is truncated, or a count or length exceeds it.
    Short,
    /// The input has trailing bytes.
    Trailing,
    /// The named field has an invalid value.
    Field(&'static str),
    /// A variable-length integer exceeds 64 bits.
    VarintOverflow,
    /// A variable-length integer is not in its shortest form.
    VarintPadded,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Short => f.write_str("the input is truncated"),
            Self::Trailing => f.write_str("the input has trailing bytes"),
            Self::Field(field) => write!(f, "invalid value in field `{field}`"),
            Self::VarintOverflow => f.write_str("a variable-length integer exceeds 64 bits"),
            Self::VarintPadded => f.write_str("a variable-length integer is not in its shortest form"),
        }
    }
}

impl core::error::Error for Error {}

/// The input of a [`Reader`]: `&[u8]`, or `bytes::Bytes` with the feature `bytes`. This trait is sealed.
pub trait Buffer: AsRef<[u8]> + Default + sealed::Split {}

impl Buffer for &[u8] {}

#[cfg(feature = "bytes")]
#[cfg_attr(docsrs, doc(cfg(feature = "bytes")))]
impl Buffer for bytes::Bytes {}

mod sealed {
    /// The reader checks the lengths.
    pub trait Split {
        fn skip(&mut self, length: usize);
        fn split_front(&mut self, length: usize) -> Self;
    }

    impl Split for &[u8] {
        #[inline]
        fn skip(&mut self, length: usize) {
            *self = &self[length..];
        }

        #[inline]
        fn split_front(&mut self, length: usize) -> Self {
            let front;
            (front, *self) = self.split_at(length);
            front
        }
    }

    #[cfg(feature = "bytes")]
    impl Split for bytes::Bytes {
        #[inline]
        fn skip(&mut self, length: usize) {
            bytes::Buf::advance(self, length);
        }

        #[inline]
        fn split_front(&mut self, length: usize) -> Self {
            self.split_to(length)
        }
    }
}
