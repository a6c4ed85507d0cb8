//! Applies faults to this node's one-way messages.

use quorate_core::NodeId;

use super::Faulty;
use super::chosen::ChosenFaults;
use super::link::Payload;
use super::pump::State;
use crate::{Message, SendError};

/// Fault injection for one-way messages.
impl Faulty {
    /// Sends a message that passed the destination and size checks.
    pub(super) fn send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let mut state = self.shared.lock();
        state.apply_events();
        let chosen = ChosenFaults::choose(&mut state, to, &self.shared);
        let copies = if chosen.duplicated { 2 } else { 1 };
        let State { links, epochs, .. } = &mut *state;
        let link = links.entry(to).or_insert_with(|| self.shared.link(to));
        let epoch = epochs.of(to);
        // A message may bypass only an idle link, or it would overtake the delayed ones.
        let is_direct = !chosen.faults.delays_messages() && link.is_idle();
        if !is_direct && !link.has_room(message.lane, message.body.len(), &self.shared.config) {
            return Err(SendError::Full(message));
        }
        let mut faulted = message.clone();
        chosen.apply(&mut state, &mut faulted);
        if chosen.lost {
            return Ok(());
        }
        if is_direct {
            // The inner transport must not run under the lock.
            drop(state);
            if let Err(error) = self.shared.inner.try_send(to, faulted.clone()) {
                return Err(with_message(error, message));
            }
            if copies > 1 {
                // The duplicate may be refused.
                let _ = self.shared.inner.try_send(to, faulted);
            }
            return Ok(());
        }
        for _ in 0..copies {
            let item = chosen.item(Payload::Message(faulted.clone()), &faulted, epoch);
            if let Some(link) = state.links.get_mut(&to) {
                if link.has_room(item.lane, item.len, &self.shared.config) {
                    link.enter(item);
                }
            }
        }
        drop(state);
        self.shared.changed.notify_one();
        Ok(())
    }
}

/// Puts the original, uncorrupted message into the error.
fn with_message(error: SendError, message: Message) -> SendError {
    match error {
        SendError::Full(_) => SendError::Full(message),
        SendError::UnknownPeer(_) => SendError::UnknownPeer(message),
        SendError::TooLarge { max, .. } => SendError::TooLarge { message, max },
        SendError::Disconnected(_) => SendError::Disconnected(message),
        SendError::Closed(_) => SendError::Closed(message),
    }
}
