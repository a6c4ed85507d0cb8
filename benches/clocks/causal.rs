use std::hint::black_box;

use crdts::{CmRDT, VClock};
use quorate_benches::cpu_nanos;
use quorate_clocks::CausalBuffer;
use quorate_clocks::delivery::{CausalConfig, CausalMessage};
use quorate_core::StoreId;

use super::vectors::{Both, raise};
use super::{CRDTS, compare};

/// Causal delivery as the textbook has it, over vectors of crdts: a message is ready if it is its sender's
/// next and all else that it names was delivered; whenever one is delivered, all that wait are looked at
/// again.
#[derive(Clone, Default)]
struct Textbook {
    delivered: VClock<u128>,
    waiting: Vec<(u128, VClock<u128>)>,
}

impl Textbook {
    /// How many became ready.
    fn receive(&mut self, sender: u128, clock: VClock<u128>) -> usize {
        self.waiting.push((sender, clock));
        let before = self.waiting.len();
        while let Some(place) = self.waiting.iter().position(|(sender, clock)| self.is_ready(*sender, clock))
        {
            let (sender, clock) = self.waiting.swap_remove(place);
            self.delivered.apply(crdts::Dot::new(sender, clock.get(&sender)));
        }
        before - self.waiting.len()
    }

    fn is_ready(&self, sender: u128, clock: &VClock<u128>) -> bool {
        clock.iter().all(|dot| dot.counter <= self.delivered.get(dot.actor) + u64::from(*dot.actor == sender))
    }
}

/// The members of a group broadcast in turns, each after it has delivered what was before; a node receives
/// all that, in order or the last first.
pub(crate) fn rows(count: u128) {
    let mut both = Both::default();
    (1..=count).for_each(|actor| raise(&mut both, actor, 10));
    let buffer = CausalBuffer::resume(StoreId::new(0), both.0.clone(), CausalConfig::default())
        .expect("the group fits");
    let textbook = Textbook { delivered: both.1.clone(), waiting: Vec::new() };
    let mut messages = Vec::new();
    for broadcast in 0..128 {
        let actor = broadcast % count + 1;
        raise(&mut both, actor, 11 + (broadcast / count) as u64);
        let message = CausalMessage::new(StoreId::new(actor), both.0.clone(), ()).expect("counted");
        messages.push((message, (actor, both.1.clone())));
    }
    for order in ["in-order", "last-first"] {
        compare(
            &format!("causal/{order}/actors={count}"),
            CRDTS,
            || {
                each(
                    &messages,
                    |(message, _)| message.clone(),
                    &buffer,
                    |buffer, message| {
                        _ = black_box(buffer.receive(message).is_ok());
                        while let Some(message) = buffer.poll() {
                            black_box(message);
                        }
                    },
                )
            },
            || {
                each(
                    &messages,
                    |(_, peer)| peer.clone(),
                    &textbook,
                    |textbook, (sender, clock)| {
                        _ = black_box(textbook.receive(sender, clock));
                    },
                )
            },
        );
        messages.reverse();
    }
}

/// Nanoseconds of CPU a message, where copies of `state` take them all. The copying isn't counted.
fn each<M, T, S: Clone>(
    messages: &[M],
    copy: impl Fn(&M) -> T,
    state: &S,
    mut receive: impl FnMut(&mut S, T),
) -> f64 {
    let one = || (state.clone(), messages.iter().map(&copy).collect::<Vec<_>>());
    let figures = (0..32).map(|_| {
        let mut left: Vec<_> = (0..4).map(|_| one()).collect();
        cpu_nanos(4, |_| {
            let (mut state, messages) = left.pop().expect("one for each");
            messages.into_iter().for_each(|message| receive(&mut state, message));
        })
    });
    figures.sum::<f64>() / (32 * messages.len()) as f64
}
