//! How a state machine emits the events of the change feed.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::emitted::{Deferred, RECORD_OVERHEAD_BYTES, Record, Unencoded, with_emitted};
use crate::types::entry::Index;
use crate::types::state_machine::{ApplyContext, DiskStateMachine, OnDisk};
use crate::types::typed;

/// A state machine that emits events. Call `Self::emit` from `apply` or `migrate`, on the thread that runs
/// it.
///
/// All replicas must emit the same events. Outside a node, as in a unit test, emitting does nothing.
#[doc(alias("change data capture", "watch", "notification"))]
pub trait Source {
    /// The event type. It is sent with the names of its fields and variants, so it may gain fields later.
    /// Upgrade the subscribers before you set such a field.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// Emits an event to all subscribers.
    fn emit(context: &ApplyContext, event: &Self::Event) {
        emit(context, None, event, false);
    }

    /// Emits an event to the subscribers whose [keys](crate::feed::Subscription::with_keys) include `key`.
    fn emit_keyed(context: &ApplyContext, key: impl AsRef<[u8]>, event: &Self::Event) {
        emit(context, Some(Bytes::copy_from_slice(key.as_ref())), event, false);
    }

    /// Notes how far the state has come, for [`Subscription::progress`](crate::feed::Subscription::progress).
    /// It wakes no subscriber, and only the latest is kept, so replicas may emit it for different commands.
    fn emit_progress(context: &ApplyContext, event: &Self::Event) {
        emit(context, None, event, true);
    }

    /// Like [`emit_keyed`](Self::emit_keyed) for each item, which is its event's index and what `describe`
    /// turns into the key and the event. `key` returns the same key. `describe` runs only if a subscriber
    /// needs one of the items, and must not panic. The items must ascend, follow the indexes of earlier
    /// calls, and hold about `bytes`.
    #[doc(hidden)]
    fn emit_on_demand<T: Send + 'static>(
        items: Vec<(Index, T)>,
        bytes: usize,
        key: fn(&T) -> &[u8],
        describe: fn(T) -> (Bytes, Self::Event),
    ) where
        Self: Sized,
    {
        let Some(&(last, _)) = items.last() else { return };
        let cost = bytes + items.len() * RECORD_OVERHEAD_BYTES;
        let events = Box::new(OnDemand::new(items, key, describe));
        with_emitted(|emitted| emitted.deferred.push(Deferred { last, cost, events }));
    }
}

/// The arguments of [`Source::emit_on_demand`].
struct OnDemand<T, E> {
    items: Vec<(Index, T)>,
    key: fn(&T) -> &[u8],
    describe: fn(T) -> (Bytes, E),
}

impl<T, E> OnDemand<T, E> {
    fn new(mut items: Vec<(Index, T)>, key: fn(&T) -> &[u8], describe: fn(T) -> (Bytes, E)) -> Self {
        // The buffer counts only the items, and few commands of a batch may have produced one.
        items.shrink_to_fit();
        Self { items, key, describe }
    }
}

impl<T: Send, E: Serialize> Unencoded for OnDemand<T, E> {
    fn count(&self) -> usize {
        self.items.len()
    }

    fn key(&self, position: usize) -> &[u8] {
        let (_, item) = &self.items[position];
        (self.key)(item)
    }

    fn encode(self: Box<Self>) -> Vec<Record> {
        let Self { items, describe, .. } = *self;
        let encode_one = |(index, item)| {
            let (key, event) = describe(item);
            Record { index, key: Some(key), event: encode(index, &event), is_progress: false }
        };
        items.into_iter().map(encode_one).collect()
    }
}

impl<T: DiskStateMachine + Source> Source for OnDisk<T> {
    type Event = T::Event;
}

fn emit(context: &ApplyContext, key: Option<Bytes>, event: &impl Serialize, is_progress: bool) {
    let index = context.index();
    let event = encode(index, event);
    with_emitted(|emitted| emitted.records.push(Record { index, key, event, is_progress }));
}

/// Empty bytes do not decode, so subscribers learn that they have missed an event.
fn encode(index: Index, event: &impl Serialize) -> Bytes {
    typed::encode(event).unwrap_or_else(|error| {
        tracing::error!(index, cause = error.0, "an event of the change feed cannot be encoded");
        Bytes::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_that_wait_for_a_subscriber_keep_no_room_for_the_rest_of_their_batch() {
        let mut items = Vec::with_capacity(1000);
        items.push((1, Bytes::from_static(b"key")));
        let events = OnDemand::<Bytes, ()>::new(items, |key| &key[..], |key| (key, ()));
        assert!(events.items.capacity() < 10);
    }
}
