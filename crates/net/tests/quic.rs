//! QUIC, which is implemented entirely as a connector and an acceptor.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::roads::{Authority, Echo, ONE, PROTOCOL, TWO, builder, echoed, refusal, soon, tls};
use quorate_net::Endpoint;
use quorate_net::connection::Connector;
use quorate_net::quic::{Quic, QuicConfig, QuicError};
use quorate_net::tls::Tls;
use quorate_transport::error::{Mistrust, Refusal};
use quorate_transport::{CallError, Lane, Message, Transport};
use tokio::io::AsyncWrite;
use tokio::net::UdpSocket;

async fn start(node: quorate_core::NodeId, tls: &Tls, config: QuicConfig) -> Endpoint {
    let (connector, acceptor) = Quic::bind("127.0.0.1:0", tls, config).await.expect("loopback is free");
    builder(node).start(connector, acceptor).expect("the configuration is valid")
}

/// The result when node 1 dials node 2, each with its own certificates.
async fn verdict(one: Tls, two: Tls) -> Refusal {
    let two = start(TWO, &two, QuicConfig::default()).await;
    let (echo, _registered) = Echo::register(&two);
    let one = start(ONE, &one, QuicConfig::default()).await;
    let mut events = one.events();
    one.set_peer(TWO, two.local_addr());
    let why = refusal(&mut events).await;
    let refused = one.call(TWO, Message::new(PROTOCOL, "")).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    assert_eq!(echo.count(), 0);
    why
}

#[tokio::test]
async fn nodes_talk_both_ways_on_all_lanes() {
    let authority = Authority::new();
    let two = start(TWO, &authority.tls(2), QuicConfig::default()).await;
    let one = start(ONE, &authority.tls(1), QuicConfig::default()).await;
    let _echoing = (Echo::register(&one), Echo::register(&two));
    one.set_peer(TWO, two.local_addr());
    two.set_peer(ONE, one.local_addr());
    for lane in [Lane::Control, Lane::Normal, Lane::Bulk] {
        let mut long = Message::new(PROTOCOL, vec![7; 1 << 20]);
        long.lane = lane;
        let answer = soon(one.call(TWO, long)).await.expect("two answers");
        assert_eq!(answer, vec![7; 1 << 20]);
    }
    echoed(&two, ONE, "back").await;
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test]
async fn both_ends_are_integrity_protected() {
    let authority = Authority::new();
    let two = start(TWO, &authority.tls(2), QuicConfig::default()).await;
    let bound = Quic::bind("127.0.0.1:0", &authority.tls(1), QuicConfig::default()).await;
    let (connector, _acceptor) = bound.expect("loopback is free");
    crate::roads::assert_sealed(connector, &two).await;
}

#[tokio::test]
async fn certificates_are_bound_to_nodes_as_over_tls() {
    let (ours, others) = (Authority::new(), Authority::named("another"));
    let cases = [
        (ours.tls(1), ours.tls(3), Mistrust::WrongName),
        (ours.tls(1), others.tls(2), Mistrust::UnknownIssuer),
        (ours.tls(1), Authority::new().tls(2), Mistrust::UnknownIssuer),
        (ours.tls(1), tls(ours.expired(2)), Mistrust::Expired),
        (ours.tls(9), ours.tls(2), Mistrust::OursRefused),
        (tls(ours.expired(1)), ours.tls(2), Mistrust::OursRefused),
    ];
    for (one, two, why) in cases {
        assert_eq!(verdict(one, two).await, Refusal::Untrusted(why));
    }
}

#[tokio::test]
async fn reloading_takes_effect_without_waiting() {
    let (ours, others) = (Authority::new(), Authority::named("another"));
    let (one_tls, two_tls) = (ours.tls(1), others.tls(2));
    let two = start(TWO, &two_tls, QuicConfig::default()).await;
    let _echoing = Echo::register(&two);
    let one = start(ONE, &one_tls, QuicConfig::default()).await;
    let mut events = one.events();
    one.set_peer(TWO, two.local_addr());
    assert_eq!(refusal(&mut events).await, Refusal::Untrusted(Mistrust::UnknownIssuer));
    // The acceptor now has a certificate that the dialler trusts. The dialler retries after its own reload.
    two_tls.reload(ours.material(2)).expect("the material fits together");
    one_tls.reload(ours.material(1)).expect("the material fits together");
    echoed(&one, TWO, "let in").await;
}

#[tokio::test]
async fn address_validation_costs_only_a_round_trip() {
    let authority = Authority::new();
    let mut wary = QuicConfig::default();
    wary.unproven_max = 0;
    let two = start(TWO, &authority.tls(2), wary).await;
    let _echoing = Echo::register(&two);
    let one = start(ONE, &authority.tls(1), QuicConfig::default()).await;
    one.set_peer(TWO, two.local_addr());
    echoed(&one, TWO, "hi").await;
}

#[tokio::test]
async fn non_quic_datagrams_are_ignored() {
    let authority = Authority::new();
    let two = start(TWO, &authority.tls(2), QuicConfig::default()).await;
    let _echoing = Echo::register(&two);
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("loopback is free");
    let mut rng = quorate_core::Rng::from_seed(3);
    for _ in 0..500 {
        let len = rng.index(1400);
        let datagram: Vec<u8> = (0..len).map(|_| rng.next_u64() as u8).collect();
        // What the kernel has no room for is lost, as on any network.
        let _ = socket.send_to(&datagram, two.local_addr()).await;
    }
    let one = start(ONE, &authority.tls(1), QuicConfig::default()).await;
    one.set_peer(TWO, two.local_addr());
    echoed(&one, TWO, "hi").await;
}

#[tokio::test]
async fn limits_out_of_their_range_are_named() {
    let tls = Authority::new().tls(1);
    let mut config = QuicConfig::default();
    config.idle_max = Duration::from_secs(1);
    let refused = Quic::bind("127.0.0.1:0", &tls, config).await;
    assert!(
        matches!(refused, Err(QuicError::Config(ref invalid)) if invalid.field() == "idle_max"),
        "{refused:?}"
    );
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("`idle_max` is 1s; allowed: above keep_alive"), "{error}");
    let refused = Quic::bind("256.0.0.1:0", &tls, QuicConfig::default()).await;
    assert!(matches!(refused, Err(QuicError::Bind { .. })), "{refused:?}");
}

/// Relays datagrams between an endpoint and the returned address, until it is stopped.
async fn relay(to: &str) -> (String, Arc<AtomicBool>) {
    let (near, far) = (UdpSocket::bind("127.0.0.1:0").await, UdpSocket::bind("127.0.0.1:0").await);
    let (near, far) = (near.expect("loopback is free"), far.expect("loopback is free"));
    far.connect(to).await.expect("it is an address");
    let address = near.local_addr().expect("it is bound").to_string();
    let cut = Arc::new(AtomicBool::new(false));
    let is_cut = cut.clone();
    tokio::spawn(async move {
        let (mut there, mut back, mut dialler) = ([0; 2048], [0; 2048], None);
        while !is_cut.load(SeqCst) {
            tokio::select! {
                Ok((len, from)) = near.recv_from(&mut there) => {
                    dialler = Some(from);
                    let _ = far.send(&there[..len]).await;
                }
                Ok(len) = far.recv(&mut back) => {
                    if let Some(dialler) = dialler {
                        let _ = near.send_to(&back[..len], dialler).await;
                    }
                }
            }
        }
        // Keep the sockets open, so that senders get no ICMP error.
        std::future::pending::<()>().await;
    });
    (address, cut)
}

#[tokio::test]
async fn little_data_is_buffered_ahead_of_urgent_messages() {
    let authority = Authority::new();
    let two = start(TWO, &authority.tls(2), QuicConfig::default()).await;
    let (address, cut) = relay(two.local_addr()).await;
    let tls = authority.tls(1);
    let bound = Quic::bind("127.0.0.1:0", &tls, QuicConfig::default()).await;
    let (connector, _acceptor) = bound.expect("loopback is free");
    let mut stream = soon(connector.connect(TWO, &address)).await.expect("two is there");
    cut.store(true, SeqCst);
    // Nothing is acknowledged any more, so what the stream still accepts is what it buffers.
    let (piece, mut taken) = ([0; 16 << 10], 0);
    let mut cx = Context::from_waker(Waker::noop());
    while let Poll::Ready(written) = Pin::new(&mut stream).poll_write(&mut cx, &piece) {
        taken += written.expect("the connection hasn't timed out");
        tokio::task::yield_now().await;
    }
    assert!((1..=256 << 10).contains(&taken), "{taken} bytes were taken in");
}

async fn start_at(address: &str, builder: quorate_net::Builder, tls: &Tls) -> Result<Endpoint, QuicError> {
    // No timeout may help these tests.
    let mut config = QuicConfig::default();
    config.idle_max = Duration::from_secs(3600);
    let (connector, acceptor) = Quic::bind(address, tls, config).await?;
    Ok(builder.start(connector, acceptor).expect("the configuration is valid"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_port_is_free_after_shutdown() {
    let authority = Authority::new();
    let one = start(ONE, &authority.tls(1), QuicConfig::default()).await;
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("loopback is free");
    let (mut address, mut stopped) = ("127.0.0.1:0".to_owned(), Vec::new());
    for boot in 10..14 {
        let two =
            start_at(&address, builder(TWO).boot(quorate_core::BootId::new(boot)), &authority.tls(2)).await;
        let two = two.expect("the port is free");
        let _echoing = Echo::register(&two);
        address = two.local_addr().to_owned();
        one.set_peer(TWO, &address);
        two.set_peer(ONE, one.local_addr());
        two.set_peer(quorate_core::NodeId::new(3), silent.local_addr().unwrap().to_string());
        echoed(&one, TWO, "hi").await;
        if boot % 2 == 0 {
            two.shutdown().await
        } else {
            two.drain(Duration::ZERO).await
        }
        stopped.push(two);
    }
}

#[tokio::test]
async fn either_ip_version_is_dialled_from_any_socket() {
    if UdpSocket::bind("[::1]:0").await.is_err() {
        let line = b"skipped: either_ip_version_is_dialled_from_any_socket: no IPv6\n";
        return std::io::Write::write_all(&mut std::io::stderr(), line).unwrap();
    }
    let authority = Authority::new();
    for (from, to) in [("[::]:0", "127.0.0.1:0"), ("[::1]:0", "127.0.0.1:0"), ("127.0.0.1:0", "[::1]:0")] {
        let one = start_at(from, builder(ONE), &authority.tls(1)).await.unwrap();
        let two = start_at(to, builder(TWO), &authority.tls(2)).await.unwrap();
        let _echoing = Echo::register(&two);
        one.set_peer(TWO, two.local_addr());
        assert_eq!(soon(one.call(TWO, Message::new(PROTOCOL, "hi"))).await.expect(from), "hi");
    }
}

#[tokio::test]
async fn a_killed_server_is_reached_as_soon_as_it_is_back() {
    let authority = Authority::new();
    let (one, tls) =
        (start_at("127.0.0.1:0", builder(ONE), &authority.tls(1)).await.unwrap(), authority.tls(2));
    let mut address = "127.0.0.1:0".to_owned();
    for boot in 10..13 {
        // Dropping a runtime stops its tasks before they can send a close frame.
        let (started, address_of) = tokio::sync::oneshot::channel();
        let (kill, killed) = tokio::sync::oneshot::channel::<()>();
        let tls = tls.clone();
        let process = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let two = runtime
                .block_on(start_at(&address, builder(TWO).boot(quorate_core::BootId::new(boot)), &tls))
                .unwrap();
            let _echoing = Echo::register(&two);
            started.send(two.local_addr().to_owned()).unwrap();
            let _ = runtime.block_on(killed);
            drop(runtime);
        });
        address = address_of.await.expect("the port is free");
        one.set_peer(TWO, &address);
        let reached = tokio::time::timeout(Duration::from_secs(20), echoed(&one, TWO, "hi")).await;
        reached.expect("the old connection is reset, long before its timeout");
        drop(kill);
        process.await.expect("no panic");
    }
}
