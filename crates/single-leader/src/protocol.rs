//! The sans-IO state machine, for a driver of your own or a simulator.

pub use crate::io::{Input, Output, RECORDS, Recovered, Reply, Request, RequestId};
pub use crate::log::{Base, Run};
pub use crate::message::{Body, Message, Wanted};
pub use crate::node::Node;
