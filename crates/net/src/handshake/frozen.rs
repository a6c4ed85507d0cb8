//! The bytes of the hello's extensions. `frame/frozen.rs` has the rest of the
//! format.

use quorate_core::{BootId, ClusterId, NodeId};
use quorate_transport::NodeIdentity;

use super::{Class, Hello, Serial, Serials};

#[test]
fn the_extensions_of_a_hello_are_frozen() {
    let identity = NodeIdentity::new(ClusterId::new(1), NodeId::new(2), BootId::new(3));
    let plain = Hello::new(identity, NodeId::new(4), Class::Main, 5);
    // This also freezes the ID of a cluster name.
    let name = ClusterId::from_name("orders-prod").unwrap();
    let first_52_bytes = "71756f72617465 00 0100 0100 00 00 00 00 \
                          0100000000000000 0200000000000000 0300000000000000 0400000000000000 05000000";
    let cases = [
        (plain, "00 000000 0000000000000000"),
        (Hello { is_invitable: true, ..plain }, "01 000000 0000000000000000"),
        (Hello { is_reverse: true, ..plain }, "02 000000 0000000000000000"),
        (Hello { has_listener: true, ..plain }, "04 000000 0000000000000000"),
        (Hello { serial: Serials::default().next(), ..plain }, "00 010000 0000000000000000"),
        (Hello { serial: Serial::from_wire([1, 2, 3]), ..plain }, "00 010203 0000000000000000"),
        (Hello { adopted: Some(name), ..plain }, "00 000000 0000000000000000 ab89ac3a376d616e"),
    ];
    for (hello, rest) in cases {
        let bytes = hello.encode_with_extensions();
        let actual = bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        assert_eq!(actual, format!("{first_52_bytes}{rest}").replace(' ', ""), "{hello:?}");
        assert_eq!(Hello::decode(&bytes), Ok(hello));
    }
}
