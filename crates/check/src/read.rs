//! Parsers for history files: Jepsen EDN and text logs, Porcupine key-value logs, and JSON lines.
//!
//! Call [`parse_strict`] or [`parse`], then [`Recording::history`] or [`Recording::transactions`].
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
//! let recorded = read::parse_strict(file, None)?.history(ModelName::Register)?;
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
//! | Jepsen's log | `INFO  jepsen.util - 0 :invoke :cas [1 2]` |
//! | JSON lines | `{"process":0,"type":"ok","f":"read","value":3}`, in sequence or in one array |
//!
//! A process is a number or a name. The type is `invoke`, `ok`, `fail` (no effect) or `info` (unknown
//! outcome). A key is given in `:key`, or by making every value a `[key value]` pair. As in Elle, a
//! transaction needs no `:f`, and a file of transactions may hold completions only.
//!
//! Files may be UTF-8, UTF-16 or UTF-32, with any line ending. Bytes that are not UTF-8 are read as Latin-1.
//!
//! # What is skipped
//!
//! Nemesis events and other records are skipped, and [`Recording::counts`] counts them. Whatever looks like a
//! client's event but cannot be understood is an error. So is a malformed number such as `1x`, a write
//! without a value, an event with two values, and a response that has an unrecognized field in place of its
//! value.
//!
//! [`parse_strict`] also rejects whatever is not valid in the format. [`parse`] is for histories that are
//! mixed with other output: it skips and counts lines of other text, lets other fields hold anything with
//! matching brackets, and accepts `007`, `1.` and a trailing comma.
//!
//! # Order
//!
//! Events are in real-time order, unless their times contradict the file, as in joined files. They are then
//! sorted. A time is a number or an RFC 3339 date in `:time`, `:timestamp` or `:ts`, or a date at the start
//! of a log line. [`Recording::ignore_times`] turns sorting off.
//!
//! # Interpretation
//!
//! An operation is unknown if it has no completion, or if its process invokes another first. So is a `fail`
//! whose value is `:timed-out` or `:timeout`, or whose `:error` starts with one of them; the error of a
//! transaction is ignored. In a text log, the error follows the value.
//!
//! The completion's value counts: it replaces the argument of a write, compare-and-set or transaction, and
//! supplies any argument that was nil. An acknowledgement such as `"ok"`, `true` or nil does not.
//!
//! A queue `drain` is a sequence of dequeues. A counter increment without a value adds 1. If any increment's
//! response differs from its argument, all such responses are read as new totals.
//!
//! In a text log, a failed `:cas` without an error means that the comparison failed. In other formats it
//! carries no information. [`Recording::failed_cas`] overrides this.
//!
//! A read of nil means that no value was present. Knossos instead accepts it in any state, which hides lost
//! values. [`Recording::nil_read`] selects that behaviour.

mod calls;
mod cursor;
mod edn;
mod encoding;
mod error;
mod event;
mod fields;
mod json;
mod log;
mod name;
mod number;
mod pairing;
mod recording;
mod syntax;
mod texts;
mod time;
mod transactions;

pub use error::{ReadError, ReadErrorKind};
pub use event::{Event, EventKind, FailedCas, NilRead};
pub use name::{Format, ModelName};
pub use pairing::Recorded;
pub use recording::Recording;
pub use transactions::Transactions;

use std::borrow::Cow;

use super::value::Value;
use cursor::{Cursor, OffsetError};
use event::Events;

/// Like [`parse`], but the whole file must be valid in its format.
///
/// JSON is as in RFC 8259. EDN may also have the forms that Clojure prints: ratios, `0x1F`, `##Inf` and
/// namespaced maps. It may nest 64 levels. A text log may have any other lines. Each of its invocations and
/// successes needs a value in EDN, and its last line a line ending.
///
/// # Errors
///
/// Fails as [`parse`] does, or at the first invalid text.
pub fn parse_strict(bytes: &[u8], format: Option<Format>) -> Result<Recording<'_>, ReadError> {
    let recording = parse(bytes, format)?;
    let text = encoding::decode_strictly(bytes)?;
    syntax::check(&text, recording.format()).map_err(|error| error.locate(&text))?;
    Ok(recording)
}

/// Parses a history file in linear time and memory. If `format` is `None`, it is detected from the first
/// events.
///
/// To reject a file that is not valid in its format, use [`parse_strict`].
///
/// # Errors
///
/// Fails on a malformed event, a value nested deeper than 64 levels, or input of 4 GiB or more.
#[doc(alias = "Jepsen")]
pub fn parse(bytes: &[u8], format: Option<Format>) -> Result<Recording<'_>, ReadError> {
    let text = encoding::decode(bytes);
    let format = format.unwrap_or_else(|| Format::of(&text));
    let events = match &text {
        Cow::Borrowed(text) => events(text, format),
        Cow::Owned(text) => events(text, format).map(|Events { list, skipped }| Events {
            list: list.into_iter().map(Event::into_owned).collect(),
            skipped,
        }),
    };
    let error = match events {
        Ok(events) => return Ok(Recording::new(text, format, events)),
        Err(error) => error.locate(&text),
    };
    // A stray byte explains a syntax error on its line. UTF-16 and UTF-32 have zero bytes.
    Err(match encoding::invalid_column(bytes, error.line).filter(|_| !bytes.contains(&0)) {
        Some(column) => ReadError { column, kind: ReadErrorKind::NotUtf8, ..error },
        None => error,
    })
}

fn events(text: &str, format: Format) -> Result<Events<'_>, OffsetError> {
    if u32::try_from(text.len()).is_err() {
        return Err(OffsetError { at: 0, kind: ReadErrorKind::TooLong });
    }
    let mut events = match format {
        Format::Edn | Format::PorcupineKv => edn::events(&mut Cursor::new(text))?,
        Format::JsonLines => json::events(&mut Cursor::new(text))?,
        Format::JepsenLog => log::events(text)?,
    };
    fields::name_functions(&mut events.list)?;
    Ok(events)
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
        Err(error) if text.trim_start().starts_with(['[', '(', '{', '"', '#']) => Err(error.locate(text)),
        _ => Ok(text.into()),
    }
}
