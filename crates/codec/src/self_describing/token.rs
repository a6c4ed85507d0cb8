//! The frozen byte layout: a value is a stream of tokens, each of which starts with a tag byte.

use quorate_core::internal::Scratch;
use serde::de::Unexpected;
use smallvec::SmallVec;

use super::error::{Error, Result};

/// Bincode would read this as a length above 2^63, a variant index above 2^30, or an invalid `bool` or
/// `Option`. The fifth byte is the version.
pub(super) const PREFIX: [u8; 8] = *b"\xFFQSD\x01\xFE\xFD\xFF";

/// The stored name of a field that holds what was the content of a newtype.
pub(super) const NEWTYPE: &str = "(newtype)";

// Each of these starts a range of tags. The offset in the range is a number, a length or an index.
const SMALL: u8 = 0x00;
const SHORT_TEXT: u8 = 0x40;
const UNSIGNED: u8 = 0x60;
const NEGATIVE: u8 = 0x70;
const SHORT_REFERENCE: u8 = 0x80;

pub(super) const UNIT: u8 = 0xE0;
pub(super) const FALSE: u8 = 0xE1;
pub(super) const TRUE: u8 = 0xE2;
pub(super) const NONE: u8 = 0xE3;
pub(super) const SOME: u8 = 0xE4;
pub(super) const F32: u8 = 0xE5;
pub(super) const F64: u8 = 0xE6;
const TEXT: u8 = 0xE7;
const BYTES: u8 = 0xE8;
const NAME: u8 = 0xE9;
const REFERENCE: u8 = 0xEA;
pub(super) const SEQUENCE: u8 = 0xEB;
pub(super) const MAP: u8 = 0xEC;
pub(super) const VARIANT: u8 = 0xED;
pub(super) const END: u8 = 0xEE;

// Runs of numbers of one type. An integer run's offset is the base-2 logarithm of the width in bytes.
pub(super) const RUN_UNSIGNED: u8 = 0xF0;
pub(super) const RUN_SIGNED: u8 = 0xF5;
pub(super) const RUN_F32: u8 = 0xFA;
pub(super) const RUN_F64: u8 = 0xFB;

/// No length needs nine bytes. So a length of that width can [mark](mark) a value, and each release still
/// reads it.
const MARKED_LENGTH: u8 = UNSIGNED + 8;

/// Longer names are not interned, which bounds the text that one byte of input can stand for.
pub(super) const NAME_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(super) enum Token<'a> {
    Unit,
    Bool(bool),
    Unsigned(u64),
    Negative(i64),
    /// An integer beyond 64 bits, in little-endian bytes so that tokens need no 16-byte alignment.
    WideUnsigned([u8; 16]),
    WideNegative([u8; 16]),
    F32(f32),
    F64(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
    None,
    Some,
    Sequence,
    Map,
    Variant,
}

impl<'a> Token<'a> {
    #[inline]
    fn unsigned(number: u128) -> Self {
        u64::try_from(number).map_or(Self::WideUnsigned(number.to_le_bytes()), Self::Unsigned)
    }

    #[inline]
    fn signed(number: i128) -> Self {
        match u128::try_from(number) {
            Ok(number) => Self::unsigned(number),
            Err(_) => i64::try_from(number).map_or(Self::WideNegative(number.to_le_bytes()), Self::Negative),
        }
    }

    /// Whether this is a whole value that holds no data.
    pub(super) fn is_empty(self) -> bool {
        match self {
            Self::F32(number) => number.to_bits() == 0,
            Self::F64(number) => number.to_bits() == 0,
            other => matches!(
                other,
                Self::Unit
                    | Self::None
                    | Self::Bool(false)
                    | Self::Unsigned(0)
                    | Self::Text("")
                    | Self::Bytes([])
            ),
        }
    }

    pub(super) fn unexpected(self) -> Unexpected<'a> {
        match self {
            Self::Unit => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(number) => Unexpected::Unsigned(number),
            Self::Negative(number) => Unexpected::Signed(number),
            Self::WideUnsigned(_) | Self::WideNegative(_) => Unexpected::Other("128-bit integer"),
            Self::F32(number) => Unexpected::Float(number.into()),
            Self::F64(number) => Unexpected::Float(number),
            Self::Text(text) => Unexpected::Str(text),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::None => Unexpected::Other("`None`"),
            Self::Some => Unexpected::Option,
            Self::Sequence => Unexpected::Other("sequence or tuple"),
            Self::Map => Unexpected::Other("struct or map"),
            Self::Variant => Unexpected::Enum,
        }
    }
}

/// The interned names. Most commands have few, and then need no allocation for them.
type Names<'a> = SmallVec<[&'a str; 8]>;

/// The last run that was written.
#[derive(Default)]
struct Run {
    tag: u8,
    count: u16,
    count_at: usize,
    end: usize,
}

pub(super) struct Writer<'a> {
    out: Scratch,
    names: Names<'a>,
    /// Where the search for a name starts. Fields repeat in order, so the first try usually hits.
    next_name: usize,
    /// A number that is written at this offset goes into a run.
    run_allowed_at: usize,
    run: Run,
}

impl<'a> Writer<'a> {
    pub(super) fn new() -> Self {
        let mut out = Scratch::default();
        out.extend_from_slice(&PREFIX);
        Self { out, names: Names::new(), next_name: 0, run_allowed_at: 0, run: Run::default() }
    }

    pub(super) fn finish(self) -> Scratch {
        self.out
    }

    pub(super) fn offset(&self) -> usize {
        self.out.len()
    }

    /// Sorts the last items that were written, given their offsets.
    pub(super) fn sort(&mut self, starts: &[usize]) {
        let ends = starts.iter().skip(1).copied().chain([self.out.len()]);
        let mut items: Vec<_> = starts.iter().zip(ends).map(|(&start, end)| &self.out[start..end]).collect();
        items.sort_unstable();
        let sorted = items.concat();
        let start = self.out.len() - sorted.len();
        self.out.truncate(start);
        self.out.extend(sorted);
    }

    #[inline]
    pub(super) fn tag(&mut self, tag: u8) {
        self.out.push(tag);
    }

    /// Whether all that was written from this offset on is the start of a struct, possibly inside `Some`.
    pub(super) fn has_opened_struct_at(&self, offset: usize) -> bool {
        matches!(self.out.get(offset..), Some([MAP] | [SOME, MAP]))
    }

    /// Takes back the tag that was just written.
    pub(super) fn untag(&mut self) {
        self.out.pop();
    }

    #[inline]
    pub(super) fn tagged(&mut self, tag: u8, bytes: &[u8]) {
        self.out.push(tag);
        self.out.extend_from_slice(bytes);
    }

    #[inline]
    pub(super) fn unsigned(&mut self, number: u128) {
        if number < u128::from(SHORT_TEXT) {
            self.tag(SMALL + number as u8)
        } else {
            self.trimmed(UNSIGNED, number)
        }
    }

    #[inline]
    pub(super) fn signed(&mut self, number: i128) {
        if number < 0 { self.trimmed(NEGATIVE, !number as u128) } else { self.unsigned(number as u128) }
    }

    fn trimmed(&mut self, range: u8, number: u128) {
        let len = (16 - number.leading_zeros() as usize / 8).max(1);
        let end = self.out.len() + 1 + len;
        // A copy of a fixed length needs no call.
        self.tagged(range + (len - 1) as u8, &number.to_le_bytes());
        self.out.truncate(end);
    }

    fn counted(&mut self, tag: u8, bytes: &[u8]) {
        self.tag(tag);
        self.unsigned(bytes.len() as u128);
        if bytes.len() > self.out.capacity() - self.out.len() {
            // A long value would otherwise fill the buffer exactly, and the next byte would double it.
            self.out.reserve(bytes.len() + 64);
        }
        self.out.extend_from_slice(bytes);
    }

    #[inline]
    pub(super) fn text(&mut self, text: &str) {
        if text.len() < usize::from(UNSIGNED - SHORT_TEXT) {
            self.tagged(SHORT_TEXT + text.len() as u8, text.as_bytes());
        } else {
            self.counted(TEXT, text.as_bytes());
        }
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.counted(BYTES, bytes);
    }

    pub(super) fn name(&mut self, name: &'a str) {
        if name.len() > NAME_MAX {
            return self.text(name);
        }
        let mut order = (self.next_name..self.names.len()).chain(0..self.next_name);
        let known = order.find(|&index| std::ptr::eq(self.names[index], name) || self.names[index] == name);
        match known {
            Some(index) if index < usize::from(UNIT - SHORT_REFERENCE) => {
                self.tag(SHORT_REFERENCE + index as u8)
            }
            Some(index) => {
                self.tag(REFERENCE);
                self.unsigned(index as u128);
            }
            None => {
                self.names.push(name);
                self.counted(NAME, name.as_bytes());
            }
        }
        self.next_name = known.map_or(0, |index| index + 1);
    }

    /// Writes a token that was read. A number does not go into a run.
    pub(super) fn token(&mut self, token: Token<'_>) {
        match token {
            Token::Unit => self.tag(UNIT),
            Token::Bool(value) => self.tag(if value { TRUE } else { FALSE }),
            Token::Unsigned(number) => self.unsigned(number.into()),
            Token::Negative(number) => self.signed(number.into()),
            Token::WideUnsigned(bytes) => self.unsigned(u128::from_le_bytes(bytes)),
            Token::WideNegative(bytes) => self.signed(i128::from_le_bytes(bytes)),
            Token::F32(number) => self.tagged(F32, &number.to_le_bytes()),
            Token::F64(number) => self.tagged(F64, &number.to_le_bytes()),
            Token::Text(text) => self.text(text),
            Token::Bytes(bytes) => self.bytes(bytes),
            Token::None => self.tag(NONE),
            Token::Some => self.tag(SOME),
            Token::Sequence => self.tag(SEQUENCE),
            Token::Map => self.tag(MAP),
            Token::Variant => self.tag(VARIANT),
        }
    }

    /// Copies an encoded value. It must hold no name, because names are numbered in each encoding.
    pub(super) fn encoded(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Lets the next token go into a run, if it is a number.
    #[inline]
    pub(super) fn allow_run(&mut self) {
        self.run_allowed_at = self.out.len();
    }

    /// Adds a number to a run of kind `tag`. Returns false, and writes nothing, if no run is allowed here.
    #[inline]
    pub(super) fn run<const N: usize>(&mut self, tag: u8, number: [u8; N]) -> bool {
        let at = self.out.len();
        if at != self.run_allowed_at {
            return false;
        }
        if self.run.end != at || self.run.tag != tag || self.run.count == u16::MAX {
            self.tagged(tag, &[0; 2]);
            self.run = Run { tag, count: 0, count_at: at + 1, end: 0 };
        }
        self.out.extend_from_slice(&number);
        self.run.count += 1;
        self.run.end = self.out.len();
        self.out[self.run.count_at..][..2].copy_from_slice(&self.run.count.to_le_bytes());
        true
    }
}

pub(super) struct Reader<'a> {
    input: &'a [u8],
    names: Names<'a>,
    run_tag: u8,
    run_left: u16,
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a [u8]) -> Self {
        Self { input, names: Names::new(), run_tag: 0, run_left: 0 }
    }

    pub(super) fn remaining(&self) -> usize {
        self.input.len()
    }

    /// The number of unread bytes.
    pub(super) fn finish(&self) -> Result<usize> {
        if self.run_left == 0 { Ok(self.input.len()) } else { Err(malformed("a run outlasts the value")) }
    }

    /// Consumes a token that is only a tag, if it is next.
    #[inline]
    pub(super) fn skip(&mut self, tag: u8) -> bool {
        match self.input {
            [next, rest @ ..] if *next == tag && self.run_left == 0 => {
                self.input = rest;
                true
            }
            _ => false,
        }
    }

    /// Whether the name of a field or variant is next.
    #[inline]
    pub(super) fn is_at_name(&self) -> bool {
        self.run_left == 0 && matches!(self.input, [NAME | REFERENCE | SHORT_REFERENCE..UNIT, ..])
    }

    /// Whether a struct with this first field is next, possibly inside `Some`. It consumes nothing.
    pub(super) fn is_at_struct_with(&mut self, field: &str) -> bool {
        let input = self.input;
        let names = self.names.len();
        self.skip(SOME);
        let is_found = self.skip(MAP)
            && self.is_at_name()
            && matches!(self.token(), Ok(Token::Text(name)) if name == field);
        self.input = input;
        self.names.truncate(names);
        is_found
    }

    /// The length of the run that starts here, if the input can hold it.
    #[inline]
    pub(super) fn run_len(&self) -> Option<usize> {
        match *self.input {
            [RUN_UNSIGNED..=RUN_F64, low, high, ..] if self.run_left == 0 => {
                Some(usize::from(u16::from_le_bytes([low, high])).min(self.input.len()))
            }
            _ => None,
        }
    }

    /// Consumes a sequence that consists of runs, if one is next, and returns its bytes.
    pub(super) fn list_of_numbers(&mut self) -> Option<&'a [u8]> {
        if self.run_left > 0 || !matches!(self.input, [SEQUENCE, RUN_UNSIGNED..=RUN_F64, ..]) {
            return None;
        }
        let mut at = 1;
        loop {
            match *self.input.get(at..)? {
                [END, ..] => return self.take(at + 1).ok(),
                [tag @ RUN_UNSIGNED..=RUN_F64, low, high, ..] => {
                    let width: usize = match tag {
                        RUN_F32 => 4,
                        RUN_F64 => 8,
                        RUN_SIGNED.. => 1 << (tag - RUN_SIGNED),
                        _ => 1 << (tag - RUN_UNSIGNED),
                    };
                    at += 3 + width * usize::from(u16::from_le_bytes([low, high]));
                }
                _ => return None,
            }
        }
    }

    /// Consumes the next number of a run of `u8`. This is the fast path for byte vectors.
    #[inline]
    pub(super) fn run_byte(&mut self) -> Option<u8> {
        if self.run_left == 0 || self.run_tag != RUN_UNSIGNED {
            return None;
        }
        let (&byte, rest) = self.input.split_first()?;
        self.input = rest;
        self.run_left -= 1;
        Some(byte)
    }

    pub(super) fn token(&mut self) -> Result<Token<'a>> {
        if self.run_left > 0 {
            return self.run_number();
        }
        let [tag] = self.array()?;
        Ok(match tag {
            SMALL..SHORT_TEXT => Token::Unsigned(tag.into()),
            SHORT_TEXT..UNSIGNED => Token::Text(self.text((tag - SHORT_TEXT).into())?),
            UNSIGNED..NEGATIVE => Token::unsigned(self.integer(tag - UNSIGNED + 1)?),
            NEGATIVE..SHORT_REFERENCE => match i128::try_from(self.integer(tag - NEGATIVE + 1)?) {
                Ok(complement) => Token::signed(!complement),
                Err(_) => return Err(malformed("an integer is out of range")),
            },
            SHORT_REFERENCE..UNIT => self.reference((tag - SHORT_REFERENCE).into())?,
            UNIT => Token::Unit,
            FALSE | TRUE => Token::Bool(tag == TRUE),
            NONE => Token::None,
            SOME => Token::Some,
            F32 => Token::F32(f32::from_le_bytes(self.array()?)),
            F64 => Token::F64(f64::from_le_bytes(self.array()?)),
            TEXT => Token::Text(self.length().and_then(|len| self.text(len))?),
            BYTES => Token::Bytes(self.length().and_then(|len| self.take(len))?),
            NAME => self.name()?,
            REFERENCE => self.length().and_then(|index| self.reference(index))?,
            SEQUENCE => Token::Sequence,
            MAP => Token::Map,
            VARIANT => Token::Variant,
            RUN_UNSIGNED..=RUN_F64 => {
                self.run_left = u16::from_le_bytes(self.array()?);
                self.run_tag = tag;
                self.run_number()?
            }
            _ => return Err(malformed("a tag is unknown or out of place")),
        })
    }

    fn run_number(&mut self) -> Result<Token<'a>> {
        self.run_left = self.run_left.checked_sub(1).ok_or_else(|| malformed("a run is empty"))?;
        Ok(match self.run_tag {
            RUN_F32 => Token::F32(f32::from_le_bytes(self.array()?)),
            RUN_F64 => Token::F64(f64::from_le_bytes(self.array()?)),
            tag @ RUN_SIGNED.. => {
                let width = 1 << (tag - RUN_SIGNED);
                let unused_bits = 128 - 8 * u32::from(width);
                Token::signed((self.integer(width)? << unused_bits) as i128 >> unused_bits)
            }
            tag => Token::unsigned(self.integer(1 << (tag - RUN_UNSIGNED))?),
        })
    }

    fn name(&mut self) -> Result<Token<'a>> {
        let len = self.length()?;
        if len > NAME_MAX {
            return Err(malformed("a name is too long"));
        }
        let name = self.text(len)?;
        self.names.push(name);
        Ok(Token::Text(name))
    }

    fn reference(&self, index: usize) -> Result<Token<'a>> {
        self.names.get(index).map(|name| Token::Text(name)).ok_or_else(|| malformed("a name is undefined"))
    }

    #[inline(always)]
    fn length(&mut self) -> Result<usize> {
        let length = match self.array()? {
            [tag @ SMALL..SHORT_TEXT] => Some(tag.into()),
            [tag @ UNSIGNED..NEGATIVE] => self.integer(tag - UNSIGNED + 1)?.try_into().ok(),
            _ => None,
        };
        length.ok_or_else(|| malformed("a length is invalid"))
    }

    fn integer(&mut self, len: u8) -> Result<u128> {
        let mut bytes = [0; 16];
        bytes[..len.into()].copy_from_slice(self.take(len.into())?);
        Ok(u128::from_le_bytes(bytes))
    }

    #[inline(always)]
    fn text(&mut self, len: usize) -> Result<&'a str> {
        std::str::from_utf8(self.take(len)?).map_err(|_| malformed("a string is not UTF-8"))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (array, rest) = self.input.split_first_chunk().ok_or_else(truncated)?;
        self.input = rest;
        Ok(*array)
    }

    #[inline]
    fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let (bytes, rest) = self.input.split_at_checked(len).ok_or_else(truncated)?;
        self.input = rest;
        Ok(bytes)
    }
}

/// Copies an encoded value, and writes the length of its first name or string in nine bytes. `None` if it has
/// neither.
pub(super) fn mark(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut reader = Reader::new(bytes.strip_prefix(&PREFIX)?);
    loop {
        // A collection without text may come first.
        while reader.skip(END) {}
        let start = bytes.len() - reader.remaining();
        let Token::Text(text) = reader.token().ok()? else { continue };
        let end = bytes.len() - reader.remaining();
        // The first name of a value cannot be a reference.
        let tag = if bytes[start] == NAME { NAME } else { TEXT };
        let length = (text.len() as u128).to_le_bytes();
        return Some(
            [&bytes[..start], &[tag, MARKED_LENGTH], &length[..9], text.as_bytes(), &bytes[end..]].concat(),
        );
    }
}

fn truncated() -> Error {
    malformed("it ends inside a value")
}

fn malformed(reason: &str) -> Error {
    Error::new(format_args!("malformed input: {reason}"))
}
