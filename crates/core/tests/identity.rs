//! IDs as text and through serde.

use std::collections::BTreeMap;
use std::error::Error;

use proptest::prelude::*;
use quorate_core::{BootId, ClusterId, NodeId, StoreId, Time};
use serde::{Deserialize, Serialize};

#[test]
fn default_output_is_that_of_the_release() {
    let ids = (NodeId::new(26), ClusterId::new(26), BootId::new(26), StoreId::new(26));
    assert_eq!(
        format!("{} {} {} {}", ids.0, ids.1, ids.2, ids.3),
        "26 000000000000001a 000000000000001a 0000000000000000000000000000001a"
    );
    assert_eq!(format!("{:?} {:#?}", ids.0, ids.1), "NodeId(26) ClusterId(000000000000001a)");
}

#[test]
fn width_fill_and_radix_work_as_for_integers() {
    macro_rules! same {
        ($($format:literal),*) => {$(assert_eq!(format!($format, NodeId::new(26)), format!($format, 26u64));)*};
    }
    same!("{:5}", "{:<5}", "{:*^5}", "{:05}", "{:+}", "{:x}", "{:#06X}", "{:#b}", "{:o}", "{:.1}");
    let cluster = ClusterId::new(0xc1);
    assert_eq!(format!("{cluster:18}|{cluster:-<18}"), "  00000000000000c1|00000000000000c1--");
    assert_eq!(format!("{cluster:x} {cluster:#X} {cluster:#}"), "c1 0xC1 0x00000000000000c1");
    assert_eq!(format!("{:é^12?}|{:10.1?}|", NodeId::new(3), NodeId::new(3)), "éNodeId(3)éé|NodeId(3) |");
    assert_eq!(format!("{:>10}", Time::from_millis(1_250)), " 1.250000s");
}

#[test]
fn invalid_text_is_an_error_that_names_the_form() {
    for text in ["", "0x", "0x+1", "-1", " 1", "1a", "é", "18446744073709551616"] {
        let error = text.parse::<NodeId>().unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid ID: expected a NodeId (u64) in base 10, or in base 16 after `0x`"
        );
        assert!(error.source().is_some());
    }
    assert_eq!("0x10".parse(), Ok(NodeId::new(16)));
    assert_eq!(
        "g".parse::<BootId>().unwrap_err().to_string(),
        "invalid ID: expected a BootId (u64) in base 16"
    );
    assert!("10000000000000000".parse::<BootId>().is_err());
    assert_eq!("C1".parse(), Ok(ClusterId::new(0xc1)));
    assert_eq!("10".parse(), Ok(ClusterId::new(16)));
}

/// serde buffers the content of a tagged enum, and the buffer supports neither `u128` nor numeric map keys.
#[derive(Serialize, Deserialize, PartialEq, Debug)]
#[serde(tag = "type")]
enum Tagged {
    Ids { cluster: ClusterId, stores: BTreeMap<NodeId, StoreId> },
}

#[test]
fn serde_forms_are_stable() {
    let ids = (NodeId::new(3), BootId::new(0xb0));
    assert_eq!(serde_json::to_string(&ids).unwrap(), r#"[3,"00000000000000b0"]"#);
    let bytes = bincode::serde::encode_to_vec(ids, bincode::config::standard()).unwrap();
    assert_eq!(bytes, [3, 8, 0, 0, 0, 0, 0, 0, 0, 0xb0]);
    assert_eq!(bincode::serde::decode_from_slice(&bytes, bincode::config::standard()).ok(), Some((ids, 10)));
    assert!(serde_json::from_str::<NodeId>("-1").unwrap_err().to_string().contains("-1"));
    assert!(serde_json::from_str::<ClusterId>("10").is_err(), "ten or sixteen");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn ids_round_trip(small: u64, large: u128) {
        let (node, cluster, store) = (NodeId::new(small), ClusterId::new(small), StoreId::new(large));
        prop_assert_eq!(store.to_string(), format!("{large:032x}"));
        prop_assert_eq!(node.to_string().parse(), Ok(node));
        prop_assert_eq!(format!("{node:#x}").parse(), Ok(node));
        prop_assert_eq!(cluster.to_string().parse(), Ok(cluster));
        prop_assert_eq!(format!("{store:#}").parse(), Ok(store));

        let tagged = Tagged::Ids { cluster, stores: [(node, store)].into() };
        let json = serde_json::to_string(&tagged).unwrap();
        prop_assert_eq!(&serde_json::from_str::<Tagged>(&json).unwrap(), &tagged);
        let mut cbor = Vec::new();
        ciborium::into_writer(&tagged, &mut cbor).unwrap();
        prop_assert_eq!(ciborium::from_reader::<Tagged, _>(&cbor[..]).unwrap(), tagged);
    }
}
