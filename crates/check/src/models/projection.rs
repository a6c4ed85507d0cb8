//! Projects the history of a collection onto some of its items; see
//! [`Model::project`](crate::Model::project).
//!
//! The first operation on an item decides whether all operations on it are kept.

use super::super::linear::intern::FastMap;
use super::super::model::{Projection, Span};
use super::super::value::Value;
use super::Call;
use super::pieces::{Pieces, Split};

type Spans<'s, 'a> = &'s [Span<'a, Call, Value>];

/// Projects a set, a list or a queue.
pub(super) fn collection(operations: Spans<'_, '_>, keeps: &dyn Fn(usize) -> bool) -> Projection<Value> {
    let mut is_kept: FastMap<&Value, bool> = FastMap::default();
    let selected: Vec<bool> = (operations.iter().enumerate())
        .map(|(op, span)| match item(span) {
            Some(item) => *is_kept.entry(item).or_insert_with(|| keeps(op)),
            None => keeps(op),
        })
        .collect();
    let is_enqueue = |(span, is_selected): &(&Span<'_, Call, Value>, &bool)| {
        **is_selected && matches!(span.call, Call::Enqueue(_))
    };
    let mut enqueues = operations.iter().zip(&selected).filter(is_enqueue);
    let stays = |item: &&Value| is_kept.get(item) != Some(&false);
    let project = |(op, span): (usize, &Span<'_, Call, Value>)| {
        let output = match (span.call, span.output) {
            // An unknown dequeue can take any item. One for each enqueue is enough, and the earliest can
            // replace the others.
            (Call::Dequeue, None) => enqueues.next().map(|_| None)?,
            _ if !selected[op] => return None,
            (Call::Read, Some(Value::List(items))) => Some(Value::list(items.iter().filter(stays).cloned())),
            (Call::Read, Some(Value::Set(items))) => Some(Value::set(items.iter().filter(stays).cloned())),
            (_, output) => output.cloned(),
        };
        Some((op, output))
    };
    operations.iter().enumerate().filter_map(project).collect()
}

/// The only item that an operation concerns.
fn item<'a>(span: &Span<'a, Call, Value>) -> Option<&'a Value> {
    match span.call {
        Call::Add(item)
        | Call::Remove(item)
        | Call::Contains(item)
        | Call::Append(item)
        | Call::Enqueue(item) => Some(item),
        Call::Dequeue => span.output.filter(|item| **item != Value::Nil),
        _ => None,
    }
}

/// Projects a string that is initially absent. Its items are the pieces that were written or appended.
///
/// Returns `None` if there are other updates, or if a read can be split into pieces in several ways.
pub(super) fn text(operations: Spans<'_, '_>, keeps: &dyn Fn(usize) -> bool) -> Option<Projection<Value>> {
    let mut pieces = Pieces::default();
    let mut is_kept = Vec::new();
    let mut is_written = Vec::new();
    let mut kept = Vec::new();
    for (op, span) in operations.iter().enumerate() {
        let is_selected = match span.call {
            Call::Read => keeps(op),
            Call::Append(Value::Text(text)) | Call::Write(Value::Text(text)) => {
                let piece = pieces.insert(text)? as usize;
                if piece == is_kept.len() {
                    is_kept.push(keeps(op));
                    is_written.push(false);
                }
                is_written[piece] |= matches!(span.call, Call::Write(_));
                is_kept[piece]
            }
            _ => return None,
        };
        kept.extend(is_selected.then_some((op, span)));
    }
    let is_dropped_write = |piece: &u32| is_written[*piece as usize] && !is_kept[*piece as usize];
    let mut projection = Vec::with_capacity(kept.len());
    for (op, span) in kept {
        let output = match (span.call, span.output) {
            (Call::Read, Some(Value::Text(read))) => match pieces.split(read) {
                // Without the write, the read would also see what that overwrote.
                Split::Unique(split) if split.first().is_some_and(is_dropped_write) => continue,
                Split::Unique(split) => {
                    let left = split.into_iter().filter(|piece| is_kept[*piece as usize]);
                    Some(left.map(|piece| pieces.text(piece)).collect::<String>().into())
                }
                Split::None => span.output.cloned(),
                Split::Ambiguous => return None,
            },
            (_, output) => output.cloned(),
        };
        projection.push((op, output));
    }
    Some(projection)
}
