//! A split in place. Each replica of the parent starts a replica of the new range from its own copy of the
//! frozen state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::span::Span;

/// The group of the new range. The parent's log has it, so that all replicas start the same one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Offspring {
    pub(crate) group: u64,
    pub(crate) keys: Span,
    pub(crate) instance: u64,
    /// The store that each node has reserved. A dead node has none.
    pub(crate) voters: BTreeMap<u64, Option<u128>>,
}
