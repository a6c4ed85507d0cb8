//! The sans-IO state machine, for a driver of your own or a simulator.
//!
//! To start a node, call [`upgrade`] on its storage, then [`Recovered::read`] and [`Node::new`].

pub use crate::format::RECORDS;
pub use crate::io::{Input, Output, Reply, Request, RequestId};
pub use crate::message::Message;
pub use crate::node::Node;
pub use crate::recovered::Recovered;
pub use crate::upgrade::upgrade;
