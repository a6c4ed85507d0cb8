//! Finds a struct that has a stored field that its type does not read, and lacks a field that its type
//! writes.
//!
//! A rename looks like that. The field would start again from its default, and each release would then change
//! only its own copy.

use quorate_core::Schema;

use super::carry::Unread;
use super::differences::is_newtype;
use super::notes::Note;
use super::tree::{Content, Entry, Node, by_key};

pub(super) struct Rename<'a> {
    /// The field's name in the stored value.
    pub(super) stored: &'a str,
    /// The field's name in the type.
    pub(super) own: &'a str,
    /// The name of the type's struct, if serde gives one.
    pub(super) owner: Option<&'static str>,
}

pub(super) fn find<'a>(
    stored: &Node<'a>,
    baseline: &Node<'a>,
    unread: &Unread<'a>,
    schema: Schema,
) -> Option<Rename<'a>> {
    unread.first_in(stored)?;
    Search { unread, schema }.values(stored, baseline)
}

struct Search<'t, 'a> {
    unread: &'t Unread<'a>,
    schema: Schema,
}

impl<'a> Search<'_, 'a> {
    fn values(&self, stored: &Node<'a>, baseline: &Node<'a>) -> Option<Rename<'a>> {
        let baseline = baseline.inner();
        match (&stored.inner().content, &baseline.content) {
            // The items of a set have no order by which to compare them. Each is kept whole, so none gets
            // both names.
            _ if matches!(baseline.note, Some(Note::Set)) => None,
            (Content::Map(entries), Content::Map(kept)) if is_newtype(entries) == is_newtype(kept) => {
                self.entries(entries, kept, baseline.struct_name())
            }
            (_, Content::Variant(kept)) => {
                let variant = stored.as_variant().filter(|variant| variant.key.hash == kept.key.hash)?;
                self.values(&variant.value, &kept.value)
            }
            (Content::Sequence(items), Content::Sequence(kept)) if items.len() == kept.len() => {
                items.iter().zip(kept).find_map(|(item, kept)| self.values(item, kept))
            }
            _ => None,
        }
    }

    fn entries(
        &self,
        stored: &[Entry<'a>],
        kept: &[Entry<'a>],
        owner: Option<&'static str>,
    ) -> Option<Rename<'a>> {
        let mut added = by_key(kept);
        let mut unknown = None;
        for entry in stored {
            if let Some(kept) = added.remove(&entry.key.hash) {
                if let Some(rename) = self.values(&entry.value, &kept.value) {
                    return Some(rename);
                }
            } else if self.unread.has(&entry.value) {
                unknown = entry.key.text();
            }
        }
        let mut names = added.values().filter_map(|entry| entry.key.text());
        let own = names.find(|name| !self.schema.declares(owner, name))?;
        Some(Rename { stored: unknown?, own, owner })
    }
}
