//! Decision procedures for grow-only objects, whose largest read reveals the order of updates.

use super::super::linear::intern::FastMap;
use super::super::model::{Decision, Span};
use super::super::value::Value;
use super::Call;
use super::pieces::{Pieces, Split};
use super::schedule::{Part, Time, schedule};

type Spans<'s, 'a> = &'s [Span<'a, Call, Value>];

fn times(operations: Spans<'_, '_>) -> Vec<Time> {
    operations.iter().map(|span| (span.invoked, span.returned)).collect()
}

fn decided(operations: Spans<'_, '_>, parts: Option<Vec<Part>>, changes: &[u32]) -> Decision {
    let order = parts.and_then(|parts| schedule(&times(operations), &parts, changes));
    order.map_or(Decision::Impossible, Decision::Order)
}

/// Decides the history of an append-only list.
pub(super) fn list(operations: Spans<'_, '_>) -> Decision {
    let mut longest: &[Value] = &[];
    let mut numbers: FastMap<&Value, u32> = FastMap::default();
    for span in operations {
        match (span.call, span.output) {
            (Call::Append(item), _) => {
                let next = numbers.len() as u32;
                numbers.entry(item).or_insert(next);
            }
            (Call::Read, Some(Value::List(read))) if read.len() > longest.len() => longest = read,
            (Call::Read, None | Some(Value::List(_) | Value::Nil)) => {}
            _ => return Decision::Unclear,
        }
    }
    let part = |span: &Span<'_, Call, Value>| match (span.call, span.output) {
        (Call::Append(item), _) => Some(Part::Makes(numbers[item])),
        (_, None) => Some(Part::Idle),
        (_, Some(read)) => {
            let read = read.items().unwrap_or_default();
            longest.starts_with(read).then_some(Part::Sees(read.len()))
        }
    };
    let changes: Option<Vec<u32>> = longest.iter().map(|item| numbers.get(item).copied()).collect();
    changes.map_or(Decision::Impossible, |changes| {
        decided(operations, operations.iter().map(part).collect(), &changes)
    })
}

/// Decides the history of an append-only string that is initially empty.
pub(super) fn text(operations: Spans<'_, '_>) -> Decision {
    let mut longest = "";
    let mut pieces = Pieces::default();
    for span in operations {
        match (span.call, span.output) {
            (Call::Append(Value::Text(text)), _) if pieces.insert(text).is_some() => {}
            (Call::Read, Some(Value::Text(read))) if read.len() > longest.len() => longest = read,
            (Call::Read, None | Some(Value::Text(_) | Value::Nil)) => {}
            _ => return Decision::Unclear,
        }
    }
    let changes = match pieces.split(longest) {
        Split::Unique(changes) => changes,
        Split::Ambiguous => return Decision::Unclear,
        Split::None => return Decision::Impossible,
    };
    let mut ends = vec![0];
    for piece in &changes {
        ends.push(ends[ends.len() - 1] + pieces.text(*piece).len());
    }
    let part = |span: &Span<'_, Call, Value>| match (span.call, span.output) {
        (Call::Append(Value::Text(text)), _) => pieces.number(text).map(Part::Makes),
        (_, Some(Value::Text(read))) if longest.starts_with(&**read) => {
            ends.binary_search(&read.len()).ok().map(Part::Sees)
        }
        (_, Some(Value::Nil)) => Some(Part::Sees(0)),
        (_, None) => Some(Part::Idle),
        _ => None,
    };
    decided(operations, operations.iter().map(part).collect(), &changes)
}

/// Decides the history of a counter whose non-zero increments are all the same positive amount.
pub(super) fn sum(operations: Spans<'_, '_>) -> Decision {
    let mut deltas: Vec<i64> =
        operations.iter().filter_map(|span| delta(span)).filter(|delta| *delta != 0).collect();
    deltas.sort_unstable();
    deltas.dedup();
    match deltas[..] {
        [] => uniform_increments(operations, 1),
        [delta] if delta > 0 => uniform_increments(operations, i128::from(delta)),
        _ => Decision::Unclear,
    }
}

fn delta(span: &Span<'_, Call, Value>) -> Option<i64> {
    if let Call::Increment(delta) = span.call { Some(*delta) } else { None }
}

/// The total that an operation reported, if valid for a counter.
fn reported_total(span: &Span<'_, Call, Value>) -> Result<Option<i128>, ()> {
    match (span.call, span.output) {
        (_, Some(Value::Int(sum))) => Ok(Some(i128::from(*sum))),
        (Call::Read, Some(Value::Nil)) => Ok(Some(0)),
        (Call::Read, Some(Value::Number(text))) => text.parse().map(Some).map_err(|_| ()),
        (Call::Read, Some(_)) => Err(()),
        _ => Ok(None),
    }
}

/// Decides a counter that grows by `step`. Each total occurs once, so it identifies a version.
fn uniform_increments(operations: Spans<'_, '_>, step: i128) -> Decision {
    let mut parts = Vec::with_capacity(operations.len());
    let mut places: Vec<usize> = Vec::new();
    let mut highest = 0;
    for span in operations {
        let place = match reported_total(span) {
            Ok(None) => None,
            Ok(Some(sum)) if sum >= 0 && sum % step == 0 && sum / step <= operations.len() as i128 => {
                Some((sum / step) as usize)
            }
            _ => return Decision::Impossible,
        };
        highest = highest.max(place.unwrap_or_default());
        parts.push(match (delta(span), place) {
            (Some(0) | None, Some(place)) => Part::Sees(place),
            (Some(0) | None, None) => Part::Idle,
            (Some(_), None) => Part::Makes(0),
            (Some(_), Some(0)) => return Decision::Impossible,
            (Some(_), Some(place)) => {
                places.push(place);
                Part::Makes(place as u32)
            }
        });
    }
    let mut changes = vec![0; highest];
    for place in places {
        // Two increments cannot produce the same total.
        if std::mem::replace(&mut changes[place - 1], place as u32) != 0 {
            return Decision::Impossible;
        }
    }
    decided(operations, Some(parts), &changes)
}
