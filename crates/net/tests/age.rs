//! Connections are renewed at their age limit without losing messages. The clock is paused.

use std::time::Duration;

use crate::roads::{Authority, Echo, Lines, ONE, PROTOCOL, TWO, builder_with, config, refusal, soon};
use quorate_net::tls::Tls;
use quorate_net::{Endpoint, EndpointConfig};
use quorate_transport::error::{Mistrust, Reason, Refusal};
use quorate_transport::{CallError, Message, PeerEvent, Transport};
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);

fn aging(age_max: Duration) -> EndpointConfig {
    let mut config = config();
    config.connection_age_max = age_max;
    config.backoff_max = Duration::from_secs(2);
    config
}

/// Nodes 1 and 2 over TLS; node 2 echoes.
struct Pair {
    lines: Lines,
    one_tls: Tls,
    two_tls: Tls,
    one: Endpoint,
    two: Endpoint,
}

impl Pair {
    fn new(authority: &Authority, dialling: EndpointConfig, listening: EndpointConfig) -> Self {
        let lines = Lines::default();
        let (one_tls, two_tls) = (authority.tls(1), authority.tls(2));
        let start = |node, tls: &Tls, config, address| {
            let acceptor = tls.acceptor(lines.listen(address));
            let started = builder_with(node, config).start(tls.connector(lines.clone()), acceptor);
            started.expect("the configuration is valid")
        };
        let one = start(ONE, &one_tls, dialling, "one");
        let two = start(TWO, &two_tls, listening, "two");
        Self { lines, one_tls, two_tls, one, two }
    }

    /// Waits until node 1 has dialled this many times.
    async fn dialled(&self, times: usize) {
        while self.lines.dialled().len() < times {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn old_connections_are_replaced_and_nothing_is_lost() {
    let pair = Pair::new(&Authority::new(), aging(MINUTE), aging(MINUTE));
    let (echo, _registered) = Echo::register(&pair.two);
    let mut events = pair.one.events();
    pair.one.set_peer(TWO, "two");
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let began = Instant::now();
    let mut sent = 0u64;
    while began.elapsed() < 5 * MINUTE {
        for _ in 0..10 {
            let message = Message::new(PROTOCOL, sent.to_le_bytes().to_vec());
            pair.one.try_send(TWO, message).expect("there is room");
            sent += 1;
        }
        let answer = pair.one.call(TWO, Message::new(PROTOCOL, "hi")).await;
        assert_eq!(answer.expect("a quick call never ends with its connection"), "hi");
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(echo.messages(), (0..sent).collect::<Vec<_>>());
    // An age is between half a minute and a whole one.
    let renewed = pair.lines.dialled().len() - 1;
    assert!((4..=10).contains(&renewed), "{renewed}");
    // The peer was never reported as down.
    assert!(tokio::time::timeout(Duration::ZERO, events.next()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_call_may_outlast_the_age_of_its_connection_by_the_grace() {
    let pair = Pair::new(&Authority::new(), aging(MINUTE), aging(MINUTE));
    let (_echo, _registered) = Echo::register(&pair.two);
    pair.one.set_peer(TWO, "two");
    let began = Instant::now();
    let stuck = pair.one.call(TWO, Message::new(PROTOCOL, "stick"));
    let others = async {
        // While the stuck call keeps the old connection in use, quick calls still go through.
        loop {
            let asked = Instant::now();
            let answer = pair.one.call(TWO, Message::new(PROTOCOL, "hi")).await;
            assert_eq!(answer.expect("only the call that doesn't end is given up"), "hi");
            assert!(asked.elapsed() <= Duration::from_millis(150), "{:?}", asked.elapsed());
            sleep(Duration::from_millis(37)).await;
        }
    };
    let ended = tokio::select! {
        ended = stuck => ended,
        () = others => unreachable!("it has no end"),
    };
    assert!(matches!(ended, Err(CallError::Indeterminate(Reason::Disconnected))), "{ended:?}");
    let grace = config().connection_age_grace;
    assert!((MINUTE / 2 + grace..=MINUTE + grace).contains(&began.elapsed()), "{:?}", began.elapsed());
    let answer = pair.one.call(TWO, Message::new(PROTOCOL, "after")).await;
    assert_eq!(answer.expect("the new connection is in use"), "after");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_can_no_longer_authenticate_is_dropped() {
    let authority = Authority::new();
    let pair = Pair::new(&authority, aging(MINUTE), aging(MINUTE));
    let (_echo, _registered) = Echo::register(&pair.two);
    let mut events = pair.one.events();
    pair.one.set_peer(TWO, "two");
    let hi = || pair.one.call(TWO, Message::new(PROTOCOL, "hi"));
    assert_eq!(soon(hi()).await.expect("two answers"), "hi");
    // An expired certificate cannot be reloaded, so the renewal is sent to a listener that started with one.
    let (expired, lines) = (crate::roads::tls(authority.expired(2)), &pair.lines);
    let _expired =
        builder_with(TWO, aging(MINUTE)).start(lines.clone(), expired.acceptor(lines.listen("expired")));
    pair.one.set_peer(TWO, "expired");
    assert_eq!(soon(hi()).await.expect("the old connection stands"), "hi");
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let down = tokio::time::timeout(2 * MINUTE, events.next()).await.expect("it gets old");
    assert!(matches!(down, Some(PeerEvent::Down { .. })), "{down:?}");
    assert_eq!(refusal(&mut events).await, Refusal::Untrusted(Mistrust::Expired));
    assert!(matches!(hi().await, Err(CallError::NotSent(_))));
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_renew_its_connection_is_cut() {
    let authority = Authority::new();
    let pair = Pair::new(&authority, aging(1440 * MINUTE), aging(MINUTE));
    let (_echo, _registered) = Echo::register(&pair.two);
    let mut events = pair.one.events();
    pair.one.set_peer(TWO, "two");
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let since = Instant::now();
    // The peer can no longer authenticate.
    pair.one_tls.reload(Authority::new().material(1)).expect("the material fits together");
    let down = tokio::time::timeout(5 * MINUTE, events.next()).await.expect("it is cut");
    assert!(matches!(down, Some(PeerEvent::Down { .. })), "{down:?}");
    let age_max = MINUTE + 4 * config().connection_age_grace;
    assert!(since.elapsed().abs_diff(age_max) <= Duration::from_secs(1), "{:?}", since.elapsed());
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Refused { why: Refusal::Untrusted(_), .. })));
}

#[tokio::test(start_paused = true)]
async fn an_unauthenticated_connection_has_no_age_limit() {
    let lines = Lines::default();
    let start = |node, address| {
        let started = builder_with(node, aging(MINUTE)).start(lines.clone(), lines.listen(address));
        started.expect("the configuration is valid")
    };
    let (one, two) = (start(ONE, "one"), start(TWO, "two"));
    let (_echo, _registered) = Echo::register(&two);
    one.set_peer(TWO, "two");
    sleep(60 * MINUTE).await;
    assert_eq!(one.call(TWO, Message::new(PROTOCOL, "hi")).await.expect("two answers"), "hi");
    assert_eq!(lines.dialled(), ["two"]);
}

#[tokio::test(start_paused = true)]
async fn a_restart_during_a_renewal_is_a_new_incarnation() {
    let pair = Pair::new(&Authority::new(), aging(MINUTE), aging(MINUTE));
    let (_echo, _registered) = Echo::register(&pair.two);
    let mut events = pair.one.events();
    pair.one.set_peer(TWO, "two");
    pair.dialled(1).await;
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    // Another process takes the address over, while the old one keeps its connections.
    let acceptor = pair.two_tls.acceptor(pair.lines.listen("two"));
    let builder = Endpoint::builder(crate::roads::CLUSTER, TWO).config(aging(MINUTE));
    let again = builder.start(pair.two_tls.connector(pair.lines.clone()), acceptor).expect("it is valid");
    let (_echo, _registered) = Echo::register(&again);
    let down = tokio::time::timeout(2 * MINUTE, events.next()).await.expect("the connection gets old");
    assert!(matches!(down, Some(PeerEvent::Down { why: Reason::PeerRestarted, .. })), "{down:?}");
    match soon(events.next()).await {
        Some(PeerEvent::Up { peer }) => assert_eq!(peer, *again.local()),
        other => panic!("{other:?}"),
    }
}
