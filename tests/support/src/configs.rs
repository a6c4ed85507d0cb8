//! Comparing a config that a release has saved or loaded with what the current code loads.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The settings that no longer exist. A file that has them must still load.
const RETIRED_FIELDS: [&str; 4] =
    ["bootstrap_requires_all", "quarantine", "format_version", "format_revision"];

/// The same for a `Cluster`, whose config is only loaded. A sharded server still has `await_restore`.
const RETIRED_CLUSTER_FIELDS: [&str; 2] = ["await_restore", "adding"];

/// Checks that `current` has each field of `released`, with the same value. It may have more fields.
fn assert_keeps(released: &Value, current: &Value, path: &str) {
    let Value::Object(fields) = released else {
        return assert_eq!(released, current, "{path}");
    };
    for (name, field) in fields.iter().filter(|(name, _)| !RETIRED_FIELDS.contains(&name.as_str())) {
        assert_keeps(field, &current[name], &format!("{path}: {name}"));
    }
}

/// Loads `NAME.json`, and checks that saving it again keeps each field.
pub fn reload<T: Serialize + DeserializeOwned>(folder: &Path, name: &str) -> Result<T> {
    let text = fs::read_to_string(folder.join(format!("{name}.json")))?;
    let config = serde_json::from_str(&text).map_err(|error| format!("{name}: {error}"))?;
    assert_keeps(&serde_json::from_str(&text)?, &serde_json::to_value(&config)?, name);
    Ok(config)
}

/// Checks that the config shows each line of `NAME.loaded`, in order. It may have more fields.
pub fn check_loaded(folder: &Path, name: &str, config: &impl Debug) -> Result {
    let current = format!("{config:#?}");
    let mut lines = current.lines();
    let mut is_retired = false;
    for released in fs::read_to_string(folder.join(format!("{name}.loaded")))?.lines() {
        // A field's value goes on until the next field of the config itself.
        if let Some((field, _)) = released.strip_prefix("    ").and_then(|line| line.split_once(": ")) {
            is_retired = name == "cluster" && RETIRED_CLUSTER_FIELDS.contains(&field);
        }
        if is_retired {
            continue;
        }
        // `RetryConfig::total` is now an `Option`, whose value has a line of its own.
        let total = released.strip_prefix("        total: ").filter(|_| name == "resilience");
        let released = total.map_or(released.to_owned(), |value| format!("            {value}"));
        assert!(lines.any(|line| line == released), "{name} lacks `{released}`: {current}");
    }
    Ok(())
}
