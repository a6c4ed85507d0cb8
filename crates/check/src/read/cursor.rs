use super::error::{ReadError, ReadErrorKind};

/// An error at a byte offset. Finding its line takes linear time, so that waits until it is reported.
#[derive(Clone, Debug)]
pub(super) struct OffsetError {
    pub(super) at: usize,
    pub(super) kind: ReadErrorKind,
}

impl OffsetError {
    pub(super) fn locate(self, text: &str) -> ReadError {
        let before = &text.as_bytes()[..self.at.min(text.len())];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        // Each character has one byte that does not continue another.
        let column =
            before.iter().rev().take_while(|byte| **byte != b'\n').filter(|byte| **byte & 0xc0 != 0x80);
        ReadError { line: line as u32, column: column.count() as u32 + 1, kind: self.kind }
    }
}

/// A position in a text.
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

    /// Consumes `byte` if it comes next.
    #[inline]
    pub(super) fn consume(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Consumes `word` and a space if they come next.
    #[inline]
    pub(super) fn consume_word(&mut self, word: &str) -> bool {
        let is_next =
            matches!(self.text.as_bytes()[self.at..].strip_prefix(word.as_bytes()), Some([b' ', ..]));
        if is_next {
            self.at += word.len() + 1;
        }
        is_next
    }

    /// Consumes the text up to the next quote or backslash, eight bytes at a time.
    #[inline]
    pub(super) fn take_plain(&mut self) -> &'a str {
        const ONES: u64 = u64::from_le_bytes([1; 8]);
        let from = self.at;
        while let Some(bytes) = self.text.as_bytes()[self.at..].first_chunk() {
            // XOR turns matching bytes into zero. The lowest zero byte is the lowest whose top bit the
            // subtraction newly sets.
            let matches_of = |byte: u8| {
                let word = u64::from_le_bytes(*bytes) ^ (ONES * u64::from(byte));
                word.wrapping_sub(ONES) & !word & (ONES << 7)
            };
            let found = matches_of(b'"') | matches_of(b'\\');
            if found != 0 {
                self.at += found.trailing_zeros() as usize / 8;
                return self.slice(from);
            }
            self.at += 8;
        }
        self.take_while(|byte| byte != b'"' && byte != b'\\');
        self.slice(from)
    }

    /// Consumes bytes while `predicate` holds. It must give the same result for all non-ASCII bytes, so that
    /// no character is split.
    #[inline]
    pub(super) fn take_while(&mut self, predicate: impl Fn(u8) -> bool) -> &'a str {
        let rest = &self.text.as_bytes()[self.at..];
        let length = rest.iter().position(|byte| !predicate(*byte)).unwrap_or(rest.len());
        self.at += length;
        self.text.get(self.at - length..self.at).unwrap_or("")
    }

    /// Skips a line between events that other tools treat as a comment: one that begins with `# ` or `//`.
    pub(super) fn skip_comment(&mut self) -> bool {
        let is_comment = starts_comment(&self.text[self.at..]);
        if is_comment {
            self.take_while(|byte| byte != b'\n');
        }
        is_comment
    }

    /// Consumes one character.
    pub(super) fn next_char(&mut self) -> Option<char> {
        let next = self.text.get(self.at..)?.chars().next()?;
        self.at += next.len_utf8();
        Some(next)
    }

    #[inline]
    pub(super) fn slice(&self, from: usize) -> &'a str {
        self.text.get(from..self.at).unwrap_or("")
    }

    pub(super) fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or("")
    }

    /// Skips the string that starts here, without validating its escapes. Returns false if it is
    /// unterminated.
    pub(super) fn skip_string(&mut self) -> bool {
        self.skip(1);
        loop {
            self.take_plain();
            match self.next_char() {
                Some('\\') => _ = self.next_char(),
                end => return end.is_some(),
            }
        }
    }

    pub(super) fn error(&self, kind: ReadErrorKind) -> OffsetError {
        OffsetError { at: self.at, kind }
    }

    pub(super) fn expected<T>(&self, what: &'static str) -> Result<T, OffsetError> {
        Err(self.error(ReadErrorKind::Expected(what)))
    }
}

pub(super) fn unfinished(at: usize, what: &'static str) -> OffsetError {
    OffsetError { at, kind: ReadErrorKind::Unfinished(what) }
}

/// Whether `text` starts with a `#` or `//` comment, which no supported format defines. A `#` that is
/// followed directly by other text is an EDN tag.
pub(super) fn starts_comment(text: &str) -> bool {
    match text.strip_prefix('#') {
        Some(rest) => rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n', '!']),
        None => text.starts_with("//"),
    }
}

/// The maximum nesting depth of brackets.
pub(super) const DEPTH_MAX: u32 = 64;
