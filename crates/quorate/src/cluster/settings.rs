//! Loads a [`Config`]. Each source gives its values as text, so that all are read by the same rules.

pub(super) mod fields;
pub(super) mod text;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;

use quorate_core::InvalidConfig;
use serde::{Deserialize, Deserializer};
use toml::Value;

use self::fields::{RETIRED, VARIABLES};
use self::text::{read_text, trim};
pub(super) use self::variables::Variables;
use self::variables::is_secret;
use super::error::BoxError;
use super::{Config, Error, secrets};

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
