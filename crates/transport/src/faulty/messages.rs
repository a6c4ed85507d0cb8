use quorate_core::NodeId;

use super::Faulty;
use super::fate::Fate;
use super::link::Load;
use super::pump::State;
use crate::{Message, SendError};

/// Fault injection for one-way messages.
impl Faulty {
    /// Sends a message that passed the destination and size checks.
    pub(super) fn send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let mut state = self.shared.lock();
        state.hear();
        let fate = Fate::draw(&mut state, to, &self.shared);
        let copies = if fate.duplicated { 2 } else { 1 };
        let State { links, epochs, .. } = &mut *state;
        let link = links.entry(to).or_insert_with(|| self.shared.link(to));
        let epoch = epochs.of(to);
        let straight = !fate.faults.hold() && link.is_idle();
        let full = !straight && !link.has_room(message.lane, message.body.len(), &self.shared.config);
        if full {
            return Err(SendError::Full(message));
        }
        let mut struck = message.clone();
        fate.strike(&mut state, &mut struck);
        if fate.lost {
            return Ok(());
        }
        if straight {
            // The inner transport must not run under the lock.
            drop(state);
            if let Err(error) = self.shared.inner.try_send(to, struck.clone()) {
                return Err(handed_back(error, message));
            }
            if copies > 1 {
                // The duplicate may be refused.
                let _ = self.shared.inner.try_send(to, struck);
            }
            return Ok(());
        }
        for _ in 0..copies {
            let item = fate.item(Load::Message(struck.clone()), &struck, epoch);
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
fn handed_back(error: SendError, message: Message) -> SendError {
    match error {
        SendError::Full(_) => SendError::Full(message),
        SendError::UnknownPeer(_) => SendError::UnknownPeer(message),
        SendError::TooLarge { max, .. } => SendError::TooLarge { message, max },
        SendError::Disconnected(_) => SendError::Disconnected(message),
        SendError::Closed(_) => SendError::Closed(message),
    }
}
