//! The sans-IO state machine, for a driver of your own or a simulator.

pub use crate::io::{Input, Output, Recovered, Reply, Request, RequestId};
pub use crate::message::{Message, Place};
pub use crate::node::Node;
pub use crate::record::Record;
