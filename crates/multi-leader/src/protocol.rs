//! The sans-IO state machine, for a driver of your own or a simulator.
//!
//! To start a site, call [`upgrade`] on its storage, then [`Recovered::read`] and [`Node::new`].

pub use crate::io::{Input, Output, Recovered, Reply, Request, RequestId};
pub use crate::message::Message;
pub use crate::node::Node;
pub use crate::upgrade::upgrade;
