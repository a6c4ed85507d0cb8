//! Parsers for history files: Jepsen EDN and text logs, Porcupine key-value logs, and JSON lines.
//!
//! Call [`parse`], then [`Recording::history`] or [`Recording::transactions`].
//!
//! ```
//! use quorate_check::read::{self, ModelName};
//! use quorate_check::{Budget, Register, linearizable};
//!
//! let file = b"
//!     {:process 0, :type :invoke, :f :write, :value 3}
//!     {:process 0, :type :ok, :f :write, :value 3}
//!     {:process 1, :type :invoke, :f :read, :value nil}
//!     {:process 1, :type :ok, :f :read, :value 3}";
//! let recorded = read::parse(file, None)?.history(ModelName::Register)?;
//! assert!(linearizable(&Register::default(), &recorded.history, &Budget::default()).holds());
//! # Ok::<(), read::ReadError>(())
//! ```
//!
//! # Formats
//!
//! | format | an event looks like |
//! |---|---|
//! | EDN | `{:process 0, :type :invoke, :f :write, :value 3}`, in sequence or in one vector or list |
//! | porcupine | `{:process 0, :type :ok, :f :get, :key "a", :value "x"}` |
//! | Jepsen's log | `INFO  jepsen.util - 0 :invoke :cas [1 2]`; lines without an event are skipped |
//! | JSON lines | `{"process":0,"type":"ok","f":"read","value":3}`, in sequence or in one array |
//!
//! A process is a number or a name. The type is `invoke`, `ok`, `fail` (no effect) or `info` (unknown outcome). A key
//! is given in `:key`, or by making every value a `[key value]` pair.
//!
//! # Interpretation
//!
//! An operation is unknown if it has no completion, or if its process invokes another first. So is a `fail` whose value
//! or `:error` is `:timed-out` or `:timeout`. In a text log, the error follows the value.
//!
//! A queue `drain` is a sequence of dequeues. A counter increment without a value adds 1. If any increment's response
//! differs from its argument, all such responses are read as new totals.
//!
//! In a text log, a failed `:cas` without an error means that the comparison failed. In other formats it carries no
//! information. [`Recording::failed_cas`] overrides this.
//!
//! A read of nil means that no value was present. Knossos instead accepts it in any state, which hides lost values.
//! [`Recording::nil_read`] selects that behaviour.
//!
//! # Limits
//!
//! Events must be in real-time order; timestamps are ignored. Unrecognized fields and text-log lines are skipped
//! silently, as are events whose process is nil or starts with `nemesis`. A missing value is nil. A file in another
//! layout can therefore pass wrongly: inspect [`Recording::events`] when you use a new source.

mod calls;
mod cursor;
mod edn;
mod error;
mod event;
mod json;
mod log;
mod name;
mod number;
mod pairing;
mod texts;

pub use error::{ReadError, ReadErrorKind};
pub use event::{Event, EventKind, FailedCas, NilRead};
pub use name::{Format, ModelName};
pub use pairing::{Recorded, Recording, Transactions};

use super::value::Value;
use cursor::Cursor;

/// Parses a history file in linear time and memory. If `format` is `None`, it is detected from the start of the file.
///
/// # Errors
///
/// Fails on invalid UTF-8, a malformed event, nesting deeper than 64 levels, or input of 4 GiB or more.
#[doc(alias = "Jepsen")]
pub fn parse(bytes: &[u8], format: Option<Format>) -> Result<Recording<'_>, ReadError> {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text,
        Err(error) => {
            let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
            return Err(Cursor::new(&valid).error_at(valid.len(), ReadErrorKind::NotUtf8));
        }
    };
    if u32::try_from(text.len()).is_err() {
        return Err(Cursor::new("").error_at(0, ReadErrorKind::TooLong));
    }
    let text_start = if text.starts_with('\u{feff}') { 3 } else { 0 };
    let format = format.unwrap_or_else(|| Format::of(&text[text_start..]));
    let mut cursor = Cursor::new(text);
    cursor.skip(text_start);
    let events = match format {
        Format::Edn | Format::PorcupineKv => edn::events(&mut cursor)?,
        Format::JsonLines => json::events(&mut cursor)?,
        Format::JepsenLog => log::events(text)?,
    };
    let failed_cas = if format == Format::JepsenLog { FailedCas::Mismatch } else { FailedCas::Nothing };
    Ok(Recording { text, format, events, failed_cas, nil_read: NilRead::Absent })
}

/// Parses one value in the syntax of `format`. Unquoted text is accepted as a string.
///
/// # Errors
///
/// Fails if a bracketed, quoted or tagged value is malformed.
pub fn value(text: &str, format: Format) -> Result<Value, ReadError> {
    let mut cursor = Cursor::new(text);
    let value = match format {
        _ if text == "nil" => return Ok(Value::Nil),
        Format::JsonLines => json::value(&mut cursor),
        Format::Edn | Format::JepsenLog | Format::PorcupineKv => edn::value(&mut cursor, 1),
    };
    let is_whole = text[cursor.at..].trim().is_empty();
    match value {
        Ok(Value::Word(word)) if !word.starts_with([':', '\\']) => Ok(text.into()),
        Ok(value) if is_whole => Ok(value),
        Err(error) if text.trim_start().starts_with(['[', '(', '{', '"', '#']) => Err(error),
        _ => Ok(text.into()),
    }
}
