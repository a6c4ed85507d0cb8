use quorate_check::Value;
use quorate_check::history::{Operation, Reply};

use super::specs::Spec;

/// The constraint that an order of operations must respect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// An operation precedes those that were invoked after it returned.
    RealTime,
    /// Each process's operations keep their program order.
    Process,
}

/// Whether one order is legal for all objects together, by brute force.
pub(crate) fn has_order(spec: Spec, operations: &[Operation], order: Order) -> bool {
    has_order_from(spec, &spec.initial(), operations, order)
}

/// [`has_order`] for objects that start in the state `initial`.
pub(crate) fn has_order_from(spec: Spec, initial: &[Value], operations: &[Operation], order: Order) -> bool {
    let not_failed: Vec<&Operation> =
        operations.iter().filter(|operation| !matches!(operation.reply, Reply::Failed)).collect();
    let mut keys: Vec<&Value> = not_failed.iter().map(|operation| &operation.key).collect();
    keys.sort();
    keys.dedup();
    let states = vec![initial.to_vec(); keys.len()];
    extend(spec, &not_failed, &keys, &states, 0, order)
}

fn extend(
    spec: Spec,
    operations: &[&Operation],
    keys: &[&Value],
    states: &[Vec<Value>],
    done: u32,
    order: Order,
) -> bool {
    let is_pending = |index: usize| done & 1 << index == 0 && operations[index].output().is_some();
    if !(0..operations.len()).any(is_pending) {
        return true;
    }
    for (index, operation) in operations.iter().enumerate() {
        let comes_later = (0..operations.len()).any(|other| {
            is_pending(other)
                && other != index
                && match order {
                    Order::RealTime => {
                        operations[other].returned().is_some_and(|end| end < operation.invoked)
                    }
                    Order::Process => {
                        operations[other].process == operation.process
                            && (operations[other].invoked, other) < (operation.invoked, index)
                    }
                }
        });
        if done & 1 << index != 0 || comes_later {
            continue;
        }
        let object = keys.binary_search(&&operation.key).expect("every key is among the keys");
        if let Some(after) = spec.step(&states[object], &operation.call, operation.output()) {
            let mut states = states.to_vec();
            states[object] = after;
            if extend(spec, operations, keys, &states, done | 1 << index, order) {
                return true;
            }
        }
    }
    false
}

/// Whether any permutation of the items satisfies `fits`.
pub(crate) fn any_order(items: &mut [usize], fits: &dyn Fn(&[usize]) -> bool) -> bool {
    fn from(at: usize, items: &mut [usize], fits: &dyn Fn(&[usize]) -> bool) -> bool {
        if at == items.len() {
            return fits(items);
        }
        (at..items.len()).any(|other| {
            items.swap(at, other);
            let found = from(at + 1, items, fits);
            items.swap(at, other);
            found
        })
    }
    from(0, items, fits)
}
