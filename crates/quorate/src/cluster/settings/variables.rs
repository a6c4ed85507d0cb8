//! The environment variables that start with `QUORATE_`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use quorate_core::InvalidConfig;

use super::fields::{RETIRED, VARIABLES, variable_name};
use super::text::trim;
use crate::cluster::{Error, secrets};

pub(in crate::cluster) struct Variables(BTreeMap<String, OsString>);

impl Variables {
    /// Reads this process's environment, and warns about each variable that nothing reads.
    pub(in crate::cluster) fn from_env() -> Self {
        let variables = Self::new(std::env::vars_os());
        for warning in variables.warnings() {
            tracing::warn!("{warning}");
        }
        variables
    }

    fn new(all: impl Iterator<Item = (OsString, OsString)>) -> Self {
        let mut own = BTreeMap::new();
        for (name, value) in all {
            let name = name.to_string_lossy();
            // Windows ignores the case of names.
            let name = if cfg!(windows) { name.to_ascii_uppercase() } else { name.into_owned() };
            if name.starts_with(PREFIX) {
                own.insert(name, value);
            }
        }
        Self(own)
    }

    /// The value of a field, which is empty if its variable is not set. A secret may come from a file.
    pub(in crate::cluster) fn value(&self, field: &'static str) -> Result<String, Error> {
        let name = variable_name(field);
        let value = self.text(name, field)?;
        if !value.is_empty() || !is_secret(field) {
            return Ok(value.to_owned());
        }
        match self.text(&format!("{name}{FILE_SUFFIX}"), field)? {
            "" => Ok(String::new()),
            path => secrets::read(field, Path::new(""), path),
        }
    }

    fn text(&self, name: &str, field: &'static str) -> Result<&str, InvalidConfig> {
        let Some(value) = self.0.get(name) else { return Ok("") };
        value.to_str().map(trim).ok_or_else(|| InvalidConfig::new(field, format_args!("not UTF-8"), "text"))
    }

    /// The warnings show no values, because a misspelled variable may hold a secret.
    fn warnings(&self) -> Vec<String> {
        let known = known_names();
        let is_set =
            |name: &str| self.0.get(name).is_some_and(|value| !trim(&value.to_string_lossy()).is_empty());
        let mut warnings = Vec::new();
        for (name, value) in &self.0 {
            if known.contains(name) {
                if let Some(direct) = name.strip_suffix(FILE_SUFFIX).filter(|it| is_set(it) && is_set(name)) {
                    warnings.push(format!("{name} is ignored, because {direct} is set"));
                }
            } else if RETIRED.iter().any(|(_, retired)| retired == name) {
                warnings.push(format!("{name} is no longer a setting; remove it"));
            } else if !is_service_link(name, &value.to_string_lossy()) {
                let nearest = nearest(name, &known);
                warnings.push(format!("{name} is not a setting, and is ignored; the nearest is {nearest}"));
            }
        }
        warnings
    }
}

pub(super) fn is_secret(field: &str) -> bool {
    matches!(field, "secret" | "client_secret")
}

fn known_names() -> Vec<String> {
    let mut names = Vec::from(ADMIN_VARIABLES.map(str::to_owned));
    for (field, name) in VARIABLES {
        names.push(name.to_owned());
        if is_secret(field) {
            names.push(format!("{name}{FILE_SUFFIX}"));
        }
    }
    names
}

/// Whether Kubernetes has set the variable, for a `Service` whose name starts with `quorate`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_numbered_port =
        name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()));
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || is_numbered_port
        || (name.ends_with("_PORT") && value.contains("://"))
}

/// A name that was cut short, such as `QUORATE_SEED`, is nearest to the name that it is a part of.
fn nearest<'a>(name: &str, known: &'a [String]) -> &'a str {
    let part = name.trim_start_matches(PREFIX);
    let rank = |candidate: &&String| (!candidate.contains(part), strsim::levenshtein(name, candidate));
    known.iter().min_by_key(rank).expect("there are settings")
}

const PREFIX: &str = "QUORATE_";
const FILE_SUFFIX: &str = "_FILE";
/// `quorate-admin` reads these, and often shares a node's environment.
const ADMIN_VARIABLES: [&str; 2] = ["QUORATE_SERVICE", "QUORATE_CLUSTER"];

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Variables {
        Variables::new(pairs.iter().map(|(name, value)| (name.into(), value.into())))
    }

    #[test]
    fn an_unknown_variable_gets_the_nearest_name_and_its_value_is_not_shown() {
        for (name, nearest) in [
            ("QUORATE_SEED", "QUORATE_SEED_ADDRESS"),
            ("QUORATE_NAME", "QUORATE_CLUSTER_NAME"),
            ("QUORATE_DIR", "QUORATE_DIRECTORY"),
            ("QUORATE_SECERT", "QUORATE_SECRET"),
            ("QUORATE_ADVERTIZE", "QUORATE_ADVERTISE"),
            ("QUORATE_SECRETFILE", "QUORATE_SECRET_FILE"),
        ] {
            let expected = format!("{name} is not a setting, and is ignored; the nearest is {nearest}");
            assert_eq!(variables(&[(name, "hidden")]).warnings(), [expected]);
        }
        assert_eq!(variables(&[("QUORATE_PORT", "7000")]).warnings().len(), 1);
    }

    #[test]
    fn service_links_and_the_admin_programs_variables_are_expected() {
        let expected = variables(&[
            ("QUORATE_SERVICE", "kv"),
            ("QUORATE_SERVICE_HOST", "10.0.0.1"),
            ("QUORATE_KV_SERVICE_PORT_HTTP", "8080"),
            ("QUORATE_PORT", "tcp://10.0.0.1:7000"),
            ("QUORATE_PORT_7000_TCP_ADDR", "10.0.0.1"),
            ("OTHER", "x"),
        ]);
        assert_eq!(expected.warnings(), [""; 0]);
    }

    #[test]
    fn a_secret_comes_from_its_file_unless_its_own_variable_is_set() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("secret");
        let name = file.to_str().unwrap();
        let from_file = variables(&[("QUORATE_CLIENT_SECRET_FILE", name)]);
        assert!(matches!(from_file.value("client_secret"), Err(Error::File { .. })));
        std::fs::write(&file, "\n").unwrap();
        assert!(from_file.value("client_secret").unwrap_err().to_string().contains("empty"));
        std::fs::write(&file, "mounted").unwrap();
        assert_eq!(from_file.value("client_secret").unwrap(), "mounted");
        assert_eq!(from_file.value("secret").unwrap(), "");

        let both = variables(&[("QUORATE_SECRET_FILE", name), ("QUORATE_SECRET", "direct")]);
        assert_eq!(both.value("secret").unwrap(), "direct");
        assert_eq!(both.warnings(), ["QUORATE_SECRET_FILE is ignored, because QUORATE_SECRET is set"]);
    }
}
