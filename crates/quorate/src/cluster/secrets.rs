//! Reads secrets from files, and recognizes text that was only meant to lead to a secret.

use std::path::Path;

use quorate_core::InvalidConfig;

use super::settings::text::read_text;
use super::{Config, Error};

/// Reads the secret of `field` from the file `name`, which starts at `folder`. Several secrets may be on
/// separate lines.
pub(super) fn read(field: &str, folder: &Path, name: &str) -> Result<String, Error> {
    let path = folder.join(name);
    // `Error::File` shows the name, which may be the secret itself in the wrong setting.
    let may_be_secret = name.len() >= SECRET_BYTES_MIN && !is_path(name) && !path.exists();
    if may_be_secret {
        let allowed = "the path of a file, and not the secret itself";
        return Err(
            InvalidConfig::new(format!("{field}_file"), format_args!("no existing file"), allowed).into()
        );
    }
    let failed = |source| Error::File { path: path.clone(), source };
    let text = read_text(&path).map_err(failed)?;
    if words(&text).next().is_none() {
        return Err(failed("the file of a secret must not be empty".into()));
    }
    Ok(text)
}

impl Config {
    /// Why these secrets must not protect a new cluster.
    pub(super) fn guessable_secret(&self) -> Option<&'static str> {
        if is_guessable(&self.secret) {
            Some(GUESSABLE_SECRET)
        } else if self.client_secret.as_deref().is_some_and(is_guessable) {
            Some(GUESSABLE_CLIENT_SECRET)
        } else {
            None
        }
    }
}

fn is_guessable(secrets: &str) -> bool {
    words(secrets).any(|secret| is_path(secret) || is_placeholder(secret))
}

fn words(secrets: &str) -> impl Iterator<Item = &str> {
    let is_separator = |letter: char| letter.is_whitespace() || ",\u{feff}".contains(letter);
    secrets.split(is_separator).map(|word| word.trim_matches(['"', '\''])).filter(|word| !word.is_empty())
}

fn is_path(secret: &str) -> bool {
    // One in 64 random secrets in base64 starts with a slash. It has capitals, and no dot.
    let is_base64 = secret.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
        && secret.bytes().any(|byte| byte.is_ascii_uppercase());
    let has_prefix = ["./", "../", "~/", "file:"].iter().any(|prefix| secret.starts_with(prefix));
    let has_drive = secret.get(1..3) == Some(":\\");
    (secret.starts_with('/') && !is_base64) || has_prefix || has_drive || Path::new(secret).is_file()
}

/// Whether it is a variable that a shell, a manifest or a template has not expanded.
fn is_placeholder(secret: &str) -> bool {
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let enclosed = |open: &str, close: &str| secret.strip_prefix(open)?.strip_suffix(close);
    [("${", "}"), ("$(", ")"), ("{{", "}}")].iter().any(|(open, close)| enclosed(open, close).is_some())
        || enclosed("%", "%").is_some_and(is_name)
        || enclosed("$", "").is_some_and(|name| is_name(name) && name.contains('_'))
}

/// The length of the shortest secret that a node accepts.
const SECRET_BYTES_MIN: usize = 32;
const GUESSABLE_SECRET: &str = "`secret` is a path or an unexpanded variable, which others can guess, so no new cluster forms \
                                with it; set a random secret, or name its file in QUORATE_SECRET_FILE";
const GUESSABLE_CLIENT_SECRET: &str = "`client_secret` is a path or an unexpanded variable, which others can guess, so no new \
                                       cluster forms with it; set a random secret, or name its file in QUORATE_CLIENT_SECRET_FILE";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn paths_and_placeholders_are_guessable() {
        for text in [
            "/run/secrets/quorate/cluster/secret",
            "/var/run/Secrets/orders-prod/node.key",
            "./secrets/orders",
            "C:\\ProgramData\\orders",
            "${ORDERS_PRODUCTION_SECRET}",
            "\"$(cat</run/secrets/orders)\"",
            "{{.Values.secret}}",
            "%ORDERS_SECRET%",
            "000102030405060708090a0b0c0d0e0f,$ORDERS_SECRET",
        ] {
            assert!(is_guessable(text), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_random_secret_is_not(secret in "[0-9a-f]{64}|/[A-Za-z0-9+/]{41}[A-Z]=|[A-Za-z0-9_-]{43}") {
            prop_assert!(!is_guessable(&secret));
        }
    }
}
