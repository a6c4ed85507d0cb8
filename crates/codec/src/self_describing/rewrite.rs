//! Encodes a changed value without losing the stored fields that its type does not read.
//!
//! Three encodings take part: the *stored* value, the *baseline* that the type writes after it has read that
//! value, and the *changed* value. Each field in which the first two [differ](super::differences) is tested
//! on an [edited copy](super::edits) of the stored value. The fields that the type does not read are then
//! [put back](super::carry) into the changed value.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Schema;
use quorate_core::schema::Dropped;

use super::carry::{Unread, put_back};
use super::differences::{self, Difference, Kind};
use super::edits::{EditedCopies, Reencode, Reference};
use super::encoder::Noted;
use super::error::{Error, Result};
use super::notes::Notes;
use super::renames::{self, Rename};
use super::tree::Node;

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
        return Err(renamed(&rename, schema));
    }
    if after.hash == base.hash && findings.removed.is_empty() {
        return Ok(None);
    }
    findings.check_written()?;
    if let Some(field) = findings.in_key {
        return Err(no_place(field));
    }
    before.edit_entries(&|value| !findings.removed.contains(&value.at));
    let carry = |before: &Node<'_>| {
        let Some(field) = findings.unread.first_in(before) else { return Ok(changed.bytes.to_vec()) };
        let carried = put_back(before, &base, &after, &findings.unread).map_err(no_place)?.to_bytes();
        // In a new variant, or in another item of a set, a field could mean something to the type.
        let own = reencode(&changed.bytes).ok_or_else(|| Error::new("the changed value does not decode"))?;
        let value = Node::parse(&own.bytes, &own.notes)?;
        let reference = Reference { source: &changed.bytes, value: &value, reencode };
        if reference.is_decoded_from(&carried) == Some(true) { Ok(carried) } else { Err(no_place(field)) }
    };
    if let Ok(carried) = carry(&before) {
        return Ok(Some(carried));
    }
    // `None` is no value, so such a field needs no place.
    before.edit_entries(&|value| !(value.is_none() && findings.unread.has(value)));
    carry(&before).map(Some)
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

fn renamed(rename: &Rename<'_>, schema: Schema) -> Error {
    let mut dropped = Dropped::new(schema);
    dropped.note_in(rename.owner, rename.stored);
    Error::new(format_args!(
        "this program's type lacks the stored field `{}`, and the stored value lacks the type's field `{}`; keep a renamed \
         field's stored name with `#[serde(rename)]`, or declare the removal with `{}`",
        rename.stored.escape_debug(),
        rename.own.escape_debug(),
        dropped.declaration()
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
             declare the removal with `Schema::exact().removed(&[{field:?}])`",
            field.escape_debug()
        )))
    }
}

fn examine<'a>(stored: &Node<'a>, baseline: &Reference<'_, 'a>, schema: Schema) -> Result<Findings<'a>> {
    let mut findings = Findings::default();
    let mut undeclared = Vec::new();
    let mut tests = Tests { copies: EditedCopies::new(stored, baseline), keys_left: KEYS_MAX };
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

/// The tests of one value. Their number is bounded.
struct Tests<'t, 'a> {
    copies: EditedCopies<'t, 'a>,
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
            if self.copies.is_unread(&offsets)? {
                if difference.is_declared(schema) {
                    findings.removed.extend(offsets);
                } else {
                    findings.unread.add(difference.field, offsets);
                }
            } else if self.copies.is_unwritten(difference, &offsets)? {
                if difference.is_declared(schema) {
                    findings.removed.extend(offsets);
                } else {
                    findings.never_written = Some(difference.field);
                }
            }
        }
        Ok(())
    }
}

/// How many keys of maps are tested, among those that the baseline may have too.
const KEYS_MAX: usize = 64;
