use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A persistent string: an append shares the existing prefix. Equality does not depend on how the string is
/// split into pieces.
#[derive(Clone, Default)]
pub struct Rope {
    last: Option<Arc<Piece>>,
}

struct Piece {
    before: Option<Arc<Piece>>,
    text: Arc<str>,
    /// The string's length in bytes, up to the end of this piece.
    length: usize,
    hash: u64,
}

impl Rope {
    pub(super) fn new(text: &Arc<str>) -> Self {
        Self::default().with(text)
    }

    pub(super) fn len(&self) -> usize {
        self.last.as_ref().map_or(0, |last| last.length)
    }

    fn hash(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.hash)
    }

    /// Returns the string with `suffix` appended.
    pub(super) fn with(&self, suffix: &Arc<str>) -> Self {
        if suffix.is_empty() {
            return self.clone();
        }
        let add = |hash: u64, byte: u8| hash.wrapping_mul(BASE).wrapping_add(u64::from(byte) + 1);
        let hash = suffix.bytes().fold(self.hash(), add);
        let length = self.len() + suffix.len();
        let piece = Piece { before: self.last.clone(), text: suffix.clone(), length, hash };
        Self { last: Some(Arc::new(piece)) }
    }

    /// Whether this string is a prefix of `text`.
    pub(super) fn begins(&self, text: &str) -> bool {
        if self.len() > text.len() {
            return false;
        }
        let mut rest = &text.as_bytes()[..self.len()];
        self.pieces().all(|piece| match rest.strip_suffix(piece) {
            Some(left) => {
                rest = left;
                true
            }
            None => false,
        })
    }

    pub(super) fn is(&self, text: &str) -> bool {
        self.len() == text.len() && self.begins(text)
    }

    /// The pieces, the last one first.
    fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let mut next = self.last.as_ref();
        std::iter::from_fn(move || {
            let piece = next?;
            next = piece.before.as_ref();
            Some(piece.text.as_bytes())
        })
    }

    fn same_bytes(&self, other: &Self) -> bool {
        let mut own = self.pieces();
        let mut others = other.pieces();
        let (mut a, mut b): (&[u8], &[u8]) = (&[], &[]);
        loop {
            if a.is_empty() {
                a = own.next().unwrap_or_default();
            }
            if b.is_empty() {
                b = others.next().unwrap_or_default();
            }
            let length = a.len().min(b.len());
            if length == 0 {
                return a.len() == b.len();
            }
            let (left, end) = a.split_at(a.len() - length);
            let (other_left, other_end) = b.split_at(b.len() - length);
            if end != other_end {
                return false;
            }
            a = left;
            b = other_left;
        }
    }
}

impl Drop for Piece {
    // Drops iteratively, because a string of many pieces would overflow the stack.
    fn drop(&mut self) {
        let mut next = self.before.take();
        while let Some(mut piece) = next.and_then(Arc::into_inner) {
            next = piece.before.take();
        }
    }
}

impl PartialEq for Rope {
    fn eq(&self, other: &Self) -> bool {
        match (&self.last, &other.last) {
            (Some(a), Some(b)) if Arc::ptr_eq(a, b) => true,
            _ => self.len() == other.len() && self.hash() == other.hash() && self.same_bytes(other),
        }
    }
}

impl Eq for Rope {}

impl Hash for Rope {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(Self::hash(self));
    }
}

impl fmt::Display for Rope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pieces: Vec<&[u8]> = self.pieces().collect();
        pieces.reverse();
        // Each piece is valid UTF-8, so the conversion loses nothing.
        write!(f, "{:?}", String::from_utf8_lossy(&pieces.concat()))
    }
}

impl fmt::Debug for Rope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The memory of one more piece, excluding its text, which the history owns.
pub(super) const PIECE_BYTES: usize = size_of::<Piece>() + 2 * size_of::<usize>();
const BASE: u64 = 0x9e37_79b9_7f4a_7c15;
