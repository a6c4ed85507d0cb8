//! Fast refutations: responses that contain a value not yet written, or lack one known to be present. Each takes O(n
//! log n) in the number of operations and items.

use std::collections::BTreeMap;

use super::super::linear::intern::QuickMap;
use super::super::model::Span;
use super::super::value::Value;
use super::Call;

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
fn first_set<'a>(operations: Spans<'_, 'a>) -> QuickMap<&'a Value, u64> {
    let mut first = QuickMap::default();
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
    let mut until: QuickMap<&Value, u64> = QuickMap::default();
    let mut sets: Vec<(u64, u64)> = Vec::new();
    for span in operations {
        let (is_sure, value) = match (span.call, span.output) {
            (Call::Write(value), output) => (output.is_some(), value),
            (Call::Cas { new, .. }, output) => (output == Some(&Value::Bool(true)), new),
            _ => continue,
        };
        let end = until.entry(value).or_default();
        *end = span.returned.max(*end);
        sets.extend(is_sure.then_some((span.returned, span.invoked)));
    }
    sets.sort_unstable();
    let mut latest = 0;
    for (_, invoked) in &mut sets {
        latest = latest.max(*invoked);
        *invoked = latest;
    }
    operations.iter().any(|span| {
        let Some(value) = found(span) else { return false };
        let was_asked = first.get(value).is_some_and(|invoked| *invoked < span.returned);
        let before = sets.partition_point(|(returned, _)| *returned < span.invoked);
        let overwritten = before.checked_sub(1).map(|last| sets[last].1);
        match (was_asked, until.get(value)) {
            (false, _) if value != initial => true,
            (_, None) => overwritten.is_some(),
            (_, Some(end)) => overwritten.is_some_and(|invoked| *end < invoked),
        }
    })
}

/// Finds a read of an entry that matches no write and ends in no appended suffix.
pub(super) fn entries(initial: &Value, operations: Spans<'_, '_>) -> bool {
    let mut first = first_set(operations);
    let mut suffixes: BTreeMap<usize, QuickMap<&[u8], u64>> = BTreeMap::new();
    for span in operations {
        match span.call {
            Call::Append(Value::Text(suffix)) => {
                let alike = suffixes.entry(suffix.len()).or_default();
                alike.entry(suffix.as_bytes()).or_insert(span.invoked);
            }
            // Appended to an absent entry, what is no text is all of it.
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
            .any(|(length, alike)| is_by(alike.get(&text[text.len() - length..]), span.returned));
        !is_appended && !is_by(first.get(value), span.returned)
    })
}

/// Of a counter: a sum beyond what all that had to be added and all that could be make.
pub(super) fn sums(operations: Spans<'_, '_>) -> bool {
    let delta = |span: &Span<'_, Call, Value>| match span.call {
        Call::Increment(delta) => i128::from(*delta),
        _ => 0,
    };
    // Sums of what was below zero and of what was above: of what was asked for, and of what was over.
    let mut asked = vec![(0, 0, 0)];
    for span in operations {
        let (_, below, above) = asked[asked.len() - 1];
        asked.push((span.invoked, below + delta(span).min(0), above + delta(span).max(0)));
    }
    let mut over: Vec<&Span<'_, Call, Value>> = operations.iter().collect();
    over.sort_by_key(|span| span.returned);
    let mut surely = vec![(0, 0, 0)];
    for span in over {
        let (_, below, above) = surely[surely.len() - 1];
        surely.push((span.returned, below + delta(span).min(0), above + delta(span).max(0)));
    }
    let at = |sums: &[(u64, i128, i128)], moment: u64| {
        let (_, below, above) = sums[sums[1..].partition_point(|(other, _, _)| *other < moment)];
        (below, above)
    };
    operations.iter().any(|span| {
        let told = match (span.call, span.output) {
            (Call::Read, Some(Value::Nil)) => 0,
            (Call::Read | Call::Increment(_), Some(Value::Int(sum))) => i128::from(*sum),
            _ => return false,
        };
        let (may_below, may_above) = at(&asked, span.returned);
        let (must_below, must_above) = at(&surely, span.invoked);
        told < must_above + may_below || told > may_above + must_below
    })
}

/// What is known of an item of a set.
struct Member {
    asked: u64,
    added: u64,
    is_removed: bool,
}

/// Finds a set read that has an item not yet added, or lacks one that was added and never removed.
pub(super) fn members(operations: Spans<'_, '_>) -> bool {
    let mut known: QuickMap<&Value, Member> = QuickMap::default();
    for span in operations {
        let (Call::Add(item) | Call::Remove(item)) = span.call else { continue };
        let member =
            known.entry(item).or_insert(Member { asked: u64::MAX, added: u64::MAX, is_removed: false });
        if matches!(span.call, Call::Remove(_)) {
            member.is_removed = true;
        } else {
            member.asked = member.asked.min(span.invoked);
            member.added = member.added.min(span.returned);
        }
    }
    let mut kept: Vec<u64> =
        known.values().filter(|member| !member.is_removed).map(|member| member.added).collect();
    kept.sort_unstable();
    let was_asked = |item: &Value, span: &Span<'_, Call, Value>| {
        known.get(item).is_some_and(|member| member.asked < span.returned)
    };
    let is_kept = |item: &Value, span: &Span<'_, Call, Value>| {
        known.get(item).is_some_and(|member| !member.is_removed && member.added < span.invoked)
    };
    operations.iter().any(|span| match (span.call, span.output) {
        (Call::Contains(item), Some(Value::Bool(true))) => !was_asked(item, span),
        (Call::Contains(item), Some(Value::Bool(false))) => is_kept(item, span),
        (Call::Read, Some(read)) => {
            let mut items: Vec<&Value> = read.items().unwrap_or_default().iter().collect();
            items.sort_unstable();
            items.dedup();
            let due = kept.partition_point(|added| *added < span.invoked);
            items.iter().any(|item| !was_asked(item, span))
                || items.iter().filter(|item| is_kept(item, span)).count() < due
        }
        _ => false,
    })
}

/// The maximum number of distinct suffix lengths.
const LENGTHS_MAX: usize = 64;
