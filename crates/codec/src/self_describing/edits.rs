//! Learns whether a type reads and writes a stored field, by decoding edited copies of the stored value.
//!
//! The *baseline* is what the type writes after it has read the stored value. A field is written, under any
//! name and in any form, if an edit of that field changes the baseline.

use std::collections::BTreeSet;

use super::differences::{Difference, Kind};
use super::encoder::Noted;
use super::error::{Error, Result};
use super::losses::NO_TYPE;
use super::notes::Note;
use super::token::Token;
use super::tree::{Content, Node, by_key};

/// Decodes a value as the user's type, and encodes the result. `None` if either step fails.
pub(super) type Reencode<'a> = &'a dyn Fn(&[u8]) -> Option<Noted>;

/// Each test takes the [offsets](Node::at) of one field's values.
pub(super) struct EditedCopies<'t, 'a> {
    stored: &'t Node<'a>,
    baseline: &'t Reference<'t, 'a>,
    /// The names of the fields and map keys that the baseline writes or skips, at any place.
    baseline_names: BTreeSet<&'a str>,
    /// The first offset of each field that has been tested.
    tested: BTreeSet<usize>,
}

impl<'t, 'a> EditedCopies<'t, 'a> {
    pub(super) fn new(stored: &'t Node<'a>, baseline: &'t Reference<'t, 'a>) -> Self {
        let mut baseline_names = BTreeSet::new();
        baseline.value.find::<()>(&mut |part| {
            if let Content::Map(entries) = &part.content {
                baseline_names.extend(entries.iter().map(|entry| entry.key.text().unwrap_or_default()));
            }
            if let Some(Note::Struct { skipped, .. }) = part.note {
                baseline_names.extend(skipped.iter().copied());
            }
            None
        });
        Self { stored, baseline, baseline_names, tested: BTreeSet::new() }
    }

    /// Whether the type takes no notice of a value that no type accepts.
    pub(super) fn is_unread(&mut self, offsets: &BTreeSet<usize>) -> Result<bool> {
        self.count(offsets)?;
        let invalid = |value: &mut Node<'a>| {
            value.content = Content::Encoded(&NO_TYPE);
            true
        };
        Ok(self.is_same_after(offsets, &invalid) == Some(true))
    }

    /// Whether the field's data does not reach the baseline, as with `skip_serializing`.
    pub(super) fn is_unwritten(
        &mut self,
        difference: Difference<'a>,
        offsets: &BTreeSet<usize>,
    ) -> Result<bool> {
        let has_name = self.baseline_names.contains(difference.field);
        let is_suspect = match difference.kind {
            Kind::Missing | Kind::Dispensable => true,
            // An aliased map may have any number of keys.
            Kind::Unmatched => !(difference.is_key && has_name),
            Kind::Changed | Kind::InKey | Kind::Added | Kind::Skipped => false,
        };
        if !is_suspect {
            return Ok(false);
        }
        self.count(offsets)?;
        if self.is_same_after(offsets, &|_| false) != Some(true) {
            return Ok(false);
        }
        // The field may be an alias that holds its default. Other values tell, if the type accepts them.
        let mut is_unwritten = None;
        for change in [other_number as Change, other_text] {
            if !self.any_value(offsets, |value| change_all(&mut value.clone(), change)) {
                continue;
            }
            let edit = |value: &mut Node<'a>| {
                change_all(value, change);
                true
            };
            match self.is_same_after(offsets, &edit) {
                Some(false) => return Ok(false),
                Some(true) => is_unwritten = Some(true),
                None => {}
            }
        }
        Ok(is_unwritten.unwrap_or(match difference.kind {
            Kind::Missing => true,
            Kind::Unmatched => !has_name && self.any_value(offsets, |value| !value.is_empty()),
            _ => false,
        }))
    }

    /// Whether one of the field's stored values passes `test`.
    pub(super) fn any_value(&self, offsets: &BTreeSet<usize>, test: impl Fn(&Node<'a>) -> bool) -> bool {
        self.stored.find(&mut |part| (offsets.contains(&part.at) && test(part)).then_some(())).is_some()
    }

    fn count(&mut self, offsets: &BTreeSet<usize>) -> Result<()> {
        self.tested.extend(offsets.first());
        if self.tested.len() > FIELDS_MAX { Err(Error::new(TOO_MANY)) } else { Ok(()) }
    }

    /// `edit` changes one of the field's values, or returns false to remove it. `None` if the type refuses the
    /// result.
    fn is_same_after(&self, offsets: &BTreeSet<usize>, edit: &dyn Fn(&mut Node<'a>) -> bool) -> Option<bool> {
        let mut edited = self.stored.clone();
        edited.edit_entries(&|value| !offsets.contains(&value.at) || edit(value));
        self.baseline.is_decoded_from(&edited.to_bytes())
    }
}

/// Gives another value of the same type, for some kinds of value.
type Change = for<'a> fn(&Content<'a>) -> Option<Content<'a>>;

/// Applies `change` to each part of a value, and returns whether it has changed one.
fn change_all(value: &mut Node<'_>, change: Change) -> bool {
    if let Some(content) = change(&value.content) {
        value.content = content;
        return true;
    }
    let parts = match &mut value.content {
        Content::Some(inner) => vec![&mut **inner],
        Content::Variant(variant) => vec![&mut variant.value],
        Content::Sequence(items) => Vec::from_iter(items),
        Content::Map(entries) => Vec::from_iter(entries.iter_mut().map(|entry| &mut entry.value)),
        Content::Scalar(_) | Content::Name(_) | Content::Encoded(_) => Vec::new(),
    };
    let mut has_changed = false;
    for part in parts {
        has_changed |= change_all(part, change);
    }
    has_changed
}

fn other_number<'a>(content: &Content<'a>) -> Option<Content<'a>> {
    let Content::Scalar(token) = *content else { return None };
    Some(Content::Scalar(match token {
        Token::Bool(flag) => Token::Bool(!flag),
        Token::Unsigned(number) => Token::Unsigned(number ^ 1),
        Token::Negative(number) => Token::Negative(number ^ 1),
        Token::WideUnsigned(_) | Token::WideNegative(_) => Token::Unsigned(1),
        Token::F32(number) => Token::F32(if number == 1.0 { 0.5 } else { 1.0 }),
        Token::F64(number) => Token::F64(if number == 1.0 { 0.5 } else { 1.0 }),
        _ => return None,
    }))
}

/// Types refuse other text more often than other numbers, so each has a test of its own.
fn other_text<'a>(content: &Content<'a>) -> Option<Content<'a>> {
    match *content {
        Content::Scalar(Token::Text(text)) => {
            Some(Content::Scalar(Token::Text(if text == "1" { "2" } else { "1" })))
        }
        Content::Scalar(Token::Bytes(bytes)) => {
            Some(Content::Scalar(Token::Bytes(if bytes == b"1" { b"2" } else { b"1" })))
        }
        Content::Encoded(_) => Some(Content::Sequence(Vec::new())),
        _ => None,
    }
}

/// What the type writes after it has read `source`.
pub(super) struct Reference<'t, 'a> {
    pub(super) source: &'t [u8],
    pub(super) value: &'t Node<'a>,
    pub(super) reencode: Reencode<'t>,
}

impl Reference<'_, '_> {
    /// Whether the type writes the same after it has read `bytes`. `None` if it refuses them.
    pub(super) fn is_decoded_from(&self, bytes: &[u8]) -> Option<bool> {
        let found = (self.reencode)(bytes)?;
        let found = Node::parse(&found.bytes, &found.notes).ok()?;
        if found.hash == self.value.hash {
            return Some(true);
        }
        // A hash map or set may be written as a plain list, which has another order after each decoding.
        let found = found.in_any_order();
        let value = self.value.clone().in_any_order();
        if found.hash == value.hash {
            return Some(true);
        }
        // A default may be a random ID or the time, which differs in each decoding.
        let again = (self.reencode)(self.source)?;
        let again = Node::parse(&again.bytes, &again.notes).ok()?;
        Some(agrees(&found, &value, &again.in_any_order()))
    }
}

/// Whether `found` equals `first` in all parts in which `second` does.
fn agrees(found: &Node<'_>, first: &Node<'_>, second: &Node<'_>) -> bool {
    if first.hash == second.hash {
        return found.hash == first.hash;
    }
    match (&found.inner().content, &first.inner().content, &second.inner().content) {
        (Content::Map(found), Content::Map(first), Content::Map(second)) => {
            let found = by_key(found);
            let second = by_key(second);
            first.iter().all(|entry| {
                let Some(second) = second.get(&entry.key.hash) else { return true };
                found
                    .get(&entry.key.hash)
                    .is_some_and(|found| agrees(&found.value, &entry.value, &second.value))
            })
        }
        (Content::Sequence(found), Content::Sequence(first), Content::Sequence(second)) => {
            let mut items = found.iter().zip(first).zip(second);
            found.len() == first.len() && items.all(|((found, first), second)| agrees(found, first, second))
        }
        (Content::Variant(found), Content::Variant(first), Content::Variant(second)) => {
            found.key.hash == first.key.hash && agrees(&found.value, &first.value, &second.value)
        }
        _ => true,
    }
}

/// Each field costs a few passes over the value.
const FIELDS_MAX: usize = 256;
const TOO_MANY: &str = "the stored value differs from this program's type in too many fields to check them";
