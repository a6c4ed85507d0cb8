//! An encoded value as a tree, so that its parts can be compared and exchanged.
//!
//! The bytes cannot be spliced, because a name is written once and later bytes refer to it.

use std::collections::{BTreeMap, VecDeque};

use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};

use super::error::Result;
use super::notes::{Note, Notes};
use super::token::{END, MAP, PREFIX, Reader, SEQUENCE, SOME, Token, VARIANT, Writer};

/// One value of an encoding.
#[derive(Clone)]
pub(super) struct Node<'a> {
    /// Its offset in the encoding, which identifies it.
    pub(super) at: usize,
    /// Equal for equal values, whatever the order of their maps and of the sets that have a note.
    pub(super) hash: u128,
    pub(super) note: Option<&'a Note>,
    pub(super) content: Content<'a>,
}

#[derive(Clone)]
pub(super) enum Content<'a> {
    Scalar(Token<'a>),
    /// The name of a field or variant.
    Name(&'a str),
    /// The bytes of a value without names. A list of numbers stays in this form, which saves a node for each
    /// number.
    Encoded(&'a [u8]),
    Some(Box<Node<'a>>),
    Variant(Box<Entry<'a>>),
    Sequence(Vec<Node<'a>>),
    Map(Vec<Entry<'a>>),
}

/// A field, an entry of a map, or a variant with its data.
#[derive(Clone)]
pub(super) struct Entry<'a> {
    pub(super) key: Node<'a>,
    pub(super) value: Node<'a>,
}

impl<'a> Node<'a> {
    /// The value must have been decoded or encoded before, which bounds its depth.
    pub(super) fn parse(bytes: &'a [u8], notes: &'a Notes) -> Result<Self> {
        Parser { reader: Reader::new(&bytes[PREFIX.len()..]), len: bytes.len(), notes }.node()
    }

    /// The value inside any number of `Some`. The decoder reads `T` and `Some(T)` alike.
    pub(super) fn inner(&self) -> &Self {
        match &self.content {
            Content::Some(inner) => inner.inner(),
            _ => self,
        }
    }

    /// Whether it is `None`. A `serde_json::Value` writes that back as a unit.
    pub(super) fn is_none(&self) -> bool {
        matches!(self.content, Content::Scalar(Token::None | Token::Unit))
    }

    /// Whether it is zero, `false`, `None`, or an empty string or collection.
    pub(super) fn is_empty(&self) -> bool {
        match &self.content {
            Content::Scalar(token) => token.is_empty(),
            Content::Sequence(items) => items.is_empty(),
            Content::Map(entries) => entries.is_empty(),
            _ => false,
        }
    }

    /// The variant that an enum reads here. A `serde_json::Value` writes a variant back as a map with one
    /// entry.
    pub(super) fn as_variant(&self) -> Option<&Entry<'a>> {
        match &self.inner().content {
            Content::Variant(variant) => Some(variant),
            Content::Map(entries) if entries.len() == 1 => entries.first(),
            _ => None,
        }
    }

    /// The name of its struct or enum, if serde has given one.
    pub(super) fn struct_name(&self) -> Option<&'static str> {
        match self.note {
            Some(Note::Struct { name, .. }) => Some(name),
            _ => None,
        }
    }

    /// The text of a name or string.
    pub(super) fn text(&self) -> Option<&'a str> {
        match self.content {
            Content::Name(text) | Content::Scalar(Token::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// The first answer of `test` for this value or for a value inside it. Keys do not count.
    pub(super) fn find<R>(&self, test: &mut impl FnMut(&Self) -> Option<R>) -> Option<R> {
        test(self).or_else(|| match &self.content {
            Content::Some(inner) => inner.find(test),
            Content::Variant(variant) => variant.value.find(test),
            Content::Sequence(items) => items.iter().find_map(|item| item.find(test)),
            Content::Map(entries) => entries.iter().find_map(|entry| entry.value.find(test)),
            Content::Scalar(_) | Content::Name(_) | Content::Encoded(_) => None,
        })
    }

    /// Calls `visit` with each field and map entry inside this value.
    pub(super) fn for_each_entry(&self, visit: &mut impl FnMut(&Entry<'a>)) {
        self.find::<()>(&mut |part| {
            if let Content::Map(entries) = &part.content {
                entries.iter().for_each(&mut *visit);
            }
            None
        });
    }

    /// Calls `keeps` with the value of each field and map entry. It can change that value, or return false to
    /// remove the entry. The hashes stay those of the unedited value.
    pub(super) fn edit_entries(&mut self, keeps: &impl Fn(&mut Self) -> bool) {
        match &mut self.content {
            Content::Some(inner) => inner.edit_entries(keeps),
            Content::Variant(variant) => variant.value.edit_entries(keeps),
            Content::Sequence(items) => {
                for item in items {
                    item.edit_entries(keeps);
                }
            }
            Content::Map(entries) => {
                entries.retain_mut(|entry| keeps(&mut entry.value));
                for entry in entries {
                    entry.value.edit_entries(keeps);
                }
            }
            Content::Scalar(_) | Content::Name(_) | Content::Encoded(_) => {}
        }
    }

    /// The same value, with hashes that ignore the order of each list too.
    pub(super) fn in_any_order(mut self) -> Self {
        self.forget_order();
        self
    }

    fn forget_order(&mut self) {
        match &mut self.content {
            Content::Some(inner) => inner.forget_order(),
            Content::Variant(variant) => variant.value.forget_order(),
            Content::Sequence(items) => {
                for item in items {
                    item.forget_order();
                }
            }
            Content::Map(entries) => {
                for entry in entries {
                    entry.value.forget_order();
                }
            }
            Content::Encoded(_) => {}
            Content::Scalar(_) | Content::Name(_) => return,
        }
        self.hash = match self.content {
            _ if matches!(self.note, Some(Note::Tuple)) => hash(&self.content, self.note),
            Content::Encoded(numbers) => hash_of_byte_counts(numbers),
            _ => hash(&self.content, Some(&Note::Set)),
        };
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        self.write(&mut writer);
        writer.finish().to_vec()
    }

    fn write(&self, writer: &mut Writer<'a>) {
        match &self.content {
            Content::Scalar(token) => writer.token(*token),
            Content::Name(name) => writer.name(name),
            Content::Encoded(bytes) => writer.encoded(bytes),
            Content::Some(inner) => {
                writer.tag(SOME);
                inner.write(writer);
            }
            Content::Variant(variant) => {
                writer.tag(VARIANT);
                variant.key.write(writer);
                variant.value.write(writer);
            }
            Content::Sequence(items) => {
                writer.tag(SEQUENCE);
                for item in items {
                    item.write(writer);
                }
                writer.tag(END);
            }
            Content::Map(entries) => {
                writer.tag(MAP);
                for entry in entries {
                    entry.key.write(writer);
                    entry.value.write(writer);
                }
                writer.tag(END);
            }
        }
    }
}

/// The entries of a map, by the hashes of their keys.
pub(super) fn by_key<'t, 'a>(entries: &'t [Entry<'a>]) -> BTreeMap<u128, &'t Entry<'a>> {
    entries.iter().map(|entry| (entry.key.hash, entry)).collect()
}

/// Sorts the items of a set so that each is at the position of its hash in `hashes`. The other items fill the
/// gaps.
pub(super) fn in_order_of<'t, 'a>(hashes: &[u128], items: &'t [Node<'a>]) -> Vec<&'t Node<'a>> {
    assert_eq!(hashes.len(), items.len(), "each item needs a position");
    let mut unused = BTreeMap::<u128, VecDeque<&Node<'a>>>::new();
    for item in items {
        unused.entry(item.hash).or_default().push_back(item);
    }
    let equal = Vec::from_iter(hashes.iter().map(|hash| unused.get_mut(hash).and_then(VecDeque::pop_front)));
    let mut others = Vec::from_iter(unused.into_values().flatten());
    others.sort_by_key(|item| item.at);
    let mut others = others.into_iter();
    equal.into_iter().filter_map(|item| item.or_else(|| others.next())).collect()
}

struct Parser<'a> {
    reader: Reader<'a>,
    /// The length of the whole encoding.
    len: usize,
    notes: &'a Notes,
}

impl<'a> Parser<'a> {
    fn node(&mut self) -> Result<Node<'a>> {
        let at = self.len - self.reader.remaining();
        let note = self.notes.get(&at);
        let content = self.content(note)?;
        Ok(Node { at, hash: hash(&content, note), note, content })
    }

    fn content(&mut self, note: Option<&Note>) -> Result<Content<'a>> {
        if !matches!(note, Some(Note::Set)) {
            if let Some(numbers) = self.reader.list_of_numbers() {
                return Ok(Content::Encoded(numbers));
            }
        }
        let is_name = self.reader.is_at_name();
        Ok(match self.reader.token()? {
            Token::Text(name) if is_name => Content::Name(name),
            Token::Some => Content::Some(Box::new(self.node()?)),
            Token::Variant => Content::Variant(Box::new(self.entry()?)),
            Token::Sequence => {
                let mut items = Vec::new();
                while !self.reader.skip(END) {
                    items.push(self.node()?);
                }
                Content::Sequence(items)
            }
            Token::Map => {
                let mut entries = Vec::new();
                while !self.reader.skip(END) {
                    entries.push(self.entry()?);
                }
                Content::Map(entries)
            }
            scalar => Content::Scalar(scalar),
        })
    }

    fn entry(&mut self) -> Result<Entry<'a>> {
        let key = self.node()?;
        let value = self.node()?;
        Ok(Entry { key, value })
    }
}

fn hash(content: &Content<'_>, note: Option<&Note>) -> u128 {
    let tagged = |tag: u8, hash: u128| xxh3_128_with_seed(&hash.to_le_bytes(), tag.into());
    match content {
        Content::Scalar(token) => hash_of_scalar(*token),
        Content::Name(name) => hash_of_scalar(Token::Text(name)),
        Content::Encoded(bytes) => xxh3_128(bytes),
        Content::Some(inner) => tagged(SOME, inner.hash),
        Content::Variant(variant) => tagged(VARIANT, chain(variant.key.hash, variant.value.hash)),
        Content::Sequence(items) => {
            let combine = if matches!(note, Some(Note::Set)) { u128::wrapping_add } else { chain };
            tagged(SEQUENCE, items.iter().map(|item| item.hash).fold(0, combine))
        }
        Content::Map(entries) => {
            let hashes = entries.iter().map(|entry| chain(entry.key.hash, entry.value.hash));
            tagged(MAP, hashes.fold(0, u128::wrapping_add))
        }
    }
}

/// A hash of two hashes, which depends on their order.
fn chain(first: u128, second: u128) -> u128 {
    xxh3_128([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}

/// The numbers of a run have one width, so their order does not change how often each byte occurs.
fn hash_of_byte_counts(bytes: &[u8]) -> u128 {
    let mut counts = [0_u64; 256];
    for byte in bytes {
        counts[usize::from(*byte)] += 1;
    }
    xxh3_128(counts.map(u64::to_le_bytes).as_flattened())
}

fn hash_of_scalar(token: Token<'_>) -> u128 {
    let mut writer = Writer::new();
    writer.token(token);
    xxh3_128(&writer.finish())
}
