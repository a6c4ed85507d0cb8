//! The JSON value of an instance's key. Readers ignore unknown fields, so adding one needs no new version.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{Health, Instance};

#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    address: String,
    health: Option<String>,
    weight: Option<u32>,
    #[serde(default)]
    priority: u16,
    zone: Option<String>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
}

/// The value that etcd's own gRPC resolver reads and writes.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GrpcRecord {
    /// 0 adds the address, and 1 deletes it.
    #[serde(default)]
    op: u8,
    addr: String,
    #[serde(default)]
    metadata: Value,
}

impl GrpcRecord {
    fn instance(self, id: &str) -> Instance {
        let text = |value: Value| if let Value::String(text) = value { text } else { value.to_string() };
        let metadata = match self.metadata {
            Value::Object(fields) => fields.into_iter().map(|(key, value)| (key, text(value))).collect(),
            _ => BTreeMap::new(),
        };
        let health = if self.op == 0 { Health::Healthy } else { Health::Unhealthy };
        Instance { metadata, health, ..Instance::new(id, self.addr) }
    }
}

pub(super) fn encode(instance: &Instance) -> String {
    let Instance { id: _, address, health, weight, priority, zone, metadata } = instance.clone();
    let health = match health {
        Health::Healthy => "healthy",
        Health::Draining => "draining",
        Health::Unhealthy => "unhealthy",
    };
    let health = Some(health.to_owned());
    let weight = Some(weight);
    let record = Record { version: VERSION, address, health, weight, priority, zone, metadata };
    serde_json::to_string(&record).expect("strings and integers are valid JSON")
}

pub(super) fn decode(id: &str, value: &[u8]) -> Result<Instance, serde_json::Error> {
    let Record { version, address, health, weight, priority, zone, metadata } =
        match serde_json::from_slice(value) {
            Ok(record) => record,
            Err(error) => {
                return serde_json::from_slice(value)
                    .map(|grpc: GrpcRecord| grpc.instance(id))
                    .or(Err(error));
            }
        };
    if version != VERSION {
        return Err(serde_json::Error::custom(format!(
            "format version {version} is unknown; upgrade this node"
        )));
    }
    let health = match health.as_deref() {
        None | Some("healthy") => Health::Healthy,
        Some("draining") => Health::Draining,
        Some(_) => Health::Unhealthy,
    };
    Ok(Instance { id: id.to_owned(), address, health, weight: weight.unwrap_or(1), priority, zone, metadata })
}

const VERSION: u32 = 1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn version_1_is_frozen() {
        let instance = Instance::new("a", "h:1").with_health(Health::Draining).with_metadata("k", "v");
        let json = r#"{"version":1,"address":"h:1","health":"draining","weight":1,"priority":0,"zone":null,"metadata":{"k":"v"}}"#;
        assert_eq!(encode(&instance), json);
        assert_eq!(
            decode("a", br#"{"version":1,"address":"h:1","new":0}"#).unwrap(),
            Instance::new("a", "h:1")
        );
        assert!(decode("a", br#"{"version":2,"address":"h:1"}"#).is_err());
    }

    proptest! {
        #[test]
        fn any_text_round_trips_and_a_cut_value_is_refused(text: String, weight: u32, cut: prop::sample::Index) {
            let instance = Instance::new(&text, &text).with_weight(weight).with_metadata(&text, &text);
            let json = encode(&instance).into_bytes();
            prop_assert_eq!(decode(&text, &json).unwrap(), instance);
            prop_assert!(decode(&text, &json[..cut.index(json.len())]).is_err());

            let grpc = serde_json::json!({ "Op": 0, "Addr": text, "Metadata": { "k": text } }).to_string().into_bytes();
            prop_assert_eq!(decode("a", &grpc).unwrap(), Instance::new("a", &text).with_metadata("k", &text));
            prop_assert!(decode("a", &grpc[..cut.index(grpc.len())]).is_err());
        }
    }
}
