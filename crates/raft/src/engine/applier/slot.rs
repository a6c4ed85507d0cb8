//! Carries a proposal's typed values through the parts of a node that do not know their types.

use std::any::Any;

use super::results::Answer;
use crate::engine::panics::caught;

/// Travels from a caller to the state machine with the decoded command, and back with the response.
///
/// `C` and `R` are the state machine's command and response types. A `Node` makes the slots for its own state
/// machine only, so the types always match.
pub(crate) struct Slot(Box<dyn Any + Send>);

struct Values<C, R> {
    /// The command, if the caller has decoded it from the proposed bytes. The state machine then need not
    /// decode it again.
    command: Option<C>,
    response: Option<R>,
}

/// The results of a batch for the callers that wait on this node.
pub(crate) struct Answers {
    /// One answer for each slot that was passed, in order.
    pub(crate) answers: Vec<Answer<Slot>>,
    /// Set if the destructor of a response without a caller has panicked. The node stops after it has
    /// answered the callers.
    pub(crate) panic: Option<String>,
}

impl Slot {
    pub(crate) fn new<C: Send + 'static, R: Send + 'static>(command: Option<C>) -> Self {
        Self(Box::new(Values::<C, R> { command, response: None }))
    }

    pub(crate) fn into_response<C: 'static, R: 'static>(mut self) -> R {
        self.values::<C, R>().response.take().expect("a slot returns only with its response")
    }

    pub(super) fn take_commands<C: 'static, R: 'static>(slots: &mut [Option<Self>]) -> Vec<Option<C>> {
        let mut commands = Vec::with_capacity(slots.len());
        for slot in slots {
            commands.push(match slot {
                Some(slot) => slot.values::<C, R>().command.take(),
                None => None,
            });
        }
        commands
    }

    /// Moves each response into its slot, and drops the responses that have none.
    pub(super) fn fill<C: 'static, R: 'static>(slots: Vec<Option<Self>>, results: Vec<Answer<R>>) -> Answers {
        let mut answers = Vec::with_capacity(slots.len());
        let mut panic = None;
        let mut slots = slots.into_iter();
        for result in results {
            let slot = slots.next();
            let has_position = slot.is_some();
            let answer = match (result, slot.flatten()) {
                (Ok(Some(response)), Some(mut slot)) => {
                    slot.values::<C, R>().response = Some(response);
                    Ok(Some(slot))
                }
                (Ok(Some(response)), None) => {
                    // One at a time, because a second panic during the first would abort the process.
                    if let Err(text) = caught(|| drop(response)) {
                        panic.get_or_insert(text);
                    }
                    Ok(None)
                }
                (Ok(None), _) => Ok(None),
                (Err(error), _) => Err(error),
            };
            if has_position {
                answers.push(answer);
            }
        }
        debug_assert!(slots.next().is_none(), "each slot has a result");
        Answers { answers, panic }
    }

    fn values<C: 'static, R: 'static>(&mut self) -> &mut Values<C, R> {
        self.0.downcast_mut().expect("a slot has the types of its node's state machine")
    }
}
