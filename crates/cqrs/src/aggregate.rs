//! The traits that an application implements for its write model.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{BoxError, Schema};

/// An entity whose state is the result of its events, and which decides on new events for a command.
///
/// Each instance has one stream of events and is the unit of consistency. `Default` is the state before the
/// first event. See the [crate's example](crate).
#[doc(alias("decider", "entity"))]
pub trait Aggregate: Default + Send + 'static {
    /// The stored name of this kind of aggregate: 1 to 256 bytes, unique in the store. It must not change.
    const NAME: &'static str;

    /// A request to change the aggregate.
    type Command;

    /// A change that has happened.
    type Event: Event;

    /// The reason for rejecting a command.
    type Error;

    /// Returns the events that a command causes, which may be none.
    ///
    /// It runs again after a concurrent change, so it must have no side effects.
    fn decide(&self, command: &Self::Command) -> Result<Vec<Self::Event>, Self::Error>;

    /// Updates the state with an event. It must be deterministic, because it also runs on each load.
    fn apply(&mut self, event: &Self::Event);
}

/// A type of event, usually an enum. Events are stored as JSON with their schema version.
///
/// Stored events are never rewritten. When their shape changes, raise [`VERSION`](Self::VERSION) and convert
/// the old shape in [`upcast`](Self::upcast). A new variant or a field with a serde default needs no new
/// version.
///
/// ```
/// use quorate_cqrs::{BoxError, Event, Schema};
/// use serde_json::{Value, json};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Paid {
///     cents: u64,
/// }
///
/// impl Event for Paid {
///     const VERSION: u32 = 2;
///     const SCHEMA: Schema = Schema::exact();
///
///     fn upcast(_version: u32, event: Value) -> Result<Value, BoxError> {
///         Ok(json!({ "cents": event["euros"].as_u64().ok_or("`euros` is missing")? * 100 }))
///     }
/// }
/// ```
pub trait Event: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The schema version of new events. Reading an event with a higher version fails, so upgrade readers
    /// first.
    const VERSION: u32 = 1;

    /// What happens to an event that, after any upcast, has fields that this type lacks. [`Schema::exact`]
    /// makes reading it fail, so upgrade readers before writers add a field. The default is lenient, and logs
    /// a warning.
    const SCHEMA: Schema = Schema::lenient();

    /// Converts an event from `version` to `version + 1`. It is called once for each step up to
    /// [`VERSION`](Self::VERSION). By default, the event is unchanged.
    ///
    /// A `Value` shows an integer beyond 64 bits as a float. If you leave it in place, move it or copy it, it
    /// arrives unchanged. To compute with it, keep the old field in the event's type.
    #[doc(alias("upcaster", "migrate"))]
    fn upcast(version: u32, event: Value) -> Result<Value, BoxError> {
        let _ = version;
        Ok(event)
    }
}
