//! Event versions and the stored format.

use std::time::{Duration, UNIX_EPOCH};

use proptest::prelude::*;
use quorate_core::internal::with_sources;
use quorate_cqrs::store::{Backend, Memory};
use quorate_cqrs::{BoxError, Commit, Error, Event, EventStore, Repository, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::account::{Account, Changed, Note, deposit, stream};

/// Version 1 was `Changed`, in euros. Version 2 was in cents.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Moved {
    cents: i64,
}

impl Event for Moved {
    const VERSION: u32 = 3;

    fn upcast(version: u32, event: Value) -> Result<Value, BoxError> {
        Ok(match version {
            1 => json!(event.as_i64().ok_or("not a number")? * 100),
            _ => json!({ "cents": event }),
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Measured(f64);

impl Event for Measured {}

const STORED: &str = concat!(
    r#"{"format":1,"id":7,"stream":{"aggregate":"account","id":"alice"},"expected_version":4,"event_version":2,"#,
    r#""command_id":"c","metadata":{"user":"bob"},"events":[150,-5]}"#
);

#[tokio::test]
async fn old_events_are_upcast_step_by_step() {
    let store = EventStore::memory();
    let first = store.append(&stream("alice"), 0, &[Changed(2)]).await.unwrap();
    let third = store.append(&stream("alice"), 1, &[Moved { cents: 7 }]).await.unwrap();
    let second = Commit::from_bytes(1, STORED.as_bytes()).unwrap();
    let cents = [first, second, third].map(|commit| commit.events::<Moved>().unwrap()[0].cents);
    assert_eq!(cents, [200, 150, 7]);
}

#[tokio::test]
async fn an_event_that_cannot_be_read_is_an_error_that_names_it() {
    let store = EventStore::memory();
    deposit(&store, "alice", 1).await;
    store.append(&stream("alice"), 1, &[Moved { cents: 7 }]).await.unwrap();
    let error = Repository::<Account>::new(&store).load("alice").await.unwrap_err();
    let text =
        "cannot decode event 2 of account \"alice\": it has schema version 3, but this build reads up to 1";
    assert_eq!(with_sources(&error), text);
    assert_eq!(error.to_string(), "cannot decode event 2 of account \"alice\"", "the source has the cause");

    let note = store.append(&stream("bob"), 0, &[Note("x".into())]).await.unwrap();
    assert!(with_sources(&note.events::<Moved>().unwrap_err()).ends_with("not a number"));
}

#[tokio::test]
async fn floats_come_back_exactly_or_are_refused() {
    let store = EventStore::memory();
    let refused = store.append(&stream("a"), 0, &[Measured(1.0), Measured(f64::NAN)]).await;
    assert!(matches!(refused, Err(Error::Encode { .. })));
    let awkward = 0.100_000_000_000_000_06 * 1.071_566_039_146_582_6e-74;
    let commit = store.append(&stream("a"), 0, &[Measured(awkward)]).await.unwrap();
    assert_eq!(commit.events::<Measured>().unwrap()[0].0.to_bits(), f64::to_bits(awkward));
}

#[tokio::test]
async fn an_event_that_json_would_change_is_refused() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Patched<T>(Option<T>);

    impl Event for Patched<f64> {}
    impl Event for Patched<Option<u8>> {}

    let store = EventStore::memory();
    let cleared = store.append(&stream("a"), 0, &[Patched(Some(None))]).await;
    assert!(matches!(cleared, Err(Error::Encode { .. })), "{cleared:?}");
    let infinite = store.append(&stream("a"), 0, &[Patched(Some(f64::INFINITY))]).await;
    assert!(matches!(infinite, Err(Error::Encode { .. })), "{infinite:?}");
    let events = [Patched(None), Patched(Some(Some(1)))];
    let commit = store.append(&stream("a"), 0, &events).await.unwrap();
    assert_eq!(commit.events::<Patched<Option<u8>>>().unwrap(), events);
}

#[tokio::test]
async fn a_command_and_its_snapshot_see_events_as_they_were_stored() {
    #[derive(Serialize, Deserialize)]
    struct Read {
        #[serde(skip)]
        value: Option<f64>,
    }

    impl Event for Read {}

    #[derive(Default, Serialize, Deserialize)]
    struct Readings(usize);

    impl quorate_cqrs::Aggregate for Readings {
        const NAME: &str = "readings";
        type Command = f64;
        type Event = Read;
        type Error = ();

        fn decide(&self, &value: &f64) -> Result<Vec<Read>, ()> {
            Ok(vec![Read { value: Some(value) }])
        }

        fn apply(&mut self, Read { value }: &Read) {
            self.0 += usize::from(value.is_some());
        }
    }

    let plain = Repository::<Readings>::new(&EventStore::memory());
    let cached = plain.clone().with_snapshots(1, 1);
    let returned = cached.execute("a", 1.0).await.unwrap();
    let states = [returned, cached.load("a").await.unwrap(), plain.load("a").await.unwrap()];
    assert_eq!(states.map(|readings| readings.state.0), [0; 3]);
}

#[tokio::test]
async fn a_state_that_json_would_change_gets_no_snapshot() {
    #[derive(Default, Serialize, Deserialize)]
    struct Inverse(Option<f64>);

    impl quorate_cqrs::Aggregate for Inverse {
        const NAME: &str = "inverse";
        type Command = f64;
        type Event = Measured;
        type Error = ();

        fn decide(&self, &value: &f64) -> Result<Vec<Measured>, ()> {
            Ok(vec![Measured(value)])
        }

        fn apply(&mut self, Measured(value): &Measured) {
            self.0 = Some(value.recip());
        }
    }

    let repository = Repository::<Inverse>::new(&EventStore::memory()).with_snapshots(1, 1);
    repository.execute("a", 0.0).await.unwrap();
    assert_eq!(repository.load("a").await.unwrap().state.0, Some(f64::INFINITY));
}

#[test]
fn the_commit_format_is_stable() {
    let commit = Commit::from_bytes(9, STORED.as_bytes()).unwrap();
    assert_eq!((commit.position(), commit.version(), commit.command_id()), (9, 6, Some("c")));
    assert_eq!(commit.to_bytes(), STORED.as_bytes());
    let newer = Commit::from_bytes(9, STORED.replace(r#""format":1"#, r#""format":2"#).as_bytes());
    assert!(newer.unwrap_err().to_string().contains("format version 2"));
}

#[test]
fn the_time_is_an_optional_field_of_format_1() {
    let (old, time) =
        (Commit::from_bytes(9, STORED.as_bytes()).unwrap(), UNIX_EPOCH + Duration::from_secs(5));
    assert_eq!(old.time(), None);
    let bytes = old.or_time(time).to_bytes();
    assert_eq!(bytes, STORED.replace("]}", r#"],"time_us":5000000}"#).as_bytes());
    assert_eq!(Commit::from_bytes(9, &bytes).unwrap().or_time(UNIX_EPOCH).time(), Some(time));
}

#[tokio::test]
async fn a_snapshot_is_used_only_if_it_is_readable_and_of_this_history() {
    let commit = STORED.replace(r#"4,"event_version":2"#, r#"0,"event_version":1"#);
    let good =
        r#"{"schema_version":1,"last":{"position":1,"commit_id":7},"command_ids":[],"state":{"balance":9}}"#;
    let foreign = good.replace(r#""commit_id":7"#, r#""commit_id":8"#);
    let ahead = good.replace(r#""position":1"#, r#""position":2"#);
    let reshaped = good.replace("balance", "total");
    for (snapshot, balance) in [(good, 9), (&foreign, 145), (&ahead, 145), (&reshaped, 145), ("{", 145)] {
        let backend = Memory::default();
        backend.append(&Commit::from_bytes(0, commit.as_bytes()).unwrap()).await.unwrap();
        backend.put("snapshot1/7/account/alice", snapshot.into()).await.unwrap();
        let repository = Repository::<Account>::new(&EventStore::new(backend)).with_snapshots(1, 1);
        assert_eq!(repository.load("alice").await.unwrap().state.balance, balance, "{snapshot}");
    }
}

proptest! {
    #[test]
    fn damaged_commits_decode_or_fail_cleanly(at in 0..STORED.len(), cut in 0..9usize, insert in "[0-9]{0,20}|.{0,4}") {
        let mut bytes = STORED.as_bytes().to_vec();
        bytes.splice(at..STORED.len().min(at + cut), insert.bytes());
        if let Ok(commit) = Commit::from_bytes(1, &bytes) {
            let _ = (commit.events::<Changed>(), commit.time());
            let again = Commit::from_bytes(1, &commit.to_bytes()).unwrap();
            prop_assert_eq!((again.version(), again.stream()), (commit.version(), commit.stream()));
        }
    }
}

#[tokio::test]
async fn an_exact_event_is_not_read_without_a_stored_field() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Renamed<const IS_EXACT: bool> {
        amount: Option<i64>,
    }
    impl<const IS_EXACT: bool> Event for Renamed<IS_EXACT> {
        const VERSION: u32 = 4;
        const SCHEMA: Schema = if IS_EXACT { Schema::exact() } else { Schema::lenient() };
    }
    let commit = EventStore::memory().append(&stream("a"), 0, &[Moved { cents: 7 }]).await.unwrap();
    assert!(with_sources(&commit.events::<Renamed<true>>().unwrap_err()).contains("`cents`"));
    assert_eq!(commit.events::<Renamed<false>>().unwrap()[0].amount, None);
}

#[tokio::test]
async fn by_default_an_event_is_not_read_without_a_field_that_has_a_value() {
    #[derive(Serialize, Deserialize)]
    struct Newer {
        cents: i64,
        is_test: Option<bool>,
    }
    impl Event for Newer {
        const VERSION: u32 = 3;
    }
    #[derive(Serialize, Deserialize)]
    struct Slimmer {
        #[serde(alias = "cents")]
        amount: i64,
    }
    impl Event for Slimmer {
        const VERSION: u32 = 3;
        const SCHEMA: Schema = Schema::exact().removed(&["Slimmer.is_test"]);
    }
    let store = EventStore::memory();
    let unset = store.append(&stream("a"), 0, &[Newer { cents: 7, is_test: None }]).await.unwrap();
    assert_eq!(unset.events::<Moved>().unwrap(), [Moved { cents: 7 }]);
    let set = store.append(&stream("a"), 1, &[Newer { cents: 7, is_test: Some(false) }]).await.unwrap();
    let error = with_sources(&set.events::<Moved>().unwrap_err());
    assert!(error.contains("is_test") && error.contains("removed"), "{error}");
    assert_eq!(set.events::<Slimmer>().unwrap()[0].amount, 7);
}

#[tokio::test]
async fn an_event_that_its_own_type_would_refuse_is_not_stored() {
    #[derive(Serialize, Deserialize)]
    struct Traced {
        #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
        trace: Option<u8>,
    }
    impl Event for Traced {}
    let refused = EventStore::memory().append(&stream("a"), 0, &[Traced { trace: Some(1) }]).await;
    assert!(matches!(refused, Err(Error::Encode { .. })));
}

#[tokio::test]
async fn a_snapshot_with_other_fields_is_ignored() {
    macro_rules! total {
        ($name:ident, $($field:ident),+) => {
            #[derive(Default, Serialize, Deserialize)]
            #[serde(default)]
            struct $name {
                $($field: i64,)+
            }
            impl quorate_cqrs::Aggregate for $name {
                const NAME: &str = "total";
                type Command = ();
                type Event = Moved;
                type Error = BoxError;
                fn decide(&self, (): &()) -> Result<Vec<Moved>, BoxError> {
                    Ok(vec![Moved { cents: 7 }])
                }
                fn apply(&mut self, moved: &Moved) {
                    $(self.$field += moved.cents;)+
                }
            }
        };
    }
    total!(Old, cents);
    total!(New, amount);
    total!(Grown, cents, turnover);
    let store = EventStore::memory();
    assert!(Repository::<Old>::new(&store).with_snapshots(1, 1).execute("a", ()).await.is_ok());
    assert_eq!(Repository::<New>::new(&store).with_snapshots(1, 1).load("a").await.unwrap().state.amount, 7);
    let grown = Repository::<Grown>::new(&store).with_snapshots(1, 1).load("a").await.unwrap().state;
    assert_eq!((grown.cents, grown.turnover), (7, 7));
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Wide {
    text: String,
    numbers: Vec<u128>,
    signed: i128,
    float: f64,
}

impl Event for Wide {}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Wrapped {
    inner: Wide,
}

impl Event for Wrapped {
    const VERSION: u32 = 2;
    const SCHEMA: Schema = Schema::exact();

    fn upcast(_: u32, event: Value) -> Result<Value, BoxError> {
        Ok(json!({ "inner": event }))
    }
}

proptest! {
    #[test]
    fn an_upcast_leaves_wide_integers_unchanged(number: u128, signed: i128, text: String) {
        // The neighbours and the float all round to one `f64`.
        let numbers = vec![number, number ^ 1, number, u128::MAX, 1 << 64, 7];
        let wide = Wide { text: format!("{text}\\\"{number}"), numbers, signed, float: number as f64 };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let append = async { EventStore::memory().append(&stream("alice"), 0, std::slice::from_ref(&wide)).await };
        let commit = runtime.block_on(append).unwrap();
        prop_assert_eq!(commit.events::<Wrapped>().unwrap(), [Wrapped { inner: wide }]);
    }
}
