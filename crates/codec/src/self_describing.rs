//! The storage encoding for users' values. The [design page](crate::manual::design) gives its layout.

mod absences;
mod carry;
mod collections;
mod decoder;
mod differences;
mod digest;
mod edits;
mod encoder;
mod error;
mod field_counts;
mod filler;
mod layout;
mod losses;
mod notes;
mod overwrite;
mod removals;
mod renames;
mod rewrite;
mod token;
mod tree;
mod unset;
mod unwritten;
mod vocabulary;

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use bytes::Bytes;
use quorate_core::Schema;
use quorate_core::internal::Scratch;
use quorate_core::schema::{Author, Dropped, Misfit, Shape, is_permutation};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use self::decoder::Decoded;
use self::encoder::Noted;
use self::field_counts::{Emptiness, FieldCounts};
use self::token::PREFIX;
use crate::bincode::Bincode;
use crate::codec::{Codec, CodecError};

/// A [`Codec`] for stored values whose types change. It stores fields and variants by name.
///
/// A stored value still decodes after these changes to its type:
///
/// - A field is added with `#[serde(default)]` or as an `Option`, is removed, or is moved.
/// - A variant is inserted or moved.
/// - An integer changes to a type that holds the stored number, or `f32` changes to `f64`.
/// - `T` changes to `Option<T>`, unless `T` is an `Option`. The older type can still read `Some`.
/// - A program without the field has kept it in a flattened map of `serde_json::Value`, and has written it
///   back.
/// - A newtype becomes a struct whose first field has `#[serde(rename = "(newtype)")]`. While its other
///   fields are skipped with `skip_serializing_if`, it is stored as the newtype was. Such a struct does not
///   decode inside `flatten`, `tag` and `untagged`, and does not encode as the first field of another.
///
/// A value that does not fit its type is an error that names the field or variant. Renaming a field removes
/// it and adds another, so keep the stored name with `#[serde(rename)]`.
/// [`decode_checked`](Self::decode_checked) reports or refuses a removal that drops data. Tuple fields have
/// no names, so keep their order and do not skip any.
///
/// `flatten`, `tag`, `untagged` and `skip_serializing_if` work. For their sake, types with two serde forms,
/// such as `IpAddr`, are stored in the human-readable one. There is no size limit, and the encoding is not
/// canonical: compare values with [`equal`](Self::equal) or [`digest`](Self::digest).
///
/// ```
/// use quorate_codec::{Codec, SelfDescribing};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize)]
/// struct Old { balance: u32 }
/// #[derive(Deserialize)]
/// struct New { #[serde(default)] limit: u64, balance: u64 }
///
/// let codec = SelfDescribing::new();
/// let new: New = codec.decode(&codec.encode(&Old { balance: 70 })?)?;
/// assert_eq!((new.limit, new.balance), (0, 70));
/// # Ok::<(), quorate_codec::CodecError>(())
/// ```
#[derive(Clone, Copy, Debug)]
#[doc(alias = "schema evolution")]
pub struct SelfDescribing {
    depth_max: usize,
}

impl SelfDescribing {
    /// A codec that allows 512 levels of nesting.
    pub const fn new() -> Self {
        Self { depth_max: 512 }
    }

    /// Sets the nesting limit, which protects the stack. The default of 512 fits 2 MiB for ordinary types.
    ///
    /// Each struct, tuple, collection, `Some` and variant with data is one level. The fields of a tuple or
    /// struct variant are one more. Encoding, decoding and digests count alike, so a value that encodes also
    /// decodes.
    #[must_use]
    pub const fn depth_max(self, levels: usize) -> Self {
        Self { depth_max: levels }
    }

    /// Whether `bytes` start with the 8-byte prefix of this encoding.
    pub fn has_prefix(bytes: &[u8]) -> bool {
        bytes.starts_with(&PREFIX)
    }

    /// Decodes this encoding or, if `bytes` are not a well-formed value of it, [`Bincode`].
    ///
    /// Bincode is positional: it needs the type that wrote it.
    ///
    /// Stored fields that `T` lacks are dropped. For a value that is written back, use
    /// [`decode_checked`](Self::decode_checked), which reports or refuses that.
    ///
    /// # Errors
    ///
    /// As for [`decode`](Codec::decode). A well-formed value that does not fit `T` is never tried as bincode.
    pub fn decode_stored<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError> {
        self.or_bincode(bytes, || self.decode(bytes))
    }

    /// Like [`decode_stored`](Self::decode_stored), but applies `schema` to stored fields that `T` lacks. A
    /// lenient one logs a warning, once for each type and field. A value with such a field, `flatten`, `tag`
    /// or `untagged` is encoded and decoded again for the check.
    ///
    /// # Errors
    ///
    /// As for `decode_stored`. Under an exact schema, [`CodecError::Decode`] names the fields.
    pub fn decode_checked<T: Serialize + DeserializeOwned>(
        &self,
        bytes: &[u8],
        schema: Schema,
    ) -> Result<T, CodecError> {
        let mut dropped = Dropped::new(schema);
        let value = self.decode_noting(bytes, &mut dropped)?;
        dropped.enforce::<T>().map_err(CodecError::Decode)?;
        Ok(value)
    }

    /// Like `decode_checked`, but leaves the decision to the caller.
    #[doc(hidden)]
    pub fn decode_noting<T: Serialize + DeserializeOwned>(
        &self,
        bytes: &[u8],
        dropped: &mut Dropped,
    ) -> Result<T, CodecError> {
        self.or_bincode(bytes, || {
            let value = self.decode_comparing(bytes, dropped)?;
            if dropped.ignores_none && !dropped.is_empty() {
                // The application's serde code may panic on an edited copy.
                let schema = dropped.schema;
                if let Ok(Some(rest)) = catch_unwind(|| self.dropped_beside_none::<T>(bytes, schema)) {
                    *dropped = rest;
                }
            }
            Ok(value)
        })
    }

    /// What `T` drops from a copy of `bytes` without the unknown fields that are `None`.
    #[cold]
    fn dropped_beside_none<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
        schema: Schema,
    ) -> Option<Dropped> {
        let rest = unset::take_out(bytes, &self.reencode::<T>(bytes).ok()?).ok()??;
        let mut dropped = Dropped::ignoring_none(schema);
        self.decode_comparing::<T>(&rest, &mut dropped).ok()?;
        Some(dropped)
    }

    /// Decodes a command, request or event. An exact schema refuses a value in a field that `T` lacks, and
    /// `None` is no value.
    #[doc(hidden)]
    pub fn decode_request<T: Serialize + DeserializeOwned>(
        &self,
        bytes: &[u8],
        schema: Schema,
    ) -> Result<T, CodecError> {
        let mut dropped = Dropped::ignoring_none(schema);
        let value = self.decode_noting(bytes, &mut dropped)?;
        dropped.enforce::<T>().map_err(CodecError::Decode)?;
        Ok(value)
    }

    /// The stored fields with a value that `T` lacks, and that replacing `stored` by `new` would erase. If
    /// `T` cannot decode `stored`, those are the fields that `new` does not have at the same place.
    #[doc(hidden)]
    pub fn erased_fields<T: Serialize + DeserializeOwned>(
        &self,
        stored: &[u8],
        new: &T,
    ) -> Result<Dropped, CodecError> {
        let mut dropped = Dropped::ignoring_none(Schema::exact());
        if !Self::has_prefix(stored) || self.decode_noting::<T>(stored, &mut dropped).is_ok() {
            return Ok(dropped);
        }
        // Bytes that only start like this encoding have no fields.
        if self.decode::<IgnoredAny>(stored).is_ok() {
            let new = encoder::with_notes(new, self.depth_max)
                .map_err(|error| error.into_codec(CodecError::Encode))?;
            overwrite::find_erased(stored, &new, &mut dropped)
                .map_err(|error| error.into_codec(CodecError::Decode))?;
        }
        Ok(dropped)
    }

    /// Decodes a value. If the decoder's notes are in doubt, compares the value with its new encoding.
    fn decode_comparing<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
        dropped: &mut Dropped,
    ) -> Result<T, CodecError> {
        let (value, is_doubtful) = self.decode_once(bytes, dropped)?;
        if !is_doubtful && !dropped.is_upgrade && !dropped.may_have_absent_fields() {
            return Ok(value);
        }
        let encoded = if dropped.schema.names_structs() {
            encoder::with_notes(&value, self.depth_max)
        } else {
            encoder::with_skipped(&value, self.depth_max)
        };
        // Serializing may have changed it, so the caller gets a new one.
        drop(value);
        let decodes = |edited: &[u8]| catch_unwind(|| self.decode::<T>(edited).is_ok()).unwrap_or(false);
        let keeps = |edited: &[u8]| catch_unwind(|| self.reencode::<T>(edited).ok()).ok().flatten();
        if let Ok(kept) = encoded {
            let user_type = losses::UserType { decodes: &decodes, keeps: &keeps };
            compare(bytes, &kept, user_type, dropped)
                .map_err(|error| error.into_codec(CodecError::Decode))?;
        }
        self.decode(bytes)
    }

    /// Encodes `changed`, which was decoded from `stored` and then changed, together with the stored fields
    /// that `T` does not read. It drops the fields that `schema` declares as removed. Returns `None` if the
    /// stored value needs no write.
    #[doc(hidden)]
    pub fn rewrite<T: Serialize + DeserializeOwned>(
        &self,
        stored: &[u8],
        changed: &T,
        schema: Schema,
    ) -> Result<Option<Bytes>, CodecError> {
        let baseline = self.reencode::<T>(stored)?;
        let changed = encoder::with_notes(changed, self.depth_max)
            .map_err(|error| error.into_codec(CodecError::Encode))?;
        // Most values were written by the same type. Their parts are compared only if the change may be a
        // mere reordering of a map.
        if stored == &baseline.bytes[..] && stored.len() != changed.bytes.len() {
            return Ok(Some(changed.bytes.into_bytes()));
        }
        let reencode = |bytes: &[u8]| catch_unwind(|| self.reencode::<T>(bytes).ok()).ok().flatten();
        match rewrite::rewrite(stored, &baseline, &changed, schema, &reencode) {
            Ok(bytes) => Ok(bytes.map(Bytes::from)),
            Err(error) => Err(error.into_codec(CodecError::Decode)),
        }
    }

    /// Fails if `T` reads a stored field that it does not write, unless `schema` declares that field as
    /// removed.
    #[doc(hidden)]
    pub fn check_written<T: Serialize + DeserializeOwned>(
        &self,
        stored: &[u8],
        schema: Schema,
    ) -> Result<(), CodecError> {
        let baseline = self.reencode::<T>(stored)?;
        if stored == &baseline.bytes[..] {
            return Ok(());
        }
        let reencode = |bytes: &[u8]| catch_unwind(|| self.reencode::<T>(bytes).ok()).ok().flatten();
        rewrite::check_written(stored, &baseline, schema, &reencode)
            .map_err(|error| error.into_codec(CodecError::Decode))
    }

    fn reencode<T: Serialize + DeserializeOwned>(self, bytes: &[u8]) -> Result<Noted, CodecError> {
        encoder::with_notes(&self.decode::<T>(bytes)?, self.depth_max)
            .map_err(|error| error.into_codec(CodecError::Encode))
    }

    /// Encodes a state, and returns the facts that its reader needs.
    #[doc(hidden)]
    pub fn encode_with_author<T: Serialize>(
        &self,
        value: &T,
        version: u32,
        schema: Schema,
    ) -> Result<(Bytes, Author), CodecError> {
        match encoder::with_skipped(value, self.depth_max) {
            Ok(noted) => Ok((noted.bytes.into_bytes(), Author::new(version, schema, noted.skipped))),
            Err(error) => Err(error.into_codec(CodecError::Encode)),
        }
    }

    /// Marks a value as written by an application version that is not committed yet. The result decodes to
    /// the same value. A member of the previous release needs the mark to ignore a new field.
    /// Returns `None` for a value without names, which needs no mark.
    #[doc(hidden)]
    pub fn mark_as_newer(bytes: &[u8]) -> Option<Vec<u8>> {
        token::mark(bytes)
    }

    /// The fields, variants and values that `T` can decode.
    #[doc(hidden)]
    pub fn shapes<T: DeserializeOwned>() -> Vec<Shape> {
        vocabulary::describe(|path| layout::probe::<T>(path, layout::Fill::AnyType))
    }

    /// How an encoded value differs from the type that has these [`shapes`](Self::shapes).
    #[doc(hidden)]
    pub fn misfits(bytes: &[u8], shapes: &[Shape]) -> BTreeSet<Misfit> {
        vocabulary::misfits(bytes, shapes, Self::new().depth_max)
    }

    /// Also returns whether the notes are in doubt: serde drops fields unseen from its buffers, and may write
    /// those that it ignores.
    #[doc(hidden)]
    pub fn decode_once<T: DeserializeOwned>(
        &self,
        bytes: &[u8],
        dropped: &mut Dropped,
    ) -> Result<(T, bool), CodecError> {
        let Some(body) = bytes.strip_prefix(&PREFIX) else {
            return Err(CodecError::Decode("the prefix of the self-describing encoding is missing".into()));
        };
        match decoder::decode(body, self.depth_max, dropped) {
            Ok(Decoded { value, trailing: 0, is_doubtful }) => Ok((value, is_doubtful)),
            Ok(Decoded { trailing: count, .. }) => Err(CodecError::Trailing { count }),
            Err(error) => Err(error.into_codec(CodecError::Decode)),
        }
    }

    fn or_bincode<T: DeserializeOwned>(
        &self,
        bytes: &[u8],
        decode: impl FnOnce() -> Result<T, CodecError>,
    ) -> Result<T, CodecError> {
        let bincode = || Bincode { limit: Bincode::LIMIT_MAX }.decode_nested(bytes, self.depth_max);
        if !Self::has_prefix(bytes) {
            return bincode();
        }
        decode().or_else(|error| match self.decode::<IgnoredAny>(bytes) {
            Ok(_) | Err(CodecError::TooDeep { .. }) => Err(error),
            Err(_) => bincode().map_err(|_| error),
        })
    }

    /// A hash of `T`'s fields, variants and options. `version` stands for those inside `flatten`, `tag` and
    /// `untagged`.
    #[doc(hidden)]
    pub fn layout<T: DeserializeOwned>(version: u32) -> u64 {
        layout::of::<T>(version)
    }

    /// A hash for comparing replicas, stable across processes, platforms and releases. It is not
    /// cryptographic.
    ///
    /// - The order of struct fields and of map entries is ignored, as is the width of a number.
    /// - Order counts in `Vec`, `VecDeque`, `LinkedList`, slices, arrays and tuples. It is ignored in any
    ///   other sequence, such as a `HashSet`.
    /// - A field with an empty value hashes as if absent, so adding one changes nothing. Empty values are
    ///   zero, `false`, `None`, `()`, empty strings and collections, and structs, tuples and arrays of empty
    ///   values.
    ///
    /// # Errors
    ///
    /// Fails if [`encode`](Codec::encode) would.
    pub fn digest<T: Serialize + ?Sized>(&self, value: &T) -> Result<u64, CodecError> {
        digest::digest(value, self.depth_max).map_err(|error| error.into_codec(CodecError::Encode))
    }

    /// Whether two values serialize alike, apart from the order of maps and sets. It is exact, unlike
    /// comparing digests.
    ///
    /// A set is a `BinaryHeap`, or a collection whose type name ends in `Set` and that serializes with
    /// `collect_seq`. Floats are compared by their bits.
    ///
    /// # Errors
    ///
    /// Fails if [`encode`](Codec::encode) would.
    pub fn equal<T: Serialize + ?Sized>(&self, a: &T, b: &T) -> Result<bool, CodecError> {
        let sorted = |value| {
            encoder::sorted(value, self.depth_max).map_err(|error| error.into_codec(CodecError::Encode))
        };
        Ok(sorted(a)? == sorted(b)?)
    }
}

/// Replaces the decoder's notes by what a comparison of the `stored` value with its new encoding, `kept`,
/// shows.
#[cold]
fn compare(
    stored: &[u8],
    kept: &Noted,
    user_type: losses::UserType<'_>,
    dropped: &mut Dropped,
) -> error::Result<()> {
    let mut undeclared = None;
    if dropped.schema.names_structs() && (stored != &kept.bytes[..] || dropped.may_have_absent_fields()) {
        // The search for losses decodes edited copies, so it needs a value that decodes.
        undeclared =
            Some(removals::take_out(stored, kept, dropped)?).filter(|rest| (user_type.decodes)(&rest.stored));
    }
    let stored = undeclared.as_ref().map_or(stored, |rest| &rest.stored);
    if is_only_reordered(stored, &kept.bytes, dropped)? {
        dropped.fields.clear();
    } else {
        losses::find(stored, &kept.bytes, &kept.skipped, user_type, dropped)?;
        if dropped.is_upgrade {
            unwritten::find(stored, &kept.bytes, &kept.skipped, user_type.keeps, dropped)?;
        }
    }
    if !dropped.may_have_absent_fields() {
        return Ok(());
    }
    match &undeclared {
        Some(rest) => absences::find(stored, &rest.kept, &rest.skipped, dropped),
        None => absences::find(stored, &kept.bytes, &kept.skipped, dropped),
    }
}

/// Whether the two encodings differ only in their order, as those of a `HashMap` do.
fn is_only_reordered(stored: &[u8], kept: &[u8], dropped: &Dropped) -> error::Result<bool> {
    if !is_permutation(kept, stored) {
        return Ok(false);
    }
    if !dropped.schema.is_exact() {
        return Ok(true);
    }
    // Two names can have the same letters, so equal bytes must not overrule the decoder.
    if !dropped.is_empty() {
        return Ok(false);
    }
    if stored == kept {
        return Ok(true);
    }
    // The bytes are also the same if a field has moved from one variant to another.
    let before = FieldCounts::of(stored, &BTreeSet::new(), Emptiness::IsData)?;
    let after = FieldCounts::of(kept, &BTreeSet::new(), Emptiness::IsData)?;
    Ok(before.has_tagged_shapes_of(&after))
}

impl Default for SelfDescribing {
    fn default() -> Self {
        Self::new()
    }
}

impl Codec for SelfDescribing {
    fn encode<T: Serialize + ?Sized>(&self, value: &T) -> Result<Bytes, CodecError> {
        let bytes = encoder::encode(value, self.depth_max);
        bytes.map(Scratch::into_bytes).map_err(|error| error.into_codec(CodecError::Encode))
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError> {
        self.decode_once(bytes, &mut Dropped::default()).map(|(value, _)| value)
    }
}
