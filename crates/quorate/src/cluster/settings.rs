//! Loads a [`Config`]. Each source gives its values as text, so that all are read by the same rules.

mod variables;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use quorate_core::InvalidConfig;
use serde::{Deserialize, Deserializer};
use toml::Value;

pub(super) use self::variables::Variables;
use self::variables::is_secret;
use super::error::BoxError;
use super::{Config, Error, secrets};

/// Each field with its environment variable. The first three variables are also those of `quorate-admin`.
const VARIABLES: [(&str, &str); 19] = [
    ("name", "QUORATE_CLUSTER_NAME"),
    ("seed", "QUORATE_SEED_ADDRESS"),
    ("secret", "QUORATE_SECRET"),
    ("directory", "QUORATE_DIRECTORY"),
    ("client_secret", "QUORATE_CLIENT_SECRET"),
    ("listen", "QUORATE_LISTEN"),
    ("advertise", "QUORATE_ADVERTISE"),
    ("size", "QUORATE_SIZE"),
    ("zone", "QUORATE_ZONE"),
    ("may_bootstrap", "QUORATE_MAY_BOOTSTRAP"),
    ("removing", "QUORATE_REMOVING"),
    ("node", "QUORATE_NODE"),
    ("http", "QUORATE_HTTP"),
    ("stop_timeout", "QUORATE_STOP_TIMEOUT"),
    ("stop_delay", "QUORATE_STOP_DELAY"),
    ("round_trip", "QUORATE_ROUND_TRIP"),
    ("cache_bytes", "QUORATE_CACHE_BYTES"),
    ("history_bytes", "QUORATE_HISTORY_BYTES"),
    ("history_age", "QUORATE_HISTORY_AGE"),
];

/// The fields that `init` has replaced. A config that has them still loads.
const RETIRED: [(&str, &str); 2] = [("await_restore", "QUORATE_AWAIT_RESTORE"), ("adding", "QUORATE_ADDING")];

impl Config {
    /// Reads the [environment variables](super#settings). Loading does not check the ranges; a start does.
    ///
    /// `QUORATE_SECRET_FILE` and `QUORATE_CLIENT_SECRET_FILE` name files with the secrets. A variable that
    /// starts with `QUORATE_` and is not a setting is logged as a warning.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] names a field whose value has the wrong form. [`Error::File`] if a secret's file
    /// cannot be read.
    pub fn from_env() -> Result<Self, Error> {
        Self::empty().with_env()
    }

    /// Replaces the fields whose environment variable is set and not empty, for example to keep the secret
    /// out of a file.
    ///
    /// # Errors
    ///
    /// As for [`from_env`](Self::from_env).
    pub fn with_env(mut self) -> Result<Self, Error> {
        let variables = Variables::from_env();
        for (field, _) in VARIABLES {
            self.set(field, &variables.value(field)?)?;
        }
        self.set_awaits_restore(&variables.value("await_restore")?)?;
        Ok(self)
    }

    /// Reads a TOML file in UTF-8 or UTF-16. The fields `secret_file` and `client_secret_file` name files
    /// with the secrets. A relative path starts at the TOML file's folder.
    ///
    /// # Errors
    ///
    /// [`Error::File`], or [`Error::Config`] for an unknown field or a value of the wrong form.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        let table = read(path).map_err(|source| Error::File { path: path.to_owned(), source })?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let mut config = Self::from_table(with_secret_files(table, folder)?)?;
        if !config.directory.as_os_str().is_empty() {
            config.directory = folder.join(&config.directory);
        }
        Ok(config)
    }

    fn empty() -> Self {
        Self::new("", "", "", "")
    }

    fn from_table(table: Table) -> Result<Self, InvalidConfig> {
        let mut config = Self::empty();
        let mut awaits_restore = String::new();
        for (field, value) in table {
            let invalid =
                |allowed| InvalidConfig::new(field.clone(), format_args!("a {}", value.type_str()), allowed);
            let Some((known, _)) = VARIABLES.iter().chain(&RETIRED).find(|(known, _)| *known == field) else {
                let fields = VARIABLES.map(|(field, _)| field).join(", ");
                // Its value may be a secret, and so may a long name.
                let field = if field.len() < 32 { field } else { "a long name".to_owned() };
                return Err(InvalidConfig::new(field, format_args!("an unknown field"), fields));
            };
            let is_list = matches!(*known, "seed" | "adding" | "removing" | "secret" | "client_secret");
            let text = match &value {
                Value::Array(items) if is_list => {
                    items.iter().map(Value::as_str).collect::<Option<Vec<_>>>().map(|it| it.join(","))
                }
                Value::String(text) => Some(text.clone()),
                Value::Integer(number) => Some(number.to_string()),
                Value::Boolean(flag) => Some(flag.to_string()),
                _ => None,
            };
            let text = text.ok_or_else(|| invalid("text, a whole number, true or false"))?;
            match *known {
                "await_restore" => awaits_restore = text,
                "adding" => {}
                known => config.set(known, &text)?,
            }
        }
        config.set_awaits_restore(&awaits_restore)?;
        Ok(config)
    }

    /// The retired `await_restore` overrides `may_bootstrap`, so that no service starts empty beside a restore.
    fn set_awaits_restore(&mut self, text: &str) -> Result<(), InvalidConfig> {
        let text = trim(text);
        if !text.is_empty() {
            self.may_bootstrap &=
                !flag(text).ok_or_else(|| InvalidConfig::new("await_restore", text, "true or false"))?;
        }
        Ok(())
    }

    fn set(&mut self, field: &'static str, text: &str) -> Result<(), InvalidConfig> {
        let text = trim(text);
        let invalid = |allowed| InvalidConfig::new(field, text, allowed);
        let time = || {
            humantime::parse_duration(text).map_err(|_| invalid("a time with a unit, such as 20s or 80ms"))
        };
        match field {
            _ if text.is_empty() => {}
            "name" => self.name = text.to_owned(),
            "seed" => self.seed = text.to_owned(),
            "secret" => self.secret = text.to_owned(),
            "directory" => self.directory = text.into(),
            "client_secret" => self.client_secret = Some(text.to_owned()),
            "listen" => self.listen = text.to_owned(),
            "advertise" => self.advertise = Some(text.to_owned()),
            "size" => self.size = text.parse().map_err(|_| invalid("1 to 15"))?,
            "zone" => self.zone = Some(text.to_owned()),
            "may_bootstrap" => self.may_bootstrap = flag(text).ok_or_else(|| invalid("true or false"))?,
            "removing" => self.removing = names(text),
            "node" => {
                self.node = Some(
                    text.parse().map_err(|_| invalid("a node ID, as `quorate-admin members` prints it"))?,
                )
            }
            "http" => self.http = Some(text.to_owned()),
            "stop_timeout" => self.stop_timeout = time()?,
            "stop_delay" => self.stop_delay = time()?,
            "round_trip" => self.round_trip = time()?,
            "cache_bytes" => {
                self.cache_bytes = text.parse().map_err(|_| invalid("a number of bytes, without a unit"))?
            }
            "history_bytes" => {
                self.history_bytes =
                    Some(text.parse().map_err(|_| invalid("a number of bytes, without a unit"))?)
            }
            "history_age" => self.history_age = Some(time()?),
            _ => unreachable!("`{field}` is in `VARIABLES`"),
        }
        Ok(())
    }
}

/// Has the fields of [`Config::from_file`], and needs a self-describing format.
impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = BTreeMap::<String, Option<Value>>::deserialize(deserializer)?;
        let table = fields.into_iter().map(|(field, value)| (field, value.unwrap_or_else(|| "".into())));
        let table = with_secret_files(table.collect(), Path::new("")).map_err(serde::de::Error::custom)?;
        Self::from_table(table).map_err(serde::de::Error::custom)
    }
}

type Table = BTreeMap<String, Value>;

/// Replaces each field that names a secret's file with that secret.
fn with_secret_files(mut table: Table, folder: &Path) -> Result<Table, Error> {
    for (field, _) in VARIABLES.into_iter().filter(|(field, _)| is_secret(field)) {
        let file_field = format!("{field}_file");
        let Some(value) = table.remove(&file_field) else { continue };
        let invalid = |allowed| InvalidConfig::new(file_field.clone(), format_args!("set"), allowed);
        let path = trim(value.as_str().ok_or_else(|| invalid("a path in quotes".to_owned()))?);
        if path.is_empty() {
            continue;
        }
        if table.get(field).is_some_and(|direct| direct.as_str() != Some("")) {
            return Err(invalid(format!("none beside `{field}`")).into());
        }
        table.insert(field.to_owned(), secrets::read(field, folder, path)?.into());
    }
    Ok(table)
}

/// Reads a small text file in UTF-8 or UTF-16.
pub(super) fn read_text(path: &Path) -> Result<String, BoxError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err("it is larger than 16 MiB".into());
    }
    let utf_16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&Vec::from_iter(rest.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])))).ok()
    };
    let text = match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    Ok(text.ok_or("it is neither UTF-8 nor UTF-16 text")?.replace("\r\n", "\n").replace('\r', "\n"))
}

fn read(path: &Path) -> Result<Table, BoxError> {
    let text = read_text(path)?;
    // The error's own text quotes the line, which may have a secret.
    toml::from_str(&text).map_err(|error| parse_error(&text, &error).into())
}

/// Describes a syntax error by its line and field.
fn parse_error(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    let line_start = before.rsplit('\n').next().unwrap_or_default().trim_start();
    match VARIABLES.iter().find(|(field, _)| line_start.starts_with(field)) {
        Some((field, _)) if is_secret(field) => {
            format!("line {line}: `{field}` must be given once, as text in quotes")
        }
        Some((field, _)) => format!("line {line}, in `{field}`: {}", error.message()),
        None => format!("line {line}: {}", error.message()),
    }
}

pub(super) fn required(field: &'static str, value: &str) -> Result<(), InvalidConfig> {
    let allowed = format!("a value in the config or in {}", variable_name(field));
    InvalidConfig::require(!trim(value).is_empty(), field, format_args!("not set"), allowed)
}

fn variable_name(field: &str) -> &'static str {
    VARIABLES.iter().chain(&RETIRED).find(|(known, _)| *known == field).expect("each field has a variable").1
}

/// Environment files and manifests leave quotes, line ends and byte order marks in their values.
fn trim(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || "\"'\u{feff}".contains(letter))
}

fn names(text: &str) -> Vec<String> {
    text.split([',', ' ']).map(trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

const FILE_BYTES_MAX: usize = 16 << 20;
