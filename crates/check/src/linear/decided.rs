use super::super::history::Operation;
use super::super::model::{Decision, Model, Span};
use super::Violation;
use super::prepare::{Item, NEVER, Prepared};

/// What the model finds out about a history without a search.
pub(super) fn decide<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    prepared: &Prepared,
) -> Decision {
    verified(model, history, prepared, |spans| model.decide(spans))
}

/// The same for callers that ask many times.
pub(super) fn decide_quickly<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    prepared: &Prepared,
) -> Decision {
    verified(model, history, prepared, |spans| model.decide_quickly(spans))
}

fn verified<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    prepared: &Prepared,
    decide: impl FnOnce(&[Span<'_, M::Input, M::Output>]) -> Decision,
) -> Decision {
    let spans: Vec<Span<'_, M::Input, M::Output>> = prepared
        .operations
        .iter()
        .map(|prep| {
            let whole = &history[prep.id];
            let is_told = prep.returned != NEVER;
            Span {
                call: &whole.call,
                output: whole.output().filter(|_| is_told),
                invoked: u64::from(prep.invoked),
                returned: if is_told { u64::from(prep.returned) } else { u64::MAX },
            }
        })
        .collect();
    match decide(&spans) {
        Decision::Order(order) if is_order(model, &spans, &order) => {
            Decision::Order(order.into_iter().map(|place| prepared.operations[place].id).collect())
        }
        // A model may claim too much.
        Decision::Order(_) | Decision::Unclear => Decision::Unclear,
        Decision::Impossible => Decision::Impossible,
    }
}

/// Whether all that returned happens once, in an order that keeps to the times of all and explains every answer.
fn is_order<M: Model>(model: &M, spans: &[Span<'_, M::Input, M::Output>], order: &[usize]) -> bool {
    let mut happened = vec![false; spans.len()];
    let (mut state, mut now) = (model.initial(), 0);
    for place in order {
        let Some(span) = spans.get(*place).filter(|_| !happened[*place]) else { return false };
        now = span.invoked.max(now);
        let Some(after) = model.step(&state, span.call, span.output).filter(|_| now <= span.returned) else {
            return false;
        };
        (state, happened[*place]) = (after, true);
    }
    spans.iter().zip(happened).all(|(span, happened)| happened || span.returned == u64::MAX)
}

/// The first return by which the model sees that there is no order any more, found by halving.
pub(super) fn locate<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    ids: &[usize],
    mut violation: Violation,
) -> Violation {
    let mut returns: Vec<(u64, usize)> =
        ids.iter().filter_map(|id| Some((history[*id].returned()?, *id))).collect();
    returns.sort_unstable();
    violation.blocked = returns.last().map_or(violation.blocked, |(_, last)| *last);
    let (mut low, mut high) = (0, returns.len());
    while low < high {
        let middle = usize::midpoint(low, high);
        let (end, blocked) = returns[middle];
        let prepared = Prepared::new(model, history, &Item::until(history, ids, end));
        match decide_quickly(model, history, &prepared) {
            Decision::Impossible => {
                violation.blocked = blocked;
                high = middle;
            }
            Decision::Order(longest) => {
                violation.longest = longest;
                low = middle + 1;
            }
            Decision::Unclear => low = middle + 1,
        }
    }
    violation
}
