//! Dialling by address, advertised addresses, clients without a listener and reverse connections.

use std::time::Duration;

use quorate_core::{BootId, ClusterId, NodeId};
use quorate_net::{Builder, Endpoint, StartError, Tcp};
use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::{Lane, Message, PeerEvent, SendError, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use crate::roads::{
    CLUSTER, Echo, Lines, ONE, PROTOCOL, TWO, WithLatency, builder, builder_with, config, soon,
};
use crate::support::{Answers, Wires, checksummed, hello};

/// One call on each lane, without retries.
pub(crate) async fn assert_answers(from: &Endpoint, to: NodeId) {
    for lane in Lane::ALL {
        let answer = soon(from.call(to, Message::new(PROTOCOL, "hi").on_lane(lane))).await;
        assert_eq!(answer.expect("the node answers"), "hi", "{lane:?}");
    }
}

/// Node 1 dials node 2, neither knowing the other, and both call.
pub(crate) async fn assert_joins(one: Endpoint, two: Endpoint) {
    let _echoing = (Echo::register(&one), Echo::register(&two));
    let seed = two.advertised_address().expect("two listens");
    assert_eq!(soon(one.dial(&seed)).await.expect("two is there"), TWO);
    assert_answers(&two, ONE).await;
    assert_answers(&one, TWO).await;
    let itself = soon(two.dial(&seed)).await;
    assert!(matches!(itself, Err(AddressError::Refused { refusal: Refusal::Itself, .. })), "{itself:?}");
}

fn start(builder: Builder, lines: &Lines, address: &str) -> Endpoint {
    builder.config(config()).start(lines.clone(), lines.listen(address)).expect("the configuration is valid")
}

fn is_unknown(from: &Endpoint, to: NodeId) -> bool {
    matches!(from.try_send(to, Message::new(PROTOCOL, "")), Err(SendError::UnknownPeer(_)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_is_dialled_over_tcp() {
    let bind = async |node| builder(node).bind("127.0.0.1:0").await.expect("loopback is free");
    assert_joins(bind(ONE).await, bind(TWO).await).await;
    let client = builder(ONE).start_client(Tcp).expect("the configuration is valid");
    assert_eq!(client.advertised_address(), None);
    assert_joins(client, bind(TWO).await).await;
}

#[cfg(unix)]
#[tokio::test]
async fn a_seed_is_dialled_over_a_unix_socket() {
    use quorate_net::connection::Unix;
    let directory = tempfile::TempDir::new_in("/tmp").unwrap();
    let acceptor = Unix::bind(directory.path().join("two"), Default::default()).unwrap();
    assert_joins(builder(ONE).start_client(Unix).unwrap(), builder(TWO).start(Unix, acceptor).unwrap()).await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_seed_needs_a_trusted_certificate_for_the_id_that_it_claims() {
    use quorate_transport::error::Mistrust;

    use crate::roads::{Authority, tls};
    let (ours, others) = (Authority::new(), Authority::named("another"));
    let revoking = tls(ours.material(1).with_revocations(ours.revoking(77)).unwrap());
    let revoked = tls(ours.material_with(&[2], |params| params.serial_number = Some(77.into())));
    for road in crate::roads::SECURE {
        assert_joins(
            road.start(builder(ONE), &ours.tls(1)).await,
            road.start(builder(TWO), &ours.tls(2)).await,
        )
        .await;
        for (one, two, why) in [
            (ours.tls(1), ours.tls(3), Mistrust::WrongName),
            (ours.tls(1), others.tls(2), Mistrust::UnknownIssuer),
            (ours.tls(1), tls(ours.expired(2)), Mistrust::Expired),
            (revoking.clone(), revoked.clone(), Mistrust::Revoked),
            (ours.tls(9), ours.tls(2), Mistrust::OursRefused),
        ] {
            let (one, two) = (road.start(builder(ONE), &one).await, road.start(builder(TWO), &two).await);
            let dialled = soon(one.dial(two.local_addr())).await;
            let expected = Refusal::Untrusted(why);
            assert!(
                matches!(dialled, Err(AddressError::Refused { refusal, .. }) if refusal == expected),
                "{road:?}, {why:?}: {dialled:?}"
            );
            assert!(is_unknown(&one, TWO) && is_unknown(&two, ONE));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_dial_says_why_and_adds_no_peer() {
    let lines = Lines::default();
    let one = start(builder(ONE), &lines, "one");
    assert!(matches!(one.dial("nowhere").await, Err(AddressError::Unreachable { .. })));
    let _mute = lines.listen("mute");
    assert!(one.dial("mute").await.unwrap_err().to_string().contains("timed out after 3s"));
    let _other = start(Endpoint::builder(ClusterId::new(9), TWO), &lines, "other");
    let other = one.dial("other").await;
    assert!(matches!(other, Err(AddressError::Refused { refusal: Refusal::WrongCluster { .. }, .. })));

    let mut small = config();
    small.connections_max = 1;
    let _two = builder_with(TWO, small).start(lines.clone(), lines.listen("two")).unwrap();
    let three = start(builder(NodeId::new(3)), &lines, "three");
    three.dial("two").await.expect("one place is free");
    assert!(matches!(one.dial("two").await, Err(AddressError::Refused { refusal: Refusal::Full, .. })));
    assert!(is_unknown(&one, TWO));
    one.shutdown().await;
    assert!(matches!(one.dial("two").await, Err(AddressError::Closed)));
    assert!(matches!(one.set_peer_address(TWO, "two"), Err(AddressError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_at_a_peers_former_address_is_not_that_of_the_dialled_one() {
    let (lines, latency) = (Lines::default(), Duration::from_millis(100));
    let connector = WithLatency(lines.clone(), latency);
    let one = builder(ONE).config(config()).start(connector, lines.listen("former")).unwrap();
    one.set_peer_address(TWO, "former").unwrap();
    let two = start(builder(TWO), &lines, "current");
    // Node 2 stops after it has identified itself, so the link falls back to the address that node 1 has
    // taken over.
    let stop = async {
        sleep(latency * 3 / 2).await;
        two.shutdown().await;
        drop(two);
    };
    let (dialled, ()) = tokio::join!(one.dial("current"), stop);
    let error = dialled.unwrap_err();
    assert!(matches!(error, AddressError::Unreachable { .. }), "{error:?}");
    assert!(error.to_string().contains("former address"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn dialling_again_does_not_disturb_a_call() {
    let wires = Wires::default();
    let (one, two) = (wires.start(1, 1, config()), wires.start(2, 2, config()));
    let mut answers = Answers::register(&two);
    one.dial("2").await.expect("two listens");
    assert_eq!(wires.dials(), 1, "behind a load balancer, a second stream could lead to another node");
    let again = async {
        answers.begun().await;
        assert_eq!(one.dial("2").await.expect("two listens"), TWO);
        sleep(Duration::from_secs(1)).await;
        answers.release();
    };
    let (answer, ()) = tokio::join!(one.call(TWO, Message::new(PROTOCOL, "wait")), again);
    assert_eq!(answer.expect("the connection was kept"), "wait");
}

#[tokio::test(start_paused = true)]
async fn an_unconfigured_peer_is_remembered_only_while_it_is_connected() {
    let lines = Lines::default();
    let two = start(builder(TWO), &lines, "two");
    for node in (100..120).map(NodeId::new) {
        let client = builder_with(node, config()).start_client(lines.clone()).unwrap();
        let (echo, _registered) = Echo::register(&client);
        client.dial("two").await.expect("two listens");
        assert!(timeout(Duration::from_secs(1), two.events().next()).await.is_err(), "it is no peer yet");
        for number in 0..3u64 {
            two.try_send(node, Message::new(PROTOCOL, number.to_le_bytes().to_vec()))
                .expect("it is connected");
        }
        sleep(Duration::from_secs(60)).await;
        assert_eq!(echo.messages(), [0, 1, 2]);
        drop(client);
        sleep(Duration::from_secs(1)).await;
        assert!(is_unknown(&two, node));
    }
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 1, "only the listener is left");
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_unknown_until_it_sends_again() {
    let lines = Lines::default();
    let (one, two) = (start(builder(ONE), &lines, "one"), start(builder(TWO), &lines, "two"));
    let _echoing = (Echo::register(&one), Echo::register(&two));
    one.dial("two").await.expect("two listens");
    assert_answers(&two, ONE).await;
    two.remove_peer_address(ONE);
    sleep(Duration::from_secs(60)).await;
    assert!(is_unknown(&two, ONE));
    assert_answers(&one, TWO).await;
    assert_answers(&two, ONE).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_returns_at_a_new_address_is_reachable() {
    for successor in ["nobody", "silence", "another node"] {
        let lines = Lines::default();
        let (one, two) = (start(builder(ONE), &lines, "old"), start(builder(TWO), &lines, "two"));
        assert_eq!(two.dial("old").await.expect("one listens"), ONE);
        drop(one);
        let _silent = (successor == "silence").then(|| lines.listen("old"));
        let _three = (successor == "another node").then(|| start(builder(NodeId::new(3)), &lines, "old"));
        sleep(Duration::from_secs(10)).await;

        let one = start(builder(ONE).boot(BootId::new(11)), &lines, "new");
        let _echoing = Echo::register(&one);
        let began = Instant::now();
        one.dial("two").await.expect("two listens");
        assert_answers(&two, ONE).await;
        assert!(began.elapsed() <= Duration::from_millis(1100), "{successor}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_pinned_peer_is_reached_only_at_its_address() {
    let lines = Lines::default();
    let (one, two) = (start(builder(ONE), &lines, "one"), start(builder(TWO), &lines, "two"));
    let _echoing = Echo::register(&one);
    two.set_peer(ONE, "a proxy that is down");
    one.dial("two").await.expect("two listens");
    assert!(two.call(ONE, Message::new(PROTOCOL, "")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_new_address_applies_to_the_next_send() {
    let lines = Lines::default();
    let (one, two) = (start(builder(ONE), &lines, "one"), start(builder(TWO), &lines, "two"));
    let (_echoing, _silent) = (Echo::register(&two), lines.listen("silent"));
    for stale in ["nowhere", "silent"] {
        one.remove_peer_address(TWO);
        one.set_peer_address(TWO, stale).unwrap();
        sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        one.set_peer_address(TWO, "two").unwrap();
        assert_answers(&one, TWO).await;
        assert_eq!(began.elapsed(), Duration::ZERO, "{stale}");
    }
}

#[cfg(feature = "tls")]
#[tokio::test(start_paused = true)]
async fn reverse_connections_are_renewed_without_loss() {
    let (authority, lines, mut config) = (crate::roads::Authority::new(), Lines::default(), config());
    (config.connection_age_max, config.connection_age_grace) =
        (Duration::from_secs(8), Duration::from_secs(2));
    let (one, two) = (authority.tls(1), authority.tls(2));
    let one = builder_with(ONE, config.clone()).start_client(one.connector(lines.clone())).unwrap();
    let two =
        builder_with(TWO, config).start(two.connector(lines.clone()), two.acceptor(lines.listen("two")));
    let (two, (echo, _registered)) = (two.unwrap(), Echo::register(&one));
    one.dial("two").await.expect("two listens");
    for number in 0..300u64 {
        two.try_send(ONE, Message::new(PROTOCOL, number.to_le_bytes().to_vec())).expect("it is connected");
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(echo.messages(), Vec::from_iter(0..300));
    assert!(lines.dialled().len() >= 8, "both connections were renewed: {}", lines.dialled().len());
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_closes_the_stream_after_an_inquiry_is_dialled_again() {
    let wires = Wires::default();
    let (two, mut streams) = (wires.start(2, 2, config()), wires.by_hand("9"));
    let seed = async {
        loop {
            let (mut stream, mut theirs) = (streams.recv().await.unwrap(), [0; 96]);
            stream.read_exact(&mut theirs).await.unwrap();
            assert_eq!(checksummed(theirs.to_vec()), theirs);
            stream.write_all(&hello((1, 1))).await.unwrap();
            if theirs[72..80] == 9u64.to_le_bytes() {
                return stream;
            }
        }
    };
    let (dialled, _stream) = tokio::join!(two.dial("9"), seed);
    assert_eq!(dialled.expect("nine listens"), NodeId::new(9));
    assert!(matches!(two.events().next().await, Some(PeerEvent::Up { .. })));
}

/// It would treat an invitation as a protocol violation.
#[tokio::test(start_paused = true)]
async fn an_unconfigured_peer_that_accepts_no_invitations_is_not_asked_for_a_reverse_connection() {
    let wires = Wires::default();
    let two = wires.start(2, 2, config());
    let mut stream = wires.dial("2").unwrap();
    stream.write_all(&hello((1, 1))).await.unwrap();
    stream.read_exact(&mut [0; 96]).await.unwrap();
    assert!(is_unknown(&two, NodeId::new(9)));
}

#[tokio::test]
async fn the_advertised_address_can_be_dialled_or_is_absent() {
    let builder = || Endpoint::builder(CLUSTER, ONE);
    let plain = builder().bind("127.0.0.1:0").await.unwrap();
    assert_eq!(plain.advertised_address().as_deref(), Some(plain.local_addr()));
    let named = builder().advertise("db_1:0\n").bind("127.0.0.1:0").await.unwrap();
    assert_eq!(named.advertised_address(), Some(named.local_addr().replace("127.0.0.1", "db_1")));
    let lines = Lines::default();
    for wildcard in ["0.0.0.0:7000", "[::]:7000"] {
        assert_eq!(start(builder(), &lines, wildcard).advertised_address(), None);
    }
    for wrong in ["0.0.0.0:7000", "db", "", "$(POD_IP):7000"] {
        let started = builder().advertise(wrong).bind("127.0.0.1:0").await;
        assert!(matches!(started, Err(StartError::AdvertisedAddress { .. })), "{wrong}: {started:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_peer_is_dialled_only_for_a_message() {
    let lines = Lines::default();
    let one = start(builder(ONE), &lines, "one");
    one.set_peer_address(TWO, "two").unwrap();
    assert!(one.suspend_peer(TWO));
    sleep(Duration::from_secs(10)).await;
    let dials = lines.dialled().len();
    sleep(Duration::from_secs(600)).await;
    assert_eq!(lines.dialled().len(), dials);
    assert_eq!(
        tokio::runtime::Handle::current().metrics().num_alive_tasks(),
        1,
        "only the listener's task is left"
    );
    assert!(one.has_peer_address(TWO));

    let two = start(builder(TWO), &lines, "two");
    let _echoing = Echo::register(&two);
    assert_answers(&one, TWO).await;
}

#[tokio::test(start_paused = true)]
async fn clients_leave_room_for_peers_and_for_nodes_that_join() {
    let (lines, mut small) = (Lines::default(), config());
    small.connections_max = 8;
    let two = builder_with(TWO, small).start(lines.clone(), lines.listen("two")).unwrap();
    let mut admitted = Vec::new();
    for id in 10..30 {
        let node = match id {
            ..20 => builder(id.into()).start_client(lines.clone()).unwrap(),
            _ => start(builder(id.into()), &lines, &id.to_string()),
        };
        admitted.extend(node.dial("two").await.ok().map(|_| (id, node)));
    }
    assert!(admitted.iter().map(|node| node.0).eq((10..18).chain([20])));
    let (one, _echoing) = (start(builder(ONE), &lines, "one"), Echo::register(&two));
    two.set_peer_address(ONE, "one").unwrap();
    one.dial("two").await.unwrap();
    assert_answers(&one, TWO).await;
}

#[tokio::test(start_paused = true)]
async fn an_adopting_node_meets_the_steps_before_and_after_it_and_no_other_name() {
    let [ours, other] = ["orders", "staging"].map(|name| ClusterId::from_name(name).unwrap());
    let old = ClusterId::new(1);
    let steps = [(ours, None), (old, Some(ours)), (old, None), (old, Some(other)), (other, None)];
    for (a, b) in (0..25).map(|pair| (pair / 5, pair % 5)) {
        let lines = Lines::default();
        let [one, two] = [(a, ONE, "one"), (b, TWO, "two")].map(|(step, node, address): (usize, _, _)| {
            start(
                steps[step].1.into_iter().fold(Endpoint::builder(steps[step].0, node), Builder::adopting),
                &lines,
                address,
            )
        });
        let _echoing = (Echo::register(&one), Echo::register(&two));
        match one.dial("two").await {
            Ok(_) if a.abs_diff(b) <= 1 => {
                assert_answers(&one, TWO).await;
                assert_answers(&two, ONE).await;
            }
            Err(AddressError::Refused { refusal: Refusal::WrongCluster { .. }, .. }) if a.abs_diff(b) > 1 => {
            }
            result => panic!("{a} to {b}: {result:?}"),
        }
    }
    for (own, adopted) in [(ours, other), (old, ClusterId::new(2))] {
        let started = Endpoint::builder(own, ONE).adopting(adopted).start_client(Lines::default());
        assert!(matches!(started, Err(StartError::Config(ref invalid)) if invalid.field() == "adopting"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dial_replaces_a_suspended_peer_that_is_connected_to_another_process() {
    let lines = Lines::default();
    let [one, two, _newer] = [(ONE, "one"), (TWO, "two"), (TWO, "reused")]
        .map(|(id, at)| start(builder(id).boot((at.len() as u64).into()), &lines, at));
    let _echoing = Echo::register(&two);
    one.dial("reused").await.unwrap();
    one.suspend_peer(TWO);
    one.dial("two").await.unwrap();
    assert_answers(&one, TWO).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_error_says_why_a_peer_is_not_connected() {
    let lines = Lines::default();
    let one = start(builder(ONE), &lines, "one");
    let other = start(Endpoint::builder(ClusterId::new(9), TWO), &lines, "other");
    one.set_peer_address(TWO, "other").unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(one.last_error(TWO).unwrap().contains("different cluster"));

    drop(other);
    let _two = start(builder(TWO), &lines, "two");
    one.dial("two").await.unwrap();
    assert_eq!(one.last_error(TWO), None);
}
