//! The bytes of the transfer and handover by digests. A later version may only append fields.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::{Key, KeyspaceId};

use super::{Exchange, Page, Pull, Scope};
use crate::types::message::Body;
use crate::types::wire::carried::frozen::{body_of, record_of};
use crate::types::wire::frozen::assert_frozen;

#[test]
fn exchanges_are_frozen() {
    let key = || Key::new(KeyspaceId::new(3), Bytes::from("k"));
    let key_bytes = "03000000 01000000 6b";
    let pull = |scope| Body::from(Exchange::Pull(Pull { fill: 2, from: key(), bytes_max: 4, scope }));
    let pull_bytes = format!("00 0200000000000000 {key_bytes} 04000000");
    let last_page = Page {
        fill: 2,
        from: key(),
        records: Vec::new(),
        digests: Vec::new(),
        damaged: Vec::new(),
        next: None,
    };
    let page = Page {
        records: vec![("a".into(), "r".into())],
        digests: vec![("b".into(), 5)],
        damaged: vec!["c".into()],
        next: Some("n".into()),
        ..last_page.clone()
    };
    assert_frozen(
        "07",
        record_of,
        body_of,
        &[
            (
                pull(Scope::Range { is_change: false, holders: Vec::new() }),
                &format!("{pull_bytes} 01 00 00000000"),
            ),
            (
                pull(Scope::Range { is_change: true, holders: vec![NodeId::new(5)] }),
                &format!("{pull_bytes} 01 01 01000000 0500000000000000"),
            ),
            (pull(Scope::Keys(vec!["a".into()])), &format!("{pull_bytes} 02 01000000 01000000 61")),
            (
                Exchange::Page(last_page).into(),
                &format!("01 0200000000000000 {key_bytes} 00000000 00000000 00000000 00"),
            ),
            (
                Exchange::Page(page).into(),
                &format!(
                    "01 0200000000000000 {key_bytes} \
                     01000000 01000000 61 01000000 72 \
                     01000000 01000000 62 05000000000000000000000000000000 \
                     01000000 01000000 63 01 01000000 6e"
                ),
            ),
            (
                Exchange::Offer { number: 2, digests: vec![(key(), 5)] }.into(),
                &format!("02 0200000000000000 01000000 {key_bytes} 05000000000000000000000000000000"),
            ),
            (
                Exchange::Lacks { number: 2, keys: vec![key()] }.into(),
                &format!("03 0200000000000000 01000000 {key_bytes}"),
            ),
        ],
    );
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Exchange) = |exchange| match exchange {
    Exchange::Pull(Pull { scope: Scope::Range { .. } | Scope::Keys(_), .. }) => {}
    Exchange::Page(_) | Exchange::Offer { .. } | Exchange::Lacks { .. } => {}
};
