//! Applies faults to this node's requests and to their responses.

use bytes::Bytes;
use quorate_core::NodeId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Faulty;
use super::chosen::{ChosenFaults, flip_bit};
use super::link::Payload;
use super::pump::State;
use crate::error::Reason;
use crate::{CallError, Message};

/// Fault injection for calls.
impl Faulty {
    /// Makes a call that passed the destination and size checks.
    pub(super) async fn call_with_faults(
        &self,
        to: NodeId,
        mut message: Message,
    ) -> Result<Bytes, CallError> {
        let deadline = message.deadline.and_then(|deadline| Instant::now().checked_add(deadline));
        let is_peer_down;
        let chosen = {
            let mut state = self.shared.lock();
            state.apply_events();
            is_peer_down = state.epochs.is_down(to);
            ChosenFaults::choose(&mut state, to, &self.shared)
        };
        let left = self.enter(to, &message, &chosen)?;
        chosen.apply(&mut self.shared.lock(), &mut message);
        if let Some(left) = left {
            let left = match deadline {
                None => left.await,
                Some(deadline) => match timeout_at(deadline, left).await {
                    Ok(left) => left,
                    Err(_) => return Err(CallError::DeadlineExceeded { sent: false }),
                },
            };
            // The link drops a call when the peer's connection changes. Only a call that was made on a
            // connection can have been in flight.
            left.map_err(|_| match is_peer_down {
                true => CallError::NotSent(Reason::Disconnected),
                false => CallError::Indeterminate(Reason::Disconnected),
            })?;
        }
        if chosen.lost {
            return Err(self.wait_after_loss(deadline).await);
        }
        if let Some(deadline) = deadline {
            message.deadline = Some(deadline.saturating_duration_since(Instant::now()));
        }
        let answer = self.request(to, message, chosen.duplicated).await;
        self.apply_to_response(to, answer, &chosen, deadline).await
    }

    /// Applies faults to the response.
    async fn apply_to_response(
        &self,
        to: NodeId,
        answer: Result<Bytes, CallError>,
        chosen: &ChosenFaults,
        deadline: Option<Instant>,
    ) -> Result<Bytes, CallError> {
        let len = match &answer {
            Ok(answer) => answer.len(),
            Err(CallError::Remote(status)) => status.text().len(),
            Err(_) => return answer,
        };
        let answer_lost = {
            let mut state = self.shared.lock();
            let lost = chosen.answer_lost || state.faults_of(to).cut.is_inbound();
            state.counts.lost += u64::from(lost);
            lost
        };
        if answer_lost {
            return Err(self.wait_after_loss(deadline).await);
        }
        if chosen.faults.delays_messages() {
            let now = Instant::now();
            let due = {
                let mut state = self.shared.lock();
                let link = state.links.entry(to).or_insert_with(|| self.shared.link(to));
                link.answer(now, len, &chosen.faults, chosen.answer_delay)
            };
            match deadline {
                Some(deadline) if deadline < due => {
                    sleep_until(deadline).await;
                    return Err(CallError::DeadlineExceeded { sent: true });
                }
                _ if due > now => sleep_until(due).await,
                _ => {}
            }
        }
        match (answer, chosen.answer_corrupted) {
            (Ok(answer), Some(place)) if !answer.is_empty() => {
                self.shared.lock().counts.corrupted += 1;
                Ok(flip_bit(&answer, place))
            }
            (answer, _) => answer,
        }
    }

    /// Waits like a caller whose request or response was lost.
    async fn wait_after_loss(&self, deadline: Option<Instant>) -> CallError {
        match deadline {
            Some(deadline) => {
                sleep_until(deadline).await;
                CallError::DeadlineExceeded { sent: true }
            }
            None => {
                tokio::time::sleep(self.shared.config.give_up).await;
                CallError::Indeterminate(Reason::Disconnected)
            }
        }
    }

    /// Puts a call on the link, if it has to be delayed. The receiver completes once the call has crossed the
    /// link.
    fn enter(
        &self,
        to: NodeId,
        message: &Message,
        chosen: &ChosenFaults,
    ) -> Result<Option<oneshot::Receiver<()>>, CallError> {
        let mut state = self.shared.lock();
        let State { links, epochs, .. } = &mut *state;
        let link = links.entry(to).or_insert_with(|| self.shared.link(to));
        let epoch = epochs.of(to);
        if !chosen.faults.delays_messages() && link.is_idle() {
            return Ok(None);
        }
        if !link.has_room(message.lane, message.body.len(), &self.shared.config) {
            return Err(CallError::NotSent(Reason::Full));
        }
        let (leave, left) = oneshot::channel();
        link.enter(chosen.item(Payload::Call(leave), message, epoch));
        drop(state);
        self.shared.changed.notify_one();
        Ok(Some(left))
    }

    async fn request(&self, to: NodeId, message: Message, duplicated: bool) -> Result<Bytes, CallError> {
        if !duplicated {
            return self.shared.inner.call(to, message).await;
        }
        let second = async {
            let _ = self.shared.inner.call(to, message.clone()).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            answer = self.shared.inner.call(to, message.clone()) => answer,
            () = second => Err(CallError::Indeterminate(Reason::Disconnected)),
        }
    }
}
