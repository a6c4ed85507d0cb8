use std::hash::Hasher;
use std::sync::Arc;

use super::super::linear::intern::FastHasher;
use super::cursor::Cursor;

/// A cache that shares recently parsed strings. Most values appear twice, in an invocation and its
/// completion, and keys repeat throughout.
pub(super) struct Texts<'a>(Vec<Option<(&'a str, Arc<str>)>>);

impl<'a> Texts<'a> {
    pub(super) fn new() -> Self {
        Self(vec![None; SLOTS])
    }

    /// Parses the quoted string that comes next. Returns `None` and consumes nothing if there is none, or if
    /// it has escapes.
    #[inline]
    pub(super) fn next(&mut self, cursor: &mut Cursor<'a>) -> Option<Arc<str>> {
        let before = *cursor;
        if cursor.consume(b'"') {
            let plain = cursor.take_plain();
            if cursor.consume(b'"') {
                return Some(self.share(plain));
            }
        }
        *cursor = before;
        None
    }

    fn share(&mut self, plain: &'a str) -> Arc<str> {
        if plain.len() > LENGTH_MAX {
            return plain.into();
        }
        let mut hasher = FastHasher::default();
        hasher.write(plain.as_bytes());
        let slot = &mut self.0[hasher.finish() as usize % SLOTS];
        match slot {
            Some((known, text)) if *known == plain => Arc::clone(text),
            _ => Arc::clone(&slot.insert((plain, plain.into())).1),
        }
    }
}

const SLOTS: usize = 128;
/// Longer strings rarely repeat, so they are not cached.
const LENGTH_MAX: usize = 32;
