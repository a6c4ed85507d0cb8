//! Encodes a changed value without losing the stored fields that its type does not read.
//!
//! Three encodings take part: the *stored* value, the *baseline* that the type writes after it has read that
//! value, and the *changed* value. Each field in which the first two [differ](super::differences) is tested
//! by decoding an edited copy of the stored value. The fields that the type does not read are then
//! [put back](super::carry) into the changed value.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Schema;

use super::carry::{Unread, put_back};
use super::differences::{self, Difference, Kind};
use super::encoder::Noted;
use super::error::{Error, Result};
use super::losses::NO_TYPE;
use super::notes::Notes;
use super::renames::{self, Rename};
use super::tree::{Content, Node, by_key};

/// Decodes a value as the user's type, and encodes the result. `None` if either step fails.
pub(super) type Reencode<'a> = &'a dyn Fn(&[u8]) -> Option<Noted>;

/// Returns the bytes that replace `stored`, or `None` if it needs no write.
pub(super) fn rewrite(
    stored: &[u8],
    baseline: &Noted,
    changed: &Noted,
    schema: Schema,
    reencode: Reencode<'_>,
) -> Result<Option<Vec<u8>>> {
    let no_notes = Notes::new();
    let mut before = Node::parse(stored, &no_notes)?;
    let base = Node::parse(&baseline.bytes, &baseline.notes)?;
    let after = Node::parse(&changed.bytes, &changed.notes)?;

    let findings = examine(&before, &Reference { source: stored, value: &base, reencode }, schema)?;
    if let Some(rename) = renames::find(&before, &base, &findings.unread, schema) {
        return Err(renamed(&rename));
    }
    if after.hash == base.hash && findings.removed.is_empty() {
        return Ok(None);
    }
    findings.check_written()?;
    if let Some(field) = findings.in_key {
        return Err(no_place(field));
    }
    before.edit_entries(&|value| !findings.removed.contains(&value.at));
    let Some(field) = findings.unread.first_in(&before) else { return Ok(Some(changed.bytes.to_vec())) };

    let carried = put_back(&before, &base, &after, &findings.unread).map_err(no_place)?.to_bytes();
    // In a new variant, or in another item of a set, a field could mean something to the type.
    let own = reencode(&changed.bytes).ok_or_else(|| Error::new("the changed value does not decode"))?;
    let value = Node::parse(&own.bytes, &own.notes)?;
    if (Reference { source: &changed.bytes, value: &value, reencode }).is_decoded_from(&carried) {
        Ok(Some(carried))
    } else {
        Err(no_place(field))
    }
}

/// Fails if the type reads a stored field that it does not write.
pub(super) fn check_written(
    stored: &[u8],
    baseline: &Noted,
    schema: Schema,
    reencode: Reencode<'_>,
) -> Result<()> {
    let no_notes = Notes::new();
    let before = Node::parse(stored, &no_notes)?;
    let base = Node::parse(&baseline.bytes, &baseline.notes)?;
    examine(&before, &Reference { source: stored, value: &base, reencode }, schema)?.check_written()
}

fn renamed(rename: &Rename<'_>) -> Error {
    Error::new(format_args!(
        "this program's type lacks the stored field `{}`, and the stored value lacks the type's field `{}`; keep a renamed \
         field's stored name with `#[serde(rename)]`, or declare a removal with `Schema::removed`",
        rename.stored.escape_debug(),
        rename.own.escape_debug()
    ))
}

fn no_place(field: &str) -> Error {
    Error::new(format_args!(
        "this program's type does not read the stored field `{}`, and the changed value has no place for it; make this change \
         with a program that has the field, or declare a removal with `Schema::removed`",
        field.escape_debug()
    ))
}

/// What the type does with the stored fields that its baseline does not repeat.
#[derive(Default)]
struct Findings<'a> {
    unread: Unread<'a>,
    /// The offsets of the values of the fields that are declared as removed.
    removed: BTreeSet<usize>,
    /// A field that the type reads, and does not write in any form.
    never_written: Option<&'a str>,
    /// A field that the type drops from the key of a map. Without that field, the key is another one.
    in_key: Option<&'a str>,
}

impl Findings<'_> {
    /// Such a field cannot be put back, because nothing shows whether the program has changed it or has moved
    /// its data.
    fn check_written(&self) -> Result<()> {
        let Some(field) = self.never_written else { return Ok(()) };
        Err(Error::new(format_args!(
            "this program's type reads the stored field `{}`, but does not write it; take away its `skip_serializing`, or \
             declare a removal with `Schema::removed`",
            field.escape_debug()
        )))
    }
}

fn examine<'a>(stored: &Node<'a>, baseline: &Reference<'_, 'a>, schema: Schema) -> Result<Findings<'a>> {
    let mut findings = Findings::default();
    let mut undeclared = Vec::new();
    let mut tests = Tests { stored, baseline, left: TESTS_MAX, keys_left: KEYS_MAX };
    // The fields inside a missing one come last, because they need no test if that field is unread or
    // removed.
    let mut unmatched = BTreeMap::new();
    for (difference, offsets) in differences::find(stored, baseline.value) {
        match difference.kind {
            Kind::Added | Kind::Skipped => {}
            Kind::Unmatched => _ = unmatched.insert(difference, offsets),
            Kind::Missing | Kind::Dispensable | Kind::InKey if difference.is_declared(schema) => {
                findings.removed.extend(offsets);
            }
            Kind::InKey => findings.in_key = Some(difference.field),
            _ => undeclared.push(Suspect { difference, offsets }),
        }
    }
    tests.classify(undeclared, schema, &mut findings)?;

    let mut rest = stored.clone();
    rest.edit_entries(&|value| !findings.unread.has(value) && !findings.removed.contains(&value.at));
    let reachable = offsets_of(&rest);
    let mut nested = Vec::new();
    for (difference, mut offsets) in unmatched {
        offsets.retain(|at| reachable.contains(at));
        if !offsets.is_empty() {
            nested.push(Suspect { difference, offsets });
        }
    }
    tests.classify(nested, schema, &mut findings)?;
    Ok(findings)
}

fn offsets_of(value: &Node<'_>) -> BTreeSet<usize> {
    let mut offsets = BTreeSet::new();
    value.find::<()>(&mut |part| {
        offsets.insert(part.at);
        None
    });
    offsets
}

struct Suspect<'a> {
    difference: Difference<'a>,
    offsets: BTreeSet<usize>,
}

/// Decodes edited copies of the stored value.
struct Tests<'t, 'a> {
    stored: &'t Node<'a>,
    baseline: &'t Reference<'t, 'a>,
    left: usize,
    keys_left: usize,
}

impl<'a> Tests<'_, 'a> {
    fn classify(
        &mut self,
        suspects: Vec<Suspect<'a>>,
        schema: Schema,
        findings: &mut Findings<'a>,
    ) -> Result<()> {
        for Suspect { difference, offsets } in suspects {
            if difference.is_key && matches!(difference.kind, Kind::Changed | Kind::Unmatched) {
                // So many keys are those of a plain map, whose type reads them all.
                let Some(keys_left) = self.keys_left.checked_sub(1) else { continue };
                self.keys_left = keys_left;
            }
            if self.is_unread(&offsets)? {
                if difference.is_declared(schema) {
                    findings.removed.extend(offsets);
                } else {
                    findings.unread.add(difference.field, offsets);
                }
            } else if difference.kind == Kind::Missing && self.has_no_effect(&offsets)? {
                findings.never_written = Some(difference.field);
            }
        }
        Ok(())
    }

    /// Whether the type takes no notice of a value that no type accepts.
    fn is_unread(&mut self, offsets: &BTreeSet<usize>) -> Result<bool> {
        self.is_same_after(&|value| {
            if offsets.contains(&value.at) {
                value.content = Content::Encoded(&NO_TYPE);
            }
            true
        })
    }

    /// Whether the type writes the same without the field. An alias has an effect, on the field that it
    /// stands for.
    fn has_no_effect(&mut self, offsets: &BTreeSet<usize>) -> Result<bool> {
        self.is_same_after(&|value| !offsets.contains(&value.at))
    }

    fn is_same_after(&mut self, edit: &impl Fn(&mut Node<'a>) -> bool) -> Result<bool> {
        self.left = self.left.checked_sub(1).ok_or_else(|| Error::new(TOO_MANY))?;
        let mut edited = self.stored.clone();
        edited.edit_entries(edit);
        Ok(self.baseline.is_decoded_from(&edited.to_bytes()))
    }
}

/// What the type writes after it has read `source`.
struct Reference<'t, 'a> {
    source: &'t [u8],
    value: &'t Node<'a>,
    reencode: Reencode<'t>,
}

impl Reference<'_, '_> {
    /// Whether the type writes the same after it has read `bytes`.
    fn is_decoded_from(&self, bytes: &[u8]) -> bool {
        let Some(found) = (self.reencode)(bytes) else { return false };
        let Ok(found) = Node::parse(&found.bytes, &found.notes) else { return false };
        if found.hash == self.value.hash {
            return true;
        }
        // A hash map or set may be written as a plain list, which has another order after each decoding.
        let found = found.in_any_order();
        let value = self.value.clone().in_any_order();
        if found.hash == value.hash {
            return true;
        }
        // A default may be a random ID or the time, which differs in each decoding.
        let Some(again) = (self.reencode)(self.source) else { return false };
        Node::parse(&again.bytes, &again.notes)
            .is_ok_and(|again| agrees(&found, &value, &again.in_any_order()))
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

/// Each test costs a few passes over the value.
const TESTS_MAX: usize = 256;
/// How many keys of maps are tested, among those that the baseline may have too.
const KEYS_MAX: usize = 64;
const TOO_MANY: &str = "the stored value differs from this program's type in too many fields to check them";
