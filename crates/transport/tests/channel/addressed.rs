//! Channels that route by address.

use proptest::prelude::*;
use quorate_transport::channel::{ChannelTransport, Config};
use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::{ClusterId, NodeId, Transport};
use tokio::time::sleep;

use super::bus::Bus;
use super::{ONE, SECOND, TWO, message, serve};

#[tokio::test(start_paused = true)]
async fn a_dial_says_what_is_at_an_address() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    let two = bus.start_at("b", TWO, |_| {});
    let _foreign = bus.start_at("c", NodeId::new(3), |config| config.cluster = ClusterId::new(2));
    let _duplicate = bus.start_at("d", ONE, |_| {});
    serve(&one);
    assert_eq!(one.advertised_address().as_deref(), Some("a"));
    assert_eq!(one.dial("b").await.unwrap(), TWO);
    assert!(one.has_peer_address(TWO));
    assert!(two.call(ONE, message(1)).await.is_ok(), "the dialled node has the return address");

    for own in ["a", "d"] {
        assert!(matches!(one.dial(own).await, Err(AddressError::Refused { refusal: Refusal::Itself, .. })));
    }
    let foreign = one.dial("c").await;
    assert!(matches!(foreign, Err(AddressError::Refused { refusal: Refusal::WrongCluster { .. }, .. })));
    assert!(matches!(one.dial("e").await, Err(AddressError::Unreachable { .. })));
    for invalid in ["", "a\nb", &"x".repeat(256)] {
        assert!(matches!(one.dial(invalid).await, Err(AddressError::Invalid { .. })));
        assert!(matches!(one.set_peer_address(TWO, invalid), Err(AddressError::Invalid { .. })));
    }
    assert!(two.call(ONE, message(1)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_new_node_takes_over_an_address_and_gets_nothing_of_the_old_one() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    let two = bus.start_at("b", TWO, |_| {});
    one.dial("b").await.unwrap();
    drop(two);
    let three = bus.start_at("b", NodeId::new(3), |_| {});
    serve(&three);
    assert_eq!(one.dial("b").await.unwrap(), NodeId::new(3));
    assert!(one.call(TWO, message(1)).await.is_err());
    assert!(one.call(NodeId::new(3), message(1)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_moved_is_reached_despite_its_old_address() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    let two = bus.start_at("b", TWO, |_| {});
    one.dial("b").await.unwrap();
    drop(two);
    let two = bus.start_at("moved", TWO, |_| {});
    serve(&two);
    two.dial("a").await.unwrap();
    sleep(SECOND).await;
    one.set_peer_address(TWO, "b").unwrap();
    assert!(one.call(TWO, message(1)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_suspended_peer_keeps_its_address() {
    let bus = Bus::default();
    let one = bus.start_at("a", ONE, |_| {});
    one.set_peer_address(TWO, "b").unwrap();
    one.suspend_peer(TWO);
    sleep(10 * SECOND).await;
    let two = bus.start_at("b", TWO, |_| {});
    serve(&two);
    assert!(one.call(TWO, message(1)).await.is_ok());
}

#[tokio::test]
async fn settings_that_do_not_suit_addresses_are_refused() {
    let bus = Bus::default();
    let refusal = |address: &str, config| {
        ChannelTransport::start_at(address, config, bus.clone(), bus.subscribe(address))
            .unwrap_err()
            .to_string()
    };
    let mut config = Config::new(ClusterId::new(1), ONE);
    assert!(refusal("", config.clone()).contains(r#"`address` is ""; allowed: 1 to 255 bytes"#));
    assert!(refusal("a", config.clone().peers([2])).contains("call `set_peer_address` or `dial`"));
    config.frame_bytes_max = 1023;
    assert!(refusal("a", config).contains("`frame_bytes_max` is 1023; allowed: at least 1024"));
}

/// What happens to one frame.
#[derive(Clone, Copy, Debug)]
enum Damage {
    Cut(usize),
    Set(usize, u8),
}

fn damage() -> impl Strategy<Value = Option<Damage>> {
    let cut = (0..250usize).prop_map(Damage::Cut);
    let set = (prop_oneof![0..8usize, 0..250usize], any::<u8>()).prop_map(|(at, byte)| Damage::Set(at, byte));
    prop::option::weighted(0.3, prop_oneof![cut, set])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Real frames are damaged, so that they get past the first checks of the decoders.
    #[test]
    fn damaged_envelopes_and_batches_cause_no_panic_and_no_lasting_harm(
        damage in prop::collection::vec(damage(), 0..30),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let bus = Bus::default();
            let one = bus.start_at("a", ONE, |_| {});
            let two = bus.start_at("b", TWO, |_| {});
            serve(&two);
            let mut damage = damage.into_iter();
            bus.filter(move |frame| {
                let mut frame = frame.to_vec();
                match damage.next().flatten() {
                    Some(Damage::Cut(at)) => frame.truncate(at),
                    Some(Damage::Set(at, byte)) if at < frame.len() => frame[at] = byte,
                    _ => {}
                }
                Some(frame.into())
            });
            let _ = one.dial("b").await;
            for _ in 0..8 {
                let call = |len| one.call(TWO, message(len).within(SECOND));
                let _ = tokio::join!(call(0), call(5), call(40));
            }
            bus.filter(Some);
            sleep(10 * SECOND).await;
            assert_eq!(one.dial("b").await.unwrap(), TWO);
            assert_eq!(one.call(TWO, message(5)).await.unwrap().len(), 5);
        });
    }
}
