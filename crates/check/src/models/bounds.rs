//! Fast refutations: responses that contain a value not yet written, or lack one known to be present. Each
//! takes O(n log n) in the number of operations and items.

use std::collections::{BTreeMap, BTreeSet};

use super::super::linear::intern::FastMap;
use super::super::model::Span;
use super::super::value::Value;
use super::Call;
use super::pieces::{LENGTHS_MAX, Pieces, Split};

type Spans<'s, 'a> = &'s [Span<'a, Call, Value>];

/// The single value that an operation is known to have observed.
pub(super) fn found<'a>(span: &Span<'a, Call, Value>) -> Option<&'a Value> {
    match (span.call, span.output) {
        (Call::Read, output) => output,
        (Call::Cas { expected, .. }, Some(Value::Bool(true))) => Some(expected),
        _ => None,
    }
}

/// The earliest invocation of a write of each value.
fn first_set<'a>(operations: Spans<'_, 'a>) -> FastMap<&'a Value, u64> {
    let mut first = FastMap::default();
    for span in operations {
        if let Call::Write(value) | Call::Cas { new: value, .. } = span.call {
            first.entry(value).or_insert(span.invoked);
        }
    }
    first
}

/// Finds a register read of a value that was not yet written or was definitely overwritten.
pub(super) fn values(initial: &Value, operations: Spans<'_, '_>) -> bool {
    let first = first_set(operations);
    // The latest time each value could be written, and the invocation times of definite writes.
    let mut until: FastMap<&Value, u64> = FastMap::default();
    let mut sets: Vec<(u64, u64)> = Vec::new();
    for span in operations {
        let (is_definite, value) = match (span.call, span.output) {
            (Call::Write(value), output) => (output.is_some(), value),
            (Call::Cas { new, .. }, output) => (output == Some(&Value::Bool(true)), new),
            _ => continue,
        };
        let end = until.entry(value).or_default();
        *end = span.returned.max(*end);
        sets.extend(is_definite.then_some((span.returned, span.invoked)));
    }
    sets.sort_unstable();
    let mut latest = 0;
    for (_, invoked) in &mut sets {
        latest = latest.max(*invoked);
        *invoked = latest;
    }
    operations.iter().any(|span| {
        let Some(value) = found(span) else { return false };
        let was_invoked = first.get(value).is_some_and(|invoked| *invoked < span.returned);
        let before = sets.partition_point(|(returned, _)| *returned < span.invoked);
        let overwritten = before.checked_sub(1).map(|last| sets[last].1);
        match (was_invoked, until.get(value)) {
            (false, _) if value != initial => true,
            (_, None) => overwritten.is_some(),
            (_, Some(end)) => overwritten.is_some_and(|invoked| *end < invoked),
        }
    })
}

/// Finds a read of an entry that matches no write and ends in no appended suffix.
pub(super) fn entries(initial: &Value, operations: Spans<'_, '_>) -> bool {
    let mut first = first_set(operations);
    let mut suffixes: BTreeMap<usize, FastMap<&[u8], u64>> = BTreeMap::new();
    for span in operations {
        match span.call {
            Call::Append(Value::Text(suffix)) => {
                let same_length = suffixes.entry(suffix.len()).or_default();
                same_length.entry(suffix.as_bytes()).or_insert(span.invoked);
            }
            // A value that is not text can be appended only to an absent entry, where it acts as a write.
            Call::Append(other) => {
                let invoked = first.entry(other).or_insert(span.invoked);
                *invoked = span.invoked.min(*invoked);
            }
            _ => {}
        }
    }
    if suffixes.len() > LENGTHS_MAX {
        return false;
    }
    let is_by = |invoked: Option<&u64>, returned| invoked.is_some_and(|invoked| *invoked < returned);
    operations.iter().any(|span| {
        let Some(value) = found(span).filter(|value| *value != initial && **value != Value::Nil) else {
            return false;
        };
        let text = if let Value::Text(text) = value { text.as_bytes() } else { &[] };
        if text.is_empty() && matches!(value, Value::Text(_)) {
            return false;
        }
        let is_appended = suffixes
            .iter()
            .take_while(|(length, _)| **length <= text.len())
            .any(|(length, same_length)| is_by(same_length.get(&text[text.len() - length..]), span.returned));
        !is_appended && !is_by(first.get(value), span.returned)
    })
}

/// Finds a string that was read but is no concatenation of the pieces, or a piece that was written or
/// appended once but has two different predecessors.
pub(super) fn concatenations(initial: &Value, operations: Spans<'_, '_>) -> bool {
    let set = operations.iter().filter_map(|span| match span.call {
        Call::Write(value) | Call::Cas { new: value, .. } | Call::Append(value) => Some(value),
        _ => None,
    });
    let mut pieces = Pieces::default();
    let mut is_unique = Vec::new();
    for text in set.chain([initial]).filter_map(text).filter(|text| !text.is_empty()) {
        let Some(piece) = pieces.insert(text) else { return false };
        match is_unique.get_mut(piece as usize) {
            Some(is_unique) => *is_unique = false,
            None => is_unique.push(true),
        }
    }
    let mut predecessors: Vec<Option<Option<u32>>> = vec![None; is_unique.len()];
    operations.iter().filter_map(found).filter_map(text).any(|read| match pieces.split(read) {
        Split::None => true,
        Split::Ambiguous => false,
        Split::Unique(split) => split.iter().enumerate().any(|(place, piece)| {
            let before = place.checked_sub(1).map(|place| split[place]);
            is_unique[*piece as usize] && *predecessors[*piece as usize].get_or_insert(before) != before
        }),
    })
}

fn text(value: &Value) -> Option<&str> {
    if let Value::Text(text) = value { Some(text) } else { None }
}

/// Finds a counter total outside the bounds set by the increments that must, and those that may, precede it.
pub(super) fn sums(operations: Spans<'_, '_>) -> bool {
    let delta = |span: &Span<'_, Call, Value>| match span.call {
        Call::Increment(delta) => i128::from(*delta),
        _ => 0,
    };
    // Prefix sums of the negative and of the positive increments, in invocation order and in response order.
    let mut by_invocation = vec![(0, 0, 0)];
    for span in operations {
        let (_, below, above) = by_invocation[by_invocation.len() - 1];
        by_invocation.push((span.invoked, below + delta(span).min(0), above + delta(span).max(0)));
    }
    let mut sorted: Vec<&Span<'_, Call, Value>> = operations.iter().collect();
    sorted.sort_by_key(|span| span.returned);
    let mut by_response = vec![(0, 0, 0)];
    for span in sorted {
        let (_, below, above) = by_response[by_response.len() - 1];
        by_response.push((span.returned, below + delta(span).min(0), above + delta(span).max(0)));
    }
    let at = |sums: &[(u64, i128, i128)], time: u64| {
        let (_, below, above) = sums[sums[1..].partition_point(|(other, _, _)| *other < time)];
        (below, above)
    };
    operations.iter().any(|span| {
        let reported = match (span.call, span.output) {
            (Call::Read, Some(Value::Nil)) => 0,
            (Call::Read | Call::Increment(_), Some(Value::Int(sum))) => i128::from(*sum),
            _ => return false,
        };
        let (may_below, may_above) = at(&by_invocation, span.returned);
        let (must_below, must_above) = at(&by_response, span.invoked);
        reported < must_above + may_below || reported > may_above + must_below
    })
}

/// When an item of a set can and must be present.
struct Member {
    /// The first invocation and the last response of an addition.
    first_add: u64,
    last_add: u64,
    /// The first response that shows that it was added.
    added: u64,
    /// The first invocation of a removal.
    first_remove: u64,
    /// The first response of a removal that follows all additions.
    removed: u64,
}

/// Finds a set read that has an item that was not yet added or was permanently removed, or that lacks one
/// that was added and not yet removed.
pub(super) fn members(operations: Spans<'_, '_>) -> bool {
    let known = lifetimes(operations);
    let mut added: Vec<(&Value, &Member)> = known.iter().map(|(item, member)| (*item, member)).collect();
    added.sort_unstable_by_key(|(_, member)| member.added);
    let mut added = added.into_iter().peekable();
    // The items that were added before the current operation, by their first removal.
    let mut present: BTreeSet<(u64, &Value)> = BTreeSet::new();
    let may_have = |item: &Value, span: &Span<'_, Call, Value>| {
        known
            .get(item)
            .is_some_and(|member| member.first_add < span.returned && span.invoked < member.removed)
    };
    operations.iter().any(|span| match (span.call, span.output) {
        (Call::Contains(item), Some(Value::Bool(true))) => !may_have(item, span),
        (Call::Contains(item), Some(Value::Bool(false))) => known
            .get(item)
            .is_some_and(|member| member.added < span.invoked && span.returned < member.first_remove),
        (Call::Read, Some(read)) => {
            while let Some((item, member)) = added.next_if(|(_, member)| member.added < span.invoked) {
                present.insert((member.first_remove, item));
            }
            let items: FastMap<&Value, ()> =
                read.items().unwrap_or_default().iter().map(|item| (item, ())).collect();
            let mut due = present.iter().rev().take_while(|(first_remove, _)| span.returned < *first_remove);
            items.keys().any(|item| !may_have(item, span)) || due.any(|(_, item)| !items.contains_key(item))
        }
        _ => false,
    })
}

fn lifetimes<'a>(operations: Spans<'_, 'a>) -> FastMap<&'a Value, Member> {
    let mut known = FastMap::default();
    let never = u64::MAX;
    for span in operations {
        let Call::Add(item) = span.call else { continue };
        let new = Member {
            first_add: span.invoked,
            last_add: 0,
            added: never,
            first_remove: never,
            removed: never,
        };
        let member = known.entry(item).or_insert(new);
        member.last_add = member.last_add.max(span.returned);
        member.added = member.added.min(span.returned);
    }
    for span in operations {
        let items = match (span.call, span.output) {
            (Call::Remove(item), _) | (Call::Contains(item), Some(Value::Bool(true))) => {
                std::slice::from_ref(item)
            }
            (Call::Read, Some(read)) => read.items().unwrap_or_default(),
            _ => continue,
        };
        for item in items {
            let Some(member) = known.get_mut(item) else { continue };
            if matches!(span.call, Call::Remove(_)) {
                member.first_remove = member.first_remove.min(span.invoked);
                member.removed =
                    member.removed.min(if member.last_add < span.invoked { span.returned } else { never });
            } else {
                member.added = member.added.min(span.returned);
            }
        }
    }
    known
}
