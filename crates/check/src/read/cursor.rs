use super::error::{ReadError, ReadErrorKind};

/// An error at a byte offset. Finding its line takes linear time, so that waits until it is reported.
#[derive(Clone, Debug)]
pub(super) struct Flaw {
    pub(super) at: usize,
    pub(super) kind: ReadErrorKind,
}

impl Flaw {
    pub(super) fn locate(self, text: &str) -> ReadError {
        let before = &text.as_bytes()[..self.at.min(text.len())];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        // Each character has one byte that does not continue another.
        let column =
            before.iter().rev().take_while(|byte| **byte != b'\n').filter(|byte| **byte & 0xc0 != 0x80);
        ReadError { line: line as u32, column: column.count() as u32 + 1, kind: self.kind }
    }
}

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

    pub(super) fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or("")
    }

    /// Passes the string that starts here, whatever escapes it has. False if it does not end.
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

    pub(super) fn error(&self, kind: ReadErrorKind) -> Flaw {
        Flaw { at: self.at, kind }
    }

    pub(super) fn expected<T>(&self, what: &'static str) -> Result<T, Flaw> {
        Err(self.error(ReadErrorKind::Expected(what)))
    }
}

pub(super) fn unfinished(at: usize, what: &'static str) -> Flaw {
    Flaw { at, kind: ReadErrorKind::Unfinished(what) }
}

/// Whether a text begins with a remark that no format here has of its own. A `#` right before something else is
/// a tag of EDN.
pub(super) fn starts_remark(text: &str) -> bool {
    match text.strip_prefix('#') {
        Some(rest) => rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n', '!']),
        None => text.starts_with("//"),
    }
}

/// How deep brackets may be nested.
pub(super) const DEPTH_MAX: u32 = 64;
