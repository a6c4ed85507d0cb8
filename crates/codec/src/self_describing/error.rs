//! The error and the nesting count that the encoder, the decoder and the digest share.

use std::fmt::{self, Display};

use crate::codec::CodecError;

/// An error names at most this many of the innermost fields and variants.
const PATH_MAX: usize = 8;

pub(super) type Result<T> = std::result::Result<T, Error>;

/// Boxed, because each level of nesting holds several results on the stack.
#[derive(Debug)]
pub(super) struct Error(Box<Kind>);

#[derive(Debug)]
enum Kind {
    TooDeep(usize),
    Other { message: String, path: Vec<String> },
}

impl Error {
    #[cold]
    pub(super) fn new(message: impl Display) -> Self {
        Self(Box::new(Kind::Other { message: message.to_string(), path: Vec::new() }))
    }

    /// Records the enclosing field or variant.
    #[cold]
    pub(super) fn within(mut self, name: &str) -> Self {
        match &mut *self.0 {
            Kind::Other { path, .. } if path.len() < PATH_MAX && !name.is_empty() => {
                path.insert(0, name.into())
            }
            _ => {}
        }
        self
    }

    pub(super) fn into_codec(self, other: fn(String) -> CodecError) -> CodecError {
        match *self.0 {
            Kind::TooDeep(max) => CodecError::TooDeep { max },
            Kind::Other { .. } => other(self.to_string()),
        }
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Kind::TooDeep(max) => CodecError::TooDeep { max: *max }.fmt(f),
            Kind::Other { message, path } if path.is_empty() => f.write_str(message),
            Kind::Other { message, path } => write!(f, "in `{}`: {message}", path.join(".")),
        }
    }
}

impl std::error::Error for Error {}

impl serde::ser::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message)
    }
}

impl serde::de::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message)
    }
}

/// The number of open levels.
pub(super) struct Depth {
    open: usize,
    max: usize,
}

impl Depth {
    pub(super) fn new(max: usize) -> Self {
        Self { open: 0, max }
    }

    #[inline]
    pub(super) fn enter(&mut self) -> Result<()> {
        self.open += 1;
        if self.open > self.max { Err(Error(Box::new(Kind::TooDeep(self.max)))) } else { Ok(()) }
    }

    #[inline]
    pub(super) fn leave(&mut self, levels: usize) {
        self.open -= levels;
    }

    /// Fails if a level was left open: a user's serde code ignored an error, so the position in the data is
    /// wrong.
    pub(super) fn finish(&self) -> Result<()> {
        if self.open == 0 { Ok(()) } else { Err(Error::new("the type ignored an error in a nested value")) }
    }
}
