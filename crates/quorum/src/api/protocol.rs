//! For custom drivers and simulators: the sans-IO state machine.

pub use quorate_core::{BootId, Core, StoreId, Time};
pub use quorate_storage::io::{Urgency, WriteId};

pub use crate::node::Node;
#[cfg(feature = "driver")]
pub use crate::store::QUORUM_PROTOCOL;
pub use crate::types::io::{HintId, Input, Output, ScanId};
pub use crate::types::message::{Epoch, Message};
pub use crate::types::operation::{Action, Change, Done, Failure, Operation, OperationId, Success};
pub use crate::types::record::record_version;
