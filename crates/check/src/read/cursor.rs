use super::error::{ReadError, ReadErrorKind};

/// A place in a text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor<'a> {
    text: &'a str,
    pub(super) at: usize,
}

impl<'a> Cursor<'a> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    pub(super) fn length(&self) -> usize {
        self.text.len()
    }

    #[inline]
    pub(super) fn skip(&mut self, bytes: usize) {
        self.at += bytes;
    }

    #[inline]
    pub(super) fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline]
    pub(super) fn peek_second(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at + 1).copied()
    }

    /// Passes `byte` if it comes next.
    #[inline]
    pub(super) fn pass(&mut self, byte: u8) -> bool {
        let comes = self.peek() == Some(byte);
        self.at += usize::from(comes);
        comes
    }

    /// Passes `word` and a space if they come next.
    #[inline]
    pub(super) fn pass_word(&mut self, word: &str) -> bool {
        let comes = matches!(self.text.as_bytes()[self.at..].strip_prefix(word.as_bytes()), Some([b' ', ..]));
        if comes {
            self.at += word.len() + 1;
        }
        comes
    }

    /// Passes all before the next quote or backslash, eight bytes at a time.
    #[inline]
    pub(super) fn take_plain(&mut self) -> &'a str {
        const ONES: u64 = u64::from_le_bytes([1; 8]);
        let from = self.at;
        while let Some(bytes) = self.text.as_bytes()[self.at..].first_chunk() {
            // The lowest byte that is zero is the lowest whose top bit is set by taking one away.
            let marks = |byte: u8| {
                let word = u64::from_le_bytes(*bytes) ^ (ONES * u64::from(byte));
                word.wrapping_sub(ONES) & !word & (ONES << 7)
            };
            let found = marks(b'"') | marks(b'\\');
            if found != 0 {
                self.at += found.trailing_zeros() as usize / 8;
                return self.slice(from);
            }
            self.at += 8;
        }
        self.take_while(|byte| byte != b'"' && byte != b'\\');
        self.slice(from)
    }

    /// Passes all bytes that `belongs` holds of. Bytes of characters beyond ASCII always belong together, so
    /// `belongs` must answer the same for all of them.
    #[inline]
    pub(super) fn take_while(&mut self, belongs: impl Fn(u8) -> bool) -> &'a str {
        let rest = &self.text.as_bytes()[self.at..];
        let length = rest.iter().position(|byte| !belongs(*byte)).unwrap_or(rest.len());
        self.at += length;
        self.text.get(self.at - length..self.at).unwrap_or("")
    }

    /// Passes a line between events that other tools take for a remark: one that begins with `# ` or `//`.
    pub(super) fn skip_remark(&mut self) -> bool {
        let is_remark = starts_remark(&self.text[self.at..]);
        if is_remark {
            self.take_while(|byte| byte != b'\n');
        }
        is_remark
    }

    /// Passes one character.
    pub(super) fn next_char(&mut self) -> Option<char> {
        let next = self.text.get(self.at..)?.chars().next()?;
        self.at += next.len_utf8();
        Some(next)
    }

    #[inline]
    pub(super) fn slice(&self, from: usize) -> &'a str {
        self.text.get(from..self.at).unwrap_or("")
    }

    pub(super) fn error(&self, kind: ReadErrorKind) -> ReadError {
        self.error_at(self.at, kind)
    }

    pub(super) fn error_at(&self, at: usize, kind: ReadErrorKind) -> ReadError {
        let (line, column) = locate(self.text, at);
        ReadError { line, column, kind }
    }

    pub(super) fn expected<T>(&self, what: &'static str) -> Result<T, ReadError> {
        Err(self.error(ReadErrorKind::Expected(what)))
    }
}

/// Whether a text begins with a remark that no format here has of its own. A `#` right before something else is
/// a tag of EDN.
pub(super) fn starts_remark(text: &str) -> bool {
    match text.strip_prefix('#') {
        Some(rest) => rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n', '!']),
        None => text.starts_with("//"),
    }
}

/// The line and the column of a byte, both from 1.
pub(super) fn locate(text: &str, at: usize) -> (u32, u32) {
    let mut at = at.min(text.len());
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    let before = &text[..at];
    let line = before.bytes().filter(|byte| *byte == b'\n').count() + 1;
    let start = before.rfind('\n').map_or(0, |end| end + 1);
    let column = before[start..].chars().count() + 1;
    (line as u32, column as u32)
}

/// How deep brackets may be nested.
pub(super) const DEPTH_MAX: u32 = 64;
