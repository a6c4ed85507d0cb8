use std::ops::Range;

use super::super::history::Operation;
use super::super::model::{Decision, Effect, Model, Span};
use super::Violation;
use super::prepare::{NEVER, Prepared};

/// Runs [`Model::decide`], which needs no search, and verifies any order that it returns.
pub(super) fn decide<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    prepared: &Prepared,
) -> Decision {
    let spans = spans(history, prepared);
    match model.decide(&spans) {
        Decision::Order(order) if is_linearization(model, &spans, &order) => {
            Decision::Order(order.into_iter().map(|place| prepared.operations[place].id).collect())
        }
        // An order that fails verification proves nothing.
        Decision::Order(_) | Decision::Unclear => Decision::Unclear,
        Decision::Impossible => Decision::Impossible,
    }
}

/// The operations, with the indices of their events as times.
pub(super) fn spans<'a, I, O>(history: &'a [Operation<I, O>], prepared: &Prepared) -> Vec<Span<'a, I, O>> {
    let spans = prepared.operations.iter().map(|prep| {
        let whole = &history[prep.id];
        let is_known = prep.returned != NEVER;
        Span {
            call: &whole.call,
            output: whole.output().filter(|_| is_known),
            invoked: u64::from(prep.invoked),
            returned: if is_known { u64::from(prep.returned) } else { u64::MAX },
        }
    });
    spans.collect()
}

/// Whether `order` is a linearization: it has each returned operation once, respects real time and is legal.
pub(super) fn is_linearization<M: Model>(
    model: &M,
    spans: &[Span<'_, M::Input, M::Output>],
    order: &[usize],
) -> bool {
    let mut linearized = vec![false; spans.len()];
    let mut state = model.initial();
    let mut now = 0;
    for place in order {
        let Some(span) = spans.get(*place).filter(|_| !linearized[*place]) else { return false };
        now = span.invoked.max(now);
        let Some(after) = model.step(&state, span.call, span.output).filter(|_| now <= span.returned) else {
            return false;
        };
        (state, linearized[*place]) = (after, true);
    }
    spans.iter().zip(linearized).all(|(span, linearized)| linearized || span.returned == u64::MAX)
}

/// Bisects for the first response after which the model finds that no order exists.
pub(super) fn locate<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    prepared: &Prepared,
    mut violation: Violation,
) -> Violation {
    let all = spans(history, prepared);
    // The prefix of the history up to event `end`, with its operation IDs. Later responses are unknown.
    let until = |end: u64| -> (Vec<_>, Vec<usize>) {
        let begun = all.iter().zip(&prepared.operations).take_while(|(span, _)| span.invoked < end);
        let known = begun.filter_map(|(span, prep)| {
            if span.returned <= end {
                return Some((Span { ..*span }, prep.id));
            }
            let open = Span { output: None, returned: u64::MAX, ..*span };
            (model.effect(span.call, None) != Effect::Observe).then_some((open, prep.id))
        });
        known.unzip()
    };
    let returns = prepared.events.iter().filter(|event| *event % 2 == 1);
    let returns: Vec<u32> = returns.map(|event| event / 2).collect();
    let mut longest = None;
    let mut is_invalid = |place: usize| {
        let (spans, ids) = until(all[returns[place] as usize].returned);
        match model.decide_quickly(&spans) {
            Decision::Impossible => return true,
            Decision::Order(order) => longest = Some((spans, ids, order)),
            Decision::Unclear => {}
        }
        false
    };
    // The wrong response is usually a read's, and large reads are few. So find the read first, then look just
    // before it.
    let Some(last) = returns.len().checked_sub(1) else { return violation };
    let reads: Vec<usize> =
        (0..last).filter(|place| prepared.effect(returns[*place]) == Effect::Observe).collect();
    let read = bisect(0..reads.len(), |read| is_invalid(reads[read]));
    let low = read.checked_sub(1).map_or(0, |read| reads[read] + 1);
    let mut high = *reads.get(read).unwrap_or(&last);
    if low < high && is_invalid(high - 1) {
        high = bisect(low..high - 1, is_invalid);
    }
    violation.blocked = prepared.operations[returns[high] as usize].id;
    if let Some((_, ids, order)) = longest.filter(|(spans, _, order)| is_linearization(model, spans, order)) {
        violation.longest = order.into_iter().map(|place| ids[place]).collect();
    }
    violation
}

/// The first index at which `holds` becomes true, or the end of the range. Any other result was tested.
fn bisect(mut range: Range<usize>, mut holds: impl FnMut(usize) -> bool) -> usize {
    while !range.is_empty() {
        let middle = usize::midpoint(range.start, range.end);
        range = if holds(middle) { range.start..middle } else { middle + 1..range.end };
    }
    range.end
}
