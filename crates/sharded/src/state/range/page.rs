//! The pages in which a state travels between ranges.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A part of a frozen state. Replicas may encode one state differently, so pages fit together only if their
/// digests match.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) digest: u64,
    pub(crate) offset: usize,
    pub(crate) bytes: Bytes,
    pub(crate) is_last: bool,
    /// The state's application version. Older logs have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<u32>,
}

impl Page {
    pub(crate) fn of(
        all: &Bytes,
        digest: u64,
        version: Option<u32>,
        offset: usize,
        bytes_max: usize,
    ) -> Self {
        let [start, end] = [offset, offset.saturating_add(bytes_max)].map(|at| at.min(all.len()));
        Self { digest, offset, bytes: all.slice(start..end), is_last: end == all.len(), version }
    }
}
