//! Rules for older data.

use crate::{Commit, Error, EventStore, StreamId};

/// Whether a snapshot without `has_erased_ids` lacks command IDs. It leaves out those from before an erasure.
pub(crate) async fn omits_erased_ids(store: &EventStore, stream: &StreamId) -> Result<bool, Error> {
    Ok(store.can_erase() && store.read_stream(stream, 1, 1).await?.iter().any(Commit::is_erased))
}
