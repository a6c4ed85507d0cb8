//! The channels on which a node publishes its state. They exist before the node runs, so that a handle can
//! follow a node that still searches for its cluster.

use quorate_core::StoreId;
use quorate_driver::handle::Publisher;
use tokio::sync::watch;

use super::search::SEARCHING;
use crate::node::Status;
use crate::types::config::Config;
use crate::types::io::Event;
use crate::types::message::Epoch;
use crate::types::progress::Progress;
use crate::types::staleness::AnswerTimes;
use crate::types::view::View;

pub(super) struct Outlets {
    pub(super) publisher: Publisher<Status, Event>,
    /// Why the node may not serve.
    pub(super) unfit: watch::Sender<Option<&'static str>>,
    pub(super) view: watch::Sender<View>,
    pub(super) is_ready: watch::Sender<bool>,
    pub(super) times: watch::Sender<AnswerTimes>,
    pub(super) progress: watch::Sender<Progress>,
}

impl Outlets {
    /// The state of a node that knows no member.
    pub(super) fn new(config: &Config, store: StoreId) -> Self {
        let status = Status {
            node: config.node,
            store,
            epoch: Epoch::default(),
            is_full: false,
            filled: 0,
            operations: 0,
            lacks: Vec::new(),
            requests: 0,
            tombstones: 0,
        };
        let view = View { epoch: 0, replicas: config.view.replicas, members: Vec::new(), next: None };
        Self {
            publisher: Publisher::new(status),
            unfit: watch::Sender::new(Some(SEARCHING)),
            view: watch::Sender::new(view),
            is_ready: watch::Sender::new(false),
            times: watch::Sender::default(),
            progress: watch::Sender::default(),
        }
    }
}
