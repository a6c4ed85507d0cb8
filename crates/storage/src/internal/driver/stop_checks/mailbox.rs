//! How handles, peers and the storage reach a node's stop checks.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::Handle;
use quorate_driver::handle::UnsafeToStop;
use quorate_transport::{Body, Status};
use tokio::sync::{mpsc, oneshot};

use super::Reply;
use super::wire::{Question, encode_answer};
use crate::error::WireError;

/// It keeps neither the node nor its transport alive. The calls in flight bound its queue.
#[derive(Clone)]
pub struct Mailbox {
    inputs: mpsc::UnboundedSender<Input>,
    wake: Arc<AssertUnwindSafe<Box<dyn Fn() + Send + Sync>>>,
    pub(super) fault_tolerance: Arc<AtomicUsize>,
    pub(super) may_stop: Arc<AtomicBool>,
}

pub(super) enum Input {
    Check(Duration, Reply),
    Asked(NodeId, Question, Reply),
    /// A peer's answer for the check or the question with this ID, or for the gauge.
    Answered(NodeId, Option<u64>, Result<(), String>),
    Synced(u64),
}

impl Mailbox {
    pub(super) fn new(wake: impl Fn() + Send + Sync + 'static) -> (Self, mpsc::UnboundedReceiver<Input>) {
        let (inputs, receiver) = mpsc::unbounded_channel();
        (
            Self {
                inputs,
                wake: Arc::new(AssertUnwindSafe(Box::new(wake))),
                fault_tolerance: Arc::default(),
                may_stop: Arc::default(),
            },
            receiver,
        )
    }

    /// Whether the node has a reservation, or is asking for one.
    pub fn may_stop(&self) -> bool {
        self.may_stop.load(Relaxed)
    }

    pub fn fault_tolerance(&self) -> usize {
        self.fault_tolerance.load(Relaxed)
    }

    pub async fn reserve_stop(&self, node: &impl Handle, time: Duration) -> Result<(), UnsafeToStop> {
        let (reply, result) = oneshot::channel();
        self.send(Input::Check(time, reply));
        match result.await {
            Ok(Err(reason)) if !node.health().is_err_and(|why| why.is_stopped()) => {
                Err(UnsafeToStop::new(reason))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn on_call(
        &self,
        from: NodeId,
        body: Bytes,
    ) -> Result<impl Future<Output = Result<Body, Status>> + use<>, WireError> {
        let (reply, answer) = oneshot::channel();
        self.send(Input::Asked(from, Question::decode(body)?, reply));
        Ok(async { Ok(encode_answer(answer.await.unwrap_or_else(|_| Err("has stopped".to_owned()))).into()) })
    }

    pub(super) fn send(&self, input: Input) {
        if self.inputs.send(input).is_ok() {
            (self.wake.0)();
        }
    }
}
