//! Messages that do not fit the consumer's type, or JSON.

use std::cell::Cell;

use proptest::prelude::*;
use quorate_messaging::settings::GroupConfig;
use quorate_messaging::{Bytes, Embedded, Payload, Schema};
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
async fn an_exact_worker_dead_letters_a_message_instead_of_dropping_its_field() {
    let broker = Embedded::memory();
    let (raw, typed) = (
        jobs::<Value>(&broker, GroupConfig::default()).await,
        jobs::<Job>(&broker, GroupConfig::default()).await,
    );
    raw.send(json!({ "kind": "Mail", "to": "a", "copy": "b" })).await.unwrap();
    raw.send(json!({ "kind": "Mail", "address": "a", "old": 1 })).await.unwrap();
    let worker = typed.worker().schema(Schema::exact().removed(&["old"]));
    worker.run(tokio::time::sleep(SECOND), |_| async { Ok(()) }).await.unwrap();
    assert_eq!(typed.group().replay_all().await.unwrap(), 1);
    assert_eq!(typed.consumer().receive().await.unwrap().body, Job::Mail { to: "a".into() });
}

#[tokio::test(start_paused = true)]
async fn an_old_worker_can_leave_a_new_variant_for_a_newer_one() {
    let broker = Embedded::memory();
    let (new, old) = (
        jobs::<Value>(&broker, GroupConfig::default()).await,
        jobs::<Job>(&broker, GroupConfig::default()).await,
    );
    let run = |seconds| {
        let worker = old.worker().retry_undecodable(60 * SECOND);
        worker.run(tokio::time::sleep(seconds * SECOND), |_| async { Ok(()) })
    };
    new.send(json!({ "kind": "Fax" })).await.unwrap();
    run(90).await.unwrap();
    let delivery = new.consumer().receive().await.unwrap();
    assert_eq!(delivery.attempt, 3);
    delivery.nack().await.unwrap();
    run(600).await.unwrap();
    assert!(old.group().dead_letters(0, 1).await.unwrap()[0].reason.contains("Fax"));
}

#[tokio::test(start_paused = true)]
async fn a_value_that_json_would_change_is_refused() {
    let queue = jobs::<f64>(&Embedded::memory(), GroupConfig::default()).await;
    assert!(matches!(queue.send(f64::INFINITY).await, Err(quorate_messaging::Error::Encode(_))));
    assert!(vec![Some(f32::NAN)].encode().is_err() && Some(None::<u8>).encode().is_err());
    assert!((0..200).fold(Value::Null, |inner, _| json!([inner])).encode().is_err());
    #[derive(Serialize, Deserialize)]
    struct Note {
        #[serde(skip_deserializing)]
        trace: Option<u8>,
        text: Option<String>,
    }
    assert!(Note { trace: Some(1), text: None }.encode().is_ok());
    assert!((Some(1.5), None::<f64>, "null".to_owned(), json!({ "a": null })).encode().is_ok());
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
        let decoded = Order::decode_checked(&body.to_string().into(), Schema::exact().removed(&["jobs"]));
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

#[test]
fn the_check_does_not_return_a_value_that_it_has_serialized() {
    #[derive(Serialize, Deserialize)]
    struct Once(#[serde(serialize_with = "taken")] Cell<u64>);
    fn taken<S: serde::Serializer>(number: &Cell<u64>, serializer: S) -> Result<S::Ok, S::Error> {
        number.take().serialize(serializer)
    }

    let body = Once(Cell::new(7)).encode().unwrap();
    assert_eq!(Once::decode_checked(&body, Schema::exact()).unwrap().0.get(), 7);
}

proptest! {
    #[test]
    fn a_float_arrives_equal_or_is_refused(bits: u64) {
        let number = Some(f64::from_bits(bits));
        let arrived = number.encode().ok().map(|json| Option::<f64>::decode(&json).unwrap().map(f64::to_bits));
        prop_assert_eq!(arrived, number.filter(|it| it.is_finite()).map(|_| Some(bits)));
    }

    #[test]
    fn an_unknown_field_is_refused_by_name(to: String, name in "[b-j]{1,3}", number in -1..2) {
        let body = Bytes::from(json!({ "kind": "Mail", "to": to, &name: number }).to_string());
        let error = Job::decode_checked(&body, Schema::exact()).err().map(|error| error.to_string());
        prop_assert_eq!(error.map(|error| error.contains(&format!("field `{name}`;"))), Some(true));
    }
}

#[test]
fn an_exact_schema_does_not_look_at_a_fields_value() {
    for value in [json!(false), json!(0), json!(""), json!(null), json!([]), json!({}), json!(1)] {
        let body = Bytes::from(json!({ "kind": "Mail", "address": "a", "copy": value }).to_string());
        let error = Job::decode_checked(&body, Schema::exact()).unwrap_err();
        assert!(error.to_string().contains("field `copy`;"), "{error}");
        assert_eq!(
            Job::decode_checked(&body, Schema::exact().removed(&["copy"])).unwrap(),
            Job::Mail { to: "a".into() }
        );
    }
}

#[test]
fn a_removal_applies_only_in_the_struct_that_it_names() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct User {
        name: u8,
    }
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Sale {
        user: User,
        comment: Option<u8>,
    }
    let decode =
        |json: &'static str| Sale::decode_checked(&json.into(), Schema::exact().removed(&["User.note"]));
    assert_eq!(decode(r#"{"user":{"name":1,"note":2}}"#).unwrap().user.name, 1);
    let error = decode(r#"{"user":{"name":1,"note":2},"note":3}"#).map(drop).unwrap_err();
    assert!(error.to_string().contains("`note`"), "{error}");
}
