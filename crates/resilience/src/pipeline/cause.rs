//! The causes of an operation's error, whose type is not known to implement `Error`.

use std::any::Any;
use std::error::Error;
use std::fmt;

use super::CallErrorKind;

/// How the last attempt failed. As an `Error`, it stands in for causes that are available only as text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LastFailure<E> {
    pub(super) kind: CallErrorKind<E>,
    /// The operation's last error, if it is not in `kind`.
    pub(super) earlier: Option<E>,
}

impl<E> LastFailure<E> {
    pub(super) fn error(&self) -> Option<&E> {
        match &self.kind {
            CallErrorKind::Failed(error) => Some(error),
            _ => self.earlier.as_ref(),
        }
    }
}

impl<E: 'static> LastFailure<E> {
    /// Whether [`causes`](Self::causes) begins with the operation's error itself.
    pub(super) fn is_own_cause(&self) -> bool {
        self.boxed().is_some_and(|boxed| boxed.source().is_none())
    }

    fn boxed(&self) -> Option<&(dyn Error + 'static)> {
        let error: &dyn Any = self.error()?;
        match error.downcast_ref::<Box<dyn Error + Send + Sync>>() {
            Some(boxed) => Some(&**boxed),
            None => Some(&**error.downcast_ref::<Box<dyn Error>>()?),
        }
    }
}

impl<E: fmt::Debug + fmt::Display + 'static> LastFailure<E> {
    pub(super) fn causes(&self) -> Option<&(dyn Error + 'static)> {
        let error: &dyn Any = self.error()?;
        // A boxed error is its own root cause if it has no other. Skipping it would leave nothing to
        // downcast.
        if let Some(boxed) = self.boxed() {
            boxed.source().or(Some(boxed))
        } else if let Some(error) = error.downcast_ref::<std::io::Error>() {
            error.source()
        } else {
            self.error().and_then(describe_causes).map(|_| self as &dyn Error)
        }
    }
}

impl<E: fmt::Debug + fmt::Display> fmt::Display for LastFailure<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error().and_then(describe_causes).unwrap_or_default())
    }
}

impl<E: fmt::Debug + fmt::Display> Error for LastFailure<E> {}

/// What the error's longer forms add to its message, if anything.
fn describe_causes(error: &(impl fmt::Debug + fmt::Display)) -> Option<String> {
    let message = error.to_string();
    let long = format!("{error:#}");
    if long != message {
        return Some(long.strip_prefix(&format!("{message}: ")).unwrap_or(&long).to_owned());
    }
    // Strings, numbers and unit variants contain no other error. Neither does a message followed by a
    // backtrace.
    let debug = format!("{error:?}");
    let is_message =
        debug == message || debug.starts_with('"') || debug.starts_with(&format!("{message}\n\nStack"));
    (!is_message && debug.contains(['(', '{'])).then_some(debug)
}
