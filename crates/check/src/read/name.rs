use super::cursor::starts_remark;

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
    /// [`CasRegister`](crate::CasRegister).
    CasRegister,
    /// [`Kv`](crate::Kv).
    Kv,
    /// [`Counter`](crate::Counter).
    Counter,
    /// [`Queue`](crate::Queue).
    Queue,
    /// [`Set`](crate::Set).
    Set,
    /// [`Lock`](crate::Lock).
    Lock,
    /// [`AppendList`](crate::AppendList).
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

    /// Detects the format from the start of a file.
    pub(super) fn of(text: &str) -> Self {
        let blank = |c: char| c.is_whitespace() || c == ',';
        let mut start = text.trim_start_matches(blank);
        while start.starts_with(';') || starts_remark(start) {
            start = start.split_once('\n').map_or("", |(_, rest)| rest).trim_start_matches(blank);
        }
        let inner = match start.strip_prefix('[') {
            Some(inner) => inner.trim_start_matches(blank),
            None => start,
        };
        let is_vector = inner.len() != start.len();
        match inner.as_bytes().first() {
            Some(b'{') => {
                let field = inner[1..].trim_start_matches(blank);
                if field.starts_with('"') || (field.starts_with('}') && !is_vector) {
                    Self::JsonLines
                } else if inner.lines().next().is_some_and(|line| line.contains(":key ")) {
                    Self::PorcupineKv
                } else {
                    Self::Edn
                }
            }
            Some(b'(' | b'#') => Self::Edn,
            Some(b']' | b'[') if is_vector => Self::Edn,
            None if !text.trim_start_matches(blank).is_empty() => Self::Edn,
            _ => Self::JepsenLog,
        }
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
