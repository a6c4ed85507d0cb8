use std::hash::Hasher;
use std::sync::Arc;

use super::super::linear::intern::Quick;
use super::cursor::Cursor;

/// Texts that were read lately, to be shared: a history says most of them twice, when an operation begins and when it ends, and
/// its keys all the time.
pub(super) struct Texts<'a>(Vec<Option<(&'a str, Arc<str>)>>);

impl<'a> Texts<'a> {
    pub(super) fn new() -> Self {
        Self(vec![None; SLOTS])
    }

    /// The text in quotes that comes next. `None`, and nothing is passed, if something else does, or if it has escapes.
    #[inline]
    pub(super) fn next(&mut self, cursor: &mut Cursor<'a>) -> Option<Arc<str>> {
        let before = *cursor;
        if cursor.pass(b'"') {
            let plain = cursor.take_plain();
            if cursor.pass(b'"') {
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
        let mut hasher = Quick::default();
        hasher.write(plain.as_bytes());
        let slot = &mut self.0[hasher.finish() as usize % SLOTS];
        match slot {
            Some((known, text)) if *known == plain => Arc::clone(text),
            _ => Arc::clone(&slot.insert((plain, plain.into())).1),
        }
    }
}

const SLOTS: usize = 128;
/// Longer ones are seldom said again.
const LENGTH_MAX: usize = 32;
