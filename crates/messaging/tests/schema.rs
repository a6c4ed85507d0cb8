//! Messages with fields that the consumer's type lacks.

use proptest::prelude::*;
use quorate_messaging::{Bytes, Embedded, GroupConfig, Payload, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{SECOND, jobs};

#[derive(PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Job {
    Mail {
        #[serde(alias = "address")]
        to: String,
    },
}

#[tokio::test(start_paused = true)]
async fn a_strict_worker_dead_letters_a_message_instead_of_dropping_its_field() {
    let broker = Embedded::memory();
    let (raw, typed) = (
        jobs::<Value>(&broker, GroupConfig::default()).await,
        jobs::<Job>(&broker, GroupConfig::default()).await,
    );
    raw.send(json!({ "kind": "Mail", "to": "a", "copy": "b" })).await.unwrap();
    raw.send(json!({ "kind": "Mail", "address": "a", "copy": null, "old": 1 })).await.unwrap();
    let worker = typed.worker().schema(Schema::strict().removed(&["old"]));
    worker.run(tokio::time::sleep(SECOND), |_| async { Ok(()) }).await.unwrap();
    assert_eq!(typed.group().replay_all().await.unwrap(), 1);
    assert_eq!(typed.consumer().receive().await.unwrap().body, Job::Mail { to: "a".into() });
}

#[test]
fn a_field_is_refused_exactly_if_it_is_not_read() {
    fn yes() -> bool {
        true
    }
    #[derive(Serialize, Deserialize)]
    struct Order {
        #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
        is_new: bool,
        #[serde(default = "yes")]
        notify: bool,
        #[serde(default, alias = "job")]
        jobs: Vec<Job>,
        #[serde(default, alias = "meta")]
        details: Value,
        #[serde(skip_deserializing)]
        age: Option<std::time::Duration>,
    }
    let refusal = |body: Value| {
        let decoded = Order::decode_checked(&body.to_string().into(), Schema::strict().removed(&["jobs"]));
        decoded.err().map(|error| error.to_string().split('`').nth(1).unwrap().to_owned())
    };
    let mail = json!({ "kind": "Mail", "address": "a" });
    assert_eq!(refusal(json!({ "is_new": true, "job": [mail, mail] })), None);
    assert_eq!(refusal(json!({ "meta": { "id": 1 }, "age": { "secs": 1, "nanos": 0 } })), None);
    assert_eq!(refusal(json!({ "meta": { "id": 1 }, "id": 2 })).unwrap(), "id");
    assert_eq!(refusal(json!({ "is_fraud": true })).unwrap(), "is_fraud");
    assert_eq!(refusal(json!({ "enabled": false })).unwrap(), "enabled");
    assert_eq!(refusal(json!({ "a/b": { "alice": 0 } })).unwrap(), "a/b");
    let mut jobs = vec![mail.clone(); 100];
    jobs.push(json!({ "kind": "Mail", "address": "b", "copy": 1 }));
    assert_eq!(refusal(json!({ "jobs": jobs })).unwrap(), "copy");
    for name in ["job", "jobs"] {
        assert_eq!(
            refusal(json!({ name: [mail, { "kind": "Mail", "to": "a", "copy": 1 }] })).unwrap(),
            "copy"
        );
    }
}

proptest! {
    #[test]
    fn exactly_an_unknown_field_with_data_is_refused(to: String, name in "[b-j]{1,3}", number in -1..2) {
        let body = Bytes::from(json!({ "kind": "Mail", "to": to, &name: number }).to_string());
        let error = Job::decode_checked(&body, Schema::strict()).err().map(|error| error.to_string());
        prop_assert_eq!(error.map(|error| error.contains(&format!("field `{name}`;"))), (number != 0).then_some(true));
    }
}
