//! The task that reads from the channel and sends the heartbeats.

use std::sync::Arc;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::Receiver;
use super::envelope::{Content, Envelope, Identity};
use super::frame::{Frame, FrameError};
use super::medium::Route;
use super::node::Node;
use super::peer::{Origin, TICKS_PER_TIMEOUT};
use crate::Access;

/// Reads frames and sends heartbeats until the channel ends. They share a task, so that a handler that blocks
/// the reader does not make the peers look silent.
pub(super) async fn run(local: Arc<Node>, mut receiver: impl Receiver) {
    let node = local.context.local.node;
    let mut reader = Reader { local: local.clone(), to_members: JoinSet::new(), to_clients: JoinSet::new() };
    let ticking = async {
        loop {
            sleep(local.context.config.loss_timeout / TICKS_PER_TIMEOUT).await;
            local.tick();
        }
    };
    let reading = async {
        let mut dropped = 0u64;
        while let Some(bytes) = receiver.receive().await {
            let access = receiver.access();
            if let Err(error) = reader.read(bytes, access).await {
                dropped += 1;
                // Log at powers of two, so that a peer cannot flood the log.
                if dropped.is_power_of_two() {
                    warn!(%node, dropped, "dropped a frame: {error}");
                }
            }
            consume_budget().await;
        }
    };
    tokio::select! {
        biased;
        () = ticking => {}
        () = reading => warn!(%node, "the channel has ended and the transport is closed; start a new one"),
    }
}

struct Reader {
    local: Arc<Node>,
    /// The answers to inquiries that are being sent. Clients have their own limit, so they cannot keep
    /// members out.
    to_members: JoinSet<()>,
    to_clients: JoinSet<()>,
}

impl Reader {
    async fn read(&mut self, bytes: Bytes, access: Access) -> Result<(), FrameError> {
        if let Route::ById(_) = self.local.route {
            return self.read_frame(bytes, Origin { access, reply_to: None }).await;
        }
        let Envelope { reply_to, content } = Envelope::decode(bytes)?;
        match content {
            Content::Frame(frame) => {
                self.read_frame(frame, Origin { access, reply_to: Some(reply_to) }).await
            }
            Content::Inquiry { nonce } => self.answer_inquiry(nonce, reply_to, access),
            Content::Identity(_) if access < Access::Member => Err(FrameError::Invalid("sender")),
            Content::Identity(identity) => {
                // An error only means that no dial is waiting.
                let _ = self.local.identities.send(identity);
                Ok(())
            }
        }
    }

    /// A frame with several fragments has the effect of as many frames with one.
    async fn read_frame(&mut self, bytes: Bytes, origin: Origin) -> Result<(), FrameError> {
        let Frame { mut header, fragments } = Frame::decode(bytes)?;
        if fragments.is_empty() {
            return self.local.receive(&header, None, &origin);
        }
        for fragment in fragments {
            let cost = fragment.cost();
            self.local.receive(&header, Some(fragment), &origin)?;
            header.offset = header.offset.saturating_add(cost);
            // The handlers' tasks must get to empty their queues during a long frame.
            consume_budget().await;
        }
        Ok(())
    }

    /// Sends the answer from a task of its own, because the reader must not wait for the channel.
    fn answer_inquiry(&mut self, nonce: u64, to: Arc<str>, access: Access) -> Result<(), FrameError> {
        let tasks = if access == Access::Member { &mut self.to_members } else { &mut self.to_clients };
        while tasks.try_join_next().is_some() {}
        if tasks.len() >= INQUIRIES_MAX {
            return Err(FrameError::InquiriesFull);
        }
        let local = self.local.clone();
        tasks.spawn(async move {
            let Route::ByAddress(mailbox) = &local.route else {
                unreachable!("only a channel with addresses decodes envelopes");
            };
            let own = local.context.local;
            let identity = Identity { nonce, cluster: own.cluster, node: own.node };
            let sending = mailbox.send(&to, Content::Identity(identity));
            // The dialling node asks again, and reports a lasting failure.
            if let Ok(Err(error)) = timeout(local.context.config.loss_timeout, sending).await {
                debug!(node = %own.node, %to, %error, "cannot answer a node that dials this one");
            }
        });
        Ok(())
    }
}

/// Ends pending calls however the reader stops, even by a panic in the [`Receiver`].
impl Drop for Reader {
    fn drop(&mut self) {
        self.local.close();
    }
}

const INQUIRIES_MAX: usize = 256;
