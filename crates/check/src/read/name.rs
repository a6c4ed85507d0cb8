use super::cursor::starts_comment;
use super::log;

/// The format of a history file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Jepsen's and Knossos' histories in EDN.
    Edn,
    /// Jepsen's text log.
    JepsenLog,
    /// The key-value logs of porcupine's tests.
    PorcupineKv,
    /// One JSON object per event.
    JsonLines,
}

/// Identifies a built-in model.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ModelName {
    /// [`Register`](crate::Register).
    Register,
    /// [`CasRegister`](crate::models::CasRegister).
    CasRegister,
    /// [`Kv`](crate::models::Kv).
    Kv,
    /// [`Counter`](crate::models::Counter).
    Counter,
    /// [`Queue`](crate::models::Queue).
    Queue,
    /// [`Set`](crate::models::Set).
    Set,
    /// [`Lock`](crate::models::Lock).
    Lock,
    /// [`AppendList`](crate::models::AppendList).
    AppendList,
}

impl Format {
    /// All formats.
    pub const ALL: [Self; 4] = [Self::Edn, Self::JepsenLog, Self::PorcupineKv, Self::JsonLines];

    /// Returns the name used by `quorate-check --format`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Edn => "edn",
            Self::JepsenLog => "jepsen-log",
            Self::PorcupineKv => "porcupine-kv",
            Self::JsonLines => "json-lines",
        }
    }

    /// Looks up a format by its [`name`](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }

    /// Detects the format from the first events of a file.
    pub(super) fn of(text: &str) -> Self {
        let mut start = skip_comments(text);
        if !starts_events(start) && log::has_event(start) {
            return Self::JepsenLog;
        }
        while !start.is_empty() && !starts_events(start) {
            start = skip_comments(start.split_once('\n').map_or("", |(_, rest)| rest));
        }
        let inner = start.strip_prefix('[').map_or(start, skip_comments);
        match inner.strip_prefix('{').map(str::trim_start) {
            Some(field) if field.starts_with('"') || (field.starts_with('}') && inner == start) => {
                Self::JsonLines
            }
            Some(_) if inner.lines().next().is_some_and(|line| line.contains(":key ")) => Self::PorcupineKv,
            None if start.is_empty() => Self::JepsenLog,
            _ => Self::Edn,
        }
    }
}

/// Whether `text` starts with an EDN or JSON event, or a list of them, unlike a line such as
/// `[main] started`.
pub(super) fn starts_events(text: &str) -> bool {
    let inner = text.strip_prefix(['[', '(']).map_or(text, skip_comments);
    match inner.as_bytes() {
        [b'{' | b'^', ..] | [b'#', b'_', ..] => true,
        [b'#', ..] => {
            inner[1..].trim_start_matches(is_tag).trim_start_matches(' ').starts_with(['{', '[', '(', '#'])
        }
        [] | [b']' | b')', ..] => inner.len() < text.len(),
        _ => false,
    }
}

/// Whether `text` is only an EDN tag or the start of one, as in a file that was cut off before a tagged
/// event's map.
pub(super) fn is_cut_tag(text: &str) -> bool {
    text.strip_prefix('#').is_some_and(|tag| {
        !tag.starts_with(' ') && tag.trim_start_matches(is_tag).trim_start_matches(' ').is_empty()
    })
}

fn is_tag(c: char) -> bool {
    c.is_ascii_alphanumeric() || "./-:_".contains(c)
}

/// The text from its first character that is neither blank nor in a comment line.
fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
        if !(text.starts_with(';') || starts_comment(text)) {
            return text;
        }
        text = text.split_once('\n').map_or("", |(_, rest)| rest);
    }
}

impl ModelName {
    /// All models.
    pub const ALL: [Self; 8] = [
        Self::Register,
        Self::CasRegister,
        Self::Kv,
        Self::Counter,
        Self::Queue,
        Self::Set,
        Self::Lock,
        Self::AppendList,
    ];

    /// Returns the name used by `quorate-check --model`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::CasRegister => "cas-register",
            Self::Kv => "kv",
            Self::Counter => "counter",
            Self::Queue => "queue",
            Self::Set => "set",
            Self::Lock => "lock",
            Self::AppendList => "append-list",
        }
    }

    /// Looks up a model by its [`name`](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|model| model.name() == name)
    }
}
