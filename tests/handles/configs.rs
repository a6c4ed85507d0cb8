//! What each config must do.

use quorate_core::Checkable;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Checks what [`check_loading`] does, and that a saved config loads.
pub(crate) fn check<C: Checkable + Serialize + DeserializeOwned>(
    required: Value,
    field: &str,
    rejected: Value,
) {
    let load = |fields: &Value| serde_json::from_value::<C>(fields.clone());
    check_loading::<C>(required.clone(), field, rejected);
    let saved = json!(load(&required).unwrap());
    assert_eq!(json!(load(&saved).expect("a saved config loads")), saved);
    assert!(!saved.to_string().contains("\"nanos\""), "durations are text: {saved}");
}

/// `required` holds the fields that have no default. `rejected` is a value that `field` can hold but not
/// allow.
pub(crate) fn check_loading<C: Checkable + DeserializeOwned>(required: Value, field: &str, rejected: Value) {
    let load = |fields: &Value| serde_json::from_value::<C>(fields.clone());
    let with = |field: &str, value: Value| {
        let mut fields = required.clone();
        *field.split('.').fold(&mut fields, |parent, name| &mut parent[name]) = value;
        load(&fields)
    };
    assert_eq!(load(&required).expect("missing fields have defaults").check(), Ok(()));

    let error = with("misspelt", json!(1)).err().expect("an unknown field is an error");
    assert!(error.to_string().contains("misspelt"), "{error}");

    let error =
        with(field, rejected.clone()).expect("loading does not check").check().expect_err("out of range");
    assert_eq!(error.field(), field);
    assert_eq!(error.value(), rejected.as_str().map_or_else(|| rejected.to_string(), str::to_owned));
    assert!(!error.allowed().is_empty());
}

#[test]
fn membership() {
    let required = json!({ "seeds": ["a:1"], "metadata": "zone=eu-1", "gossip_interval": "250ms" });
    check::<quorate_membership::Config>(required, "probe_timeout", json!("2s"));
}

#[test]
fn failure_detector() {
    for aim in [
        json!({ "mistakes_per_hour": 1.0 }),
        json!({ "detect_within": "3s" }),
        json!({ "level": ["two-window", 0.5] }),
        json!({ "phi": [{ "model": "logistic", "pause": "3s" }, 8.0] }),
    ] {
        check::<quorate_failure_detector::Config>(json!({ "aim": aim }), "first_wait", json!("250ms"));
    }
}

#[test]
fn net() {
    check::<quorate_net::EndpointConfig>(
        json!({ "calls_in_of": { "48": 8 } }),
        "silence_max",
        json!("250ms"),
    );
    #[cfg(unix)]
    check::<quorate_net::connection::UnixConfig>(json!({}), "backlog", json!(0));
}

#[test]
fn wal() {
    check::<quorate_wal::Config>(json!({}), "segment_bytes", json!(1000));
    assert!(serde_json::from_value::<quorate_wal::Config>(json!({ "store_id": "1" })).is_err());
}

#[test]
fn channel() {
    use quorate_transport::channel::Config;

    let required = json!({ "cluster": "7", "node": 2 });
    check::<Config>(required.clone(), "loss_timeout", json!("1ms"));
    let load = |fields| serde_json::from_value::<Config>(fields).map(|config| format!("{config:?}"));
    assert_eq!(load(required).unwrap(), format!("{:?}", Config::new(7.into(), 2.into())));
    assert!(load(json!({ "node": 2 })).is_err() && load(json!({ "cluster": "7" })).is_err());
    assert!(load(json!({ "cluster": "7", "node": 2, "boot": "1" })).is_err());
}
