//! Reduces a collection's invalid history to the operations on a few items.
//!
//! This is delta debugging (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", IEEE
//! TSE 2002) over [`Model::project`]. Each step that succeeds also shortens the reads, so the sizes of the
//! attempts decrease geometrically and their sum is linear.

use super::super::history::{Operation, OperationId, Reply};
use super::super::minimization::{Attempt, delta_debug};
use super::super::model::{Model, Span};
use super::prepare::Item;

/// Operations with projected responses, in invocation order. Each one's `process` is its ID in the whole
/// history.
pub(super) type Projected<M> = Vec<Operation<<M as Model>::Input, <M as Model>::Output>>;

/// Copies the items, which are in invocation order.
pub(super) fn copy<M: Model>(history: &[Operation<M::Input, M::Output>], items: &[Item]) -> Projected<M> {
    let copy = |item: &Item| {
        let whole = &history[item.id];
        let reply = if item.relaxed { Reply::Unknown } else { whole.reply.clone() };
        Operation {
            process: item.id as u64,
            key: whole.key.clone(),
            call: whole.call.clone(),
            reply,
            ..*whole
        }
    };
    items.iter().map(copy).collect()
}

/// The ID that a projected operation has in the whole history.
pub(super) fn id<I, O>(operation: &Operation<I, O>) -> OperationId {
    operation.process as OperationId
}

/// Drops items and reads while `is_invalid` holds, which returns `None` to stop. Returns whether nothing more
/// can be dropped.
pub(super) fn reduce<M: Model>(
    model: &M,
    operations: &mut Projected<M>,
    mut is_invalid: impl FnMut(&Projected<M>) -> Option<bool>,
) -> bool {
    delta_debug(operations, |operations, piece| {
        let spans: Vec<_> = operations.iter().map(span).collect();
        let Some(projection) = model.project(&spans, &|place| !piece.contains(&place)) else {
            return Attempt::Stop;
        };
        if projection.len() == operations.len() {
            return Attempt::Skipped;
        }
        let project = |(place, output): (usize, Option<M::Output>)| {
            let whole: &Operation<_, _> = &operations[place];
            let reply = whole
                .returned()
                .zip(output)
                .map_or(Reply::Unknown, |(at, output)| Reply::Returned { at, output });
            Operation { key: whole.key.clone(), call: whole.call.clone(), reply, ..*whole }
        };
        let left = projection.into_iter().map(project).collect();
        match is_invalid(&left) {
            Some(true) => Attempt::Reduced(left),
            Some(false) => Attempt::Needed,
            None => Attempt::Stop,
        }
    })
}

fn span<I, O>(operation: &Operation<I, O>) -> Span<'_, I, O> {
    let returned = operation.returned().unwrap_or(u64::MAX);
    Span { call: &operation.call, output: operation.output(), invoked: operation.invoked, returned }
}
