//! Finds what keeps a member from decoding a command as its proposer meant it.

use std::collections::BTreeSet;

use quorate_core::schema::{Misfit, Shape, Vocabulary};

/// One command, as two programs see it.
pub(super) struct Comparison<'a> {
    pub(super) proposer: &'a Vocabulary,
    pub(super) member: &'a Vocabulary,
    /// How the command differs from the member's type.
    pub(super) found: BTreeSet<Misfit>,
    /// How it differs from the proposer's own type.
    pub(super) own: BTreeSet<Misfit>,
}

impl Comparison<'_> {
    /// A field or variant that only one of the programs knows.
    pub(super) fn unknown_name(&self) -> Option<String> {
        let Self { proposer, member, found, own } = self;
        let is_needed = |field: &String| member.is_exact && !member.removed.contains(field);
        let is_newer = proposer.version > member.version;
        // Otherwise the member has added the field.
        let has_removed = |field: &String| {
            is_newer || (proposer.version == member.version && proposer.removed.contains(field))
        };
        // A vocabulary lists a field under each of its aliases, but a declaration or a skip names only one of
        // them.
        let is_optional = |field: &String| {
            let mut aliases = aliases(&member.shapes, field);
            aliases.any(|alias| !is_needed(alias) || own.contains(&Misfit::AbsentField(alias.clone())))
        };
        found.difference(own).find_map(|misfit| match misfit {
            Misfit::UnknownVariant(name) => Some(format!("their program lacks the variant `{name}`")),
            Misfit::UnknownContent(name) => {
                Some(format!("their program has no data in the variant `{name}`"))
            }
            Misfit::UnknownField(name) if is_needed(name) => {
                Some(format!("their program lacks the field `{name}`"))
            }
            Misfit::AbsentField(name) if is_needed(name) && has_removed(name) && !is_optional(name) => Some(
                format!("their program needs the field `{name}`, which the proposer has removed or renamed"),
            ),
            _ => None,
        })
    }

    /// A value that the member's type cannot hold, or needs and does not get.
    pub(super) fn unreadable_value(&self) -> Option<String> {
        // Hand-written serde code may accept other values than it asks for. A newer program may have added such
        // code, and the proposer's shows only if it describes its scalars.
        if self.member.version > self.proposer.version || self.proposer.hides_scalars() {
            return None;
        }
        self.found.difference(&self.own).find_map(|misfit| match misfit {
            Misfit::WrongType(place) if place.is_empty() => {
                Some("their commands have another type".to_owned())
            }
            Misfit::WrongType(place) => Some(format!("`{place}` has another type in their program")),
            Misfit::MissingField(name) => Some(format!("their program needs the field `{name}`")),
            _ => None,
        })
    }
}

/// All names of the fields that are called `field`.
fn aliases<'a>(shapes: &'a [Shape], field: &'a str) -> impl Iterator<Item = &'a String> {
    shapes.iter().flat_map(move |shape| {
        let fields = shape.names.iter().zip(&shape.field_ids);
        let wanted = fields.clone().find(|(name, _)| *name == field).map(|(_, id)| id);
        fields.filter(move |(_, id)| Some(*id) == wanted).map(|(name, _)| name)
    })
}
