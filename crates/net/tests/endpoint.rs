//! Endpoint behaviour beyond the transport contract, over loopback TCP.

use std::sync::Arc;
use std::time::Duration;

use crate::support::{Answers, PROTOCOL, bind, identity, patient, soon};
use quorate_core::{ClusterId, NodeId, Outcome};
use quorate_net::{Endpoint, EndpointConfig, StartError};
use quorate_transport::error::{Reason, Refusal};
use quorate_transport::{CallError, Lane, Message, PeerEvent, SendError, StatusCode, Transport};
use tokio::net::{TcpListener, TcpSocket};

const TWO: NodeId = NodeId::new(2);

/// An address that refuses connections for as long as the socket lives.
fn refusing() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("sockets can be made");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("loopback is free");
    let address = socket.local_addr().expect("it is bound").to_string();
    (socket, address)
}

/// A listener that never responds, and its address.
async fn silent() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

#[tokio::test]
async fn simultaneous_dials_both_succeed() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let (answers_one, answers_two) = (Answers::register(&one), Answers::register(&two));
    one.set_peer(TWO, two.local_addr());
    two.set_peer(NodeId::new(1), one.local_addr());
    let (a, b) = tokio::join!(
        one.call(TWO, Message::new(PROTOCOL, "from one")),
        two.call(NodeId::new(1), Message::new(PROTOCOL, "from two")),
    );
    assert_eq!(a.expect("two answers"), "from one");
    assert_eq!(b.expect("one answers"), "from two");
    drop((answers_one, answers_two));
}

#[tokio::test]
async fn a_peer_of_another_cluster_is_refused_once_with_a_typed_error() {
    let two = Endpoint::builder(ClusterId::new(7), TWO).config(patient()).bind("127.0.0.1:0").await;
    let two = two.expect("loopback is free");
    let one = bind(1, 1, patient()).await;
    let mut events = one.events();
    one.set_peer(TWO, two.local_addr());
    let why = Refusal::WrongCluster { theirs: ClusterId::new(7) };
    assert_eq!(soon(events.next()).await, Some(PeerEvent::Refused { node: TWO, why }));
    let refused = one.call(TWO, Message::new(PROTOCOL, "")).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    let message = Message::new(PROTOCOL, "");
    assert_eq!(one.try_send(TWO, message.clone()), Err(SendError::Disconnected(message)));
}

#[tokio::test]
async fn calls_that_wait_for_a_refused_handshake_are_not_sent() {
    let two = bind(2, 2, patient()).await;
    let one = bind(1, 1, patient()).await;
    // The address leads to node 2, not to node 3.
    one.set_peer(NodeId::new(3), two.local_addr());
    let refused = one.call(NodeId::new(3), Message::new(PROTOCOL, "")).await;
    let expected = CallError::NotSent(Reason::Refused(Refusal::WrongNode { theirs: TWO }));
    assert_eq!(refused, Err(expected.clone()));
    assert_eq!(expected.outcome(), Outcome::NotDone);
}

#[tokio::test]
async fn an_address_of_the_local_node_is_refused() {
    let one = bind(1, 1, patient()).await;
    one.set_peer(TWO, one.local_addr());
    let refused = one.call(TWO, Message::new(PROTOCOL, "")).await;
    assert_eq!(refused, Err(CallError::NotSent(Reason::Refused(Refusal::Itself))));
}

#[tokio::test]
async fn an_unreachable_peer_is_not_sent_to() {
    let (_socket, address) = refusing();
    let one = bind(1, 1, patient()).await;
    one.set_peer(TWO, address);
    let refused = soon(one.call(TWO, Message::new(PROTOCOL, ""))).await;
    assert_eq!(refused, Err(CallError::NotSent(Reason::Disconnected)));
}

#[tokio::test]
async fn a_full_queue_hands_the_message_back_unchanged() {
    let (_listener, address) = silent().await;
    let mut config = patient();
    config.queue_messages = 3;
    let one = bind(1, 1, config).await;
    one.set_peer(TWO, address);
    let message = |channel| Message::new(PROTOCOL, "x").on_channel(channel);
    for channel in 0..3 {
        one.try_send(TWO, message(channel)).expect("there is room");
    }
    assert_eq!(one.try_send(TWO, message(3)), Err(SendError::Full(message(3))));
    // Another lane has its own room.
    one.try_send(TWO, message(4).on_lane(Lane::Control)).expect("there is room");
    assert_eq!(one.call(TWO, message(5)).await, Err(CallError::NotSent(Reason::Full)));
}

#[tokio::test]
async fn queues_are_bounded_in_bytes() {
    let (_listener, address) = silent().await;
    let mut config = patient();
    config.queue_bytes = config.body_max;
    let one = bind(1, 1, config).await;
    one.set_peer(TWO, address);
    one.try_send(TWO, Message::new(PROTOCOL, vec![0; one.body_max() - 1])).expect("there is room");
    one.try_send(TWO, Message::new(PROTOCOL, "x")).expect("there is room for one byte");
    assert!(matches!(one.try_send(TWO, Message::new(PROTOCOL, "x")), Err(SendError::Full(_))));
}

#[tokio::test]
async fn a_deadline_that_passes_before_sending_says_so() {
    let (_listener, address) = silent().await;
    let one = bind(1, 1, patient()).await;
    one.set_peer(TWO, address);
    let late = one.call(TWO, Message::new(PROTOCOL, "").within(Duration::from_millis(20))).await;
    assert_eq!(late, Err(CallError::DeadlineExceeded { sent: false }));
}

#[tokio::test]
async fn too_many_calls_are_refused_as_overload() {
    let mut narrow = patient();
    narrow.calls_in_max = 2;
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, narrow).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    let stuck = [(); 2].map(|()| {
        let one = one.clone();
        tokio::spawn(async move { one.call(TWO, Message::new(PROTOCOL, "stick")).await })
    });
    answers.begun().await;
    answers.begun().await;
    match one.call(TWO, Message::new(PROTOCOL, "one more")).await {
        Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Overloaded),
        other => panic!("{other:?}"),
    }
    for call in stuck {
        call.abort();
    }
    answers.dropped().await;
    answers.dropped().await;
    one.call(TWO, Message::new(PROTOCOL, "now")).await.expect("there is room again");
}

#[tokio::test]
async fn an_answer_over_the_limit_is_a_failure() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let _answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    match one.call(TWO, Message::new(PROTOCOL, "too long")).await {
        Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Failed),
        other => panic!("{other:?}"),
    }
    one.call(TWO, Message::new(PROTOCOL, "after")).await.expect("two still answers");
}

#[tokio::test]
async fn shutdown_lets_calls_in_progress_end() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "wait")).await });
    answers.begun().await;
    let ending = tokio::spawn(async move { two.shutdown().await });
    tokio::task::yield_now().await;
    answers.release();
    assert_eq!(soon(call).await.expect("no panic").expect("it is answered"), "wait");
    soon(ending).await.expect("no panic");
}

#[tokio::test]
async fn shutdown_is_cut_short_by_its_limit() {
    let mut short = patient();
    short.shutdown_max = Duration::from_millis(50);
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, short).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "stick")).await });
    answers.begun().await;
    soon(two.shutdown()).await;
    let ended = soon(call).await.expect("no panic");
    assert_eq!(ended.expect_err("it was cut").outcome(), Outcome::Unknown);
    answers.dropped().await;
    let message = Message::new(PROTOCOL, "");
    assert!(matches!(two.call(NodeId::new(1), message).await, Err(CallError::NotSent(Reason::Closed))));
}

#[tokio::test]
async fn shutdown_sends_what_is_queued() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "connect")).await.expect("two answers");
    answers.begun().await;
    for _ in 0..100 {
        one.try_send(TWO, Message::new(PROTOCOL, "last words")).expect("there is room");
    }
    one.shutdown().await;
    let message = Message::new(PROTOCOL, "too late");
    assert_eq!(one.try_send(TWO, message.clone()), Err(SendError::Closed(message)));
    for _ in 0..100 {
        assert_eq!(answers.begun().await, "last words");
    }
}

#[tokio::test]
async fn dropping_an_endpoint_ends_its_calls_and_frees_its_port() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let address = two.local_addr().to_owned();
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, &address);
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "stick")).await });
    answers.begun().await;
    drop(two);
    let ended = soon(call).await.expect("no panic");
    assert_eq!(ended.expect_err("it was cut").outcome(), Outcome::Unknown);
    soon(async {
        while TcpListener::bind(&address).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_removed_peer_is_unknown() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let _answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "")).await.expect("two answers");
    one.remove_peer(TWO);
    let message = Message::new(PROTOCOL, "");
    assert_eq!(one.try_send(TWO, message.clone()), Err(SendError::UnknownPeer(message)));
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "")).await.expect("two answers");
}

#[tokio::test]
async fn a_new_address_is_tried_at_once() {
    let (_socket, nowhere) = refusing();
    let mut slow = patient();
    slow.backoff_min = Duration::from_secs(3600);
    slow.backoff_max = Duration::from_secs(3600);
    let (one, two) = (bind(1, 1, slow).await, bind(2, 2, patient()).await);
    let _answers = Answers::register(&two);
    let mut events = one.events();
    one.set_peer(TWO, nowhere);
    assert!(soon(one.call(TWO, Message::new(PROTOCOL, ""))).await.is_err());
    one.set_peer(TWO, two.local_addr());
    assert_eq!(soon(events.next()).await, Some(PeerEvent::Up { peer: identity(2, 2) }));
}

#[tokio::test]
async fn late_subscribers_get_the_connected_and_refusing_peers() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let _answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "")).await.expect("two answers");
    let up = PeerEvent::Up { peer: identity(2, 2) };
    assert_eq!(soon(one.events().next()).await, Some(up));
    // That address leads to node 2, not to node 3.
    let three = NodeId::new(3);
    one.set_peer(three, two.local_addr());
    one.call(three, Message::new(PROTOCOL, "")).await.expect_err("it isn't there");
    let (mut late, why) = (one.events(), Refusal::WrongNode { theirs: TWO });
    assert_eq!(soon(late.next()).await, Some(up));
    assert_eq!(soon(late.next()).await, Some(PeerEvent::Refused { node: three, why }));
}

/// A handler that would keep its endpoint alive.
struct Holds(#[expect(dead_code, reason = "it is only held")] Arc<Endpoint>);

impl quorate_transport::Handler for Holds {}

#[tokio::test]
async fn a_shutdown_drops_handlers_that_hold_the_endpoint() {
    let two = bind(2, 2, patient()).await;
    two.register(PROTOCOL, Arc::new(Holds(two.clone()))).expect("it is the only handler").forever();
    let held = Arc::downgrade(&two);
    two.shutdown().await;
    drop(two);
    assert!(held.upgrade().is_none());
}

#[tokio::test]
async fn a_config_out_of_range_names_its_field() {
    let mut wrong = EndpointConfig::default();
    wrong.queue_bytes = 5;
    let started = crate::support::builder(1, 1).config(wrong).bind("127.0.0.1:0").await;
    assert!(matches!(started, Err(StartError::Config(ref invalid)) if invalid.field() == "queue_bytes"));
    let started = crate::support::builder(1, 1).peer(NodeId::new(1), "x").bind("127.0.0.1:0").await;
    assert!(matches!(started, Err(StartError::OwnPeer(_))));
    let started = crate::support::builder(1, 1).bind("not an address").await;
    assert!(matches!(started, Err(StartError::Bind { .. })));
}

#[test]
fn durations_are_at_most_a_day() {
    let over = Duration::from_secs(24 * 60 * 60 + 1);
    type Field = fn(&mut EndpointConfig) -> &mut Duration;
    let set: [(&str, Field); 5] = [
        ("handshake_timeout", |config| &mut config.handshake_timeout),
        ("backoff_max", |config| &mut config.backoff_max),
        ("refused_retry", |config| &mut config.refused_retry),
        ("silence_max", |config| &mut config.silence_max),
        ("shutdown_max", |config| &mut config.shutdown_max),
    ];
    for (name, of) in set {
        for duration in [over, Duration::MAX] {
            let mut wrong = EndpointConfig::default();
            *of(&mut wrong) = duration;
            assert!(wrong.check().is_err_and(|error| error.field() == name), "{name}");
        }
    }
}

#[tokio::test]
async fn a_protocol_may_have_a_lower_limit_of_its_own() {
    let mut narrow = patient();
    narrow.calls_in_of.insert(PROTOCOL, 1);
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, narrow).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    let caller = one.clone();
    let stuck = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "stick")).await });
    answers.begun().await;
    match one.call(TWO, Message::new(PROTOCOL, "one more")).await {
        Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Overloaded),
        other => panic!("{other:?}"),
    }
    let rpc = quorate_transport::Rpc::<(), ()>::named(PROTOCOL);
    let own = rpc.call(&two, TWO, &()).await.expect_err("a call to the node itself has the same limit");
    assert_eq!(Err(own), rpc.call(&one, TWO, &()).await);
    stuck.abort();
    answers.dropped().await;
    one.call(TWO, Message::new(PROTOCOL, "now")).await.expect("there is room again");
    let mut wrong = EndpointConfig::default();
    wrong.calls_in_of.insert(PROTOCOL, wrong.calls_in_max + 1);
    assert_eq!(wrong.check().unwrap_err().field(), "calls_in_of");
}

#[tokio::test]
async fn one_peer_cannot_use_all_call_slots() {
    let mut narrow = patient();
    (narrow.peer_calls_max, narrow.peer_bytes_max) = (2, 12);
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, narrow).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    let call = async |from: &Endpoint, lane, body: &'static str| {
        from.call(TWO, Message::new(PROTOCOL, body).on_lane(lane)).await
    };
    let overloaded = |ended| match ended {
        Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Overloaded),
        other => panic!("{other:?}"),
    };
    let stick = |lane| {
        let one = one.clone();
        tokio::spawn(async move { one.call(TWO, Message::new(PROTOCOL, "stick").on_lane(lane)).await })
    };
    let first = stick(Lane::Normal);
    answers.begun().await;
    overloaded(call(&one, Lane::Normal, "8 bytes.").await);
    call(&one, Lane::Normal, "7 bytes").await.expect("there is room for so many");
    answers.begun().await;
    // The peer's second connection shares the same limit.
    let second = stick(Lane::Bulk);
    answers.begun().await;
    overloaded(call(&one, Lane::Normal, "").await);
    call(&one, Lane::Control, "urgent").await.expect("what is urgent is counted apart");
    let three = bind(3, 3, patient()).await;
    three.set_peer(TWO, two.local_addr());
    call(&three, Lane::Normal, "another peer").await.expect("it has a share of its own");
    first.abort();
    second.abort();
    answers.dropped().await;
    answers.dropped().await;
    call(&one, Lane::Normal, "now").await.expect("there is room again");
}

#[tokio::test]
async fn a_message_over_the_peers_limit_is_returned() {
    let mut low = patient();
    low.body_max = 1 << 20;
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, low).await);
    let _answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    one.call(TWO, Message::new(PROTOCOL, "connect")).await.expect("two answers");
    let (len, max) = ((1 << 20) + 1, 1 << 20);
    let message = Message::new(PROTOCOL, vec![0; len]);
    assert_eq!(one.call(TWO, message.clone()).await, Err(CallError::TooLarge { len, max }));
    assert_eq!(one.try_send(TWO, message.clone()), Err(SendError::TooLarge { message, max }));
}

#[tokio::test]
async fn a_draining_peer_gets_no_new_calls() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let mut answers = Answers::register(&two);
    let mut events = one.events();
    one.set_peer(TWO, two.local_addr());
    let caller = one.clone();
    let waiting = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "wait")).await });
    answers.begun().await;
    assert!(matches!(soon(events.next()).await, Some(PeerEvent::Up { .. })));
    let leaving = two.clone();
    let draining = tokio::spawn(async move { leaving.drain(Duration::from_secs(20)).await });
    // Calls that cross the goaway are not started, and later ones are not sent.
    let refused = loop {
        match one.call(TWO, Message::new(PROTOCOL, "late")).await {
            Ok(_) => tokio::task::yield_now().await,
            Err(CallError::Remote(status)) => assert_eq!(status.code(), StatusCode::Rejected),
            Err(other) => break other,
        }
    };
    assert_eq!(refused, CallError::NotSent(Reason::Disconnected));
    // The call in progress succeeds, and then the connection closes.
    answers.release();
    assert_eq!(soon(waiting).await.expect("no panic").expect("it is answered"), "wait");
    soon(draining).await.expect("no panic");
    let why = Reason::Disconnected;
    assert_eq!(soon(events.next()).await, Some(PeerEvent::Down { peer: identity(2, 2), why }));
}

#[tokio::test]
async fn a_drain_is_cut_short_by_its_limit() {
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let mut answers = Answers::register(&two);
    one.set_peer(TWO, two.local_addr());
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "stick")).await });
    answers.begun().await;
    soon(two.drain(Duration::from_millis(50))).await;
    assert_eq!(soon(call).await.expect("no panic").expect_err("it was cut").outcome(), Outcome::Unknown);
}

/// Blocks its thread until it is released, so it cannot be cancelled.
struct Blocking(std::sync::Mutex<std::sync::mpsc::Receiver<()>>, std::sync::atomic::AtomicUsize);

#[async_trait::async_trait]
impl quorate_transport::Handler for Blocking {
    async fn on_call(
        &self,
        _: quorate_transport::NodeIdentity,
        call: quorate_transport::Incoming,
    ) -> Result<quorate_transport::Body, quorate_transport::Status> {
        if call.body == "block" {
            tokio::task::yield_now().await;
            self.1.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            let _ = self.0.lock().expect("no panic").recv();
        }
        Ok(call.body.into())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn cancelled_calls_that_keep_running_are_limited() {
    let mut narrow = patient();
    narrow.orphans_max = 1;
    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, narrow).await);
    let (go, going) = std::sync::mpsc::channel();
    let blocking = Arc::new(Blocking(std::sync::Mutex::new(going), 0.into()));
    two.register(PROTOCOL, blocking.clone()).expect("it is the only handler").forever();
    one.set_peer(TWO, two.local_addr());
    let caller = one.clone();
    let call = tokio::spawn(async move { caller.call(TWO, Message::new(PROTOCOL, "block")).await });
    while blocking.1.load(std::sync::atomic::Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    one.call(TWO, Message::new(PROTOCOL, "x")).await.expect("it isn't given up");
    call.abort();
    let refused = soon(async {
        loop {
            match one.call(TWO, Message::new(PROTOCOL, "y")).await {
                Ok(_) => tokio::task::yield_now().await,
                Err(error) => break error,
            }
        }
    });
    match refused.await {
        CallError::Remote(status) => assert_eq!(status.code(), StatusCode::Overloaded),
        other => panic!("{other:?}"),
    }
    drop(go);
    soon(async {
        while one.call(TWO, Message::new(PROTOCOL, "z")).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_peer_address_reaches_the_endpoint_through_wrappers() {
    use quorate_transport::faulty::Faulty;
    use quorate_transport::telemetry::{Metered, Traced};

    let (one, two) = (bind(1, 1, patient()).await, bind(2, 2, patient()).await);
    let _answers = Answers::register(&two);
    let one = Traced::new(Arc::new(Metered::new(Arc::new(Faulty::new(one, 0)))));
    let call = || one.call(TWO, Message::new(PROTOCOL, "hello"));
    assert_eq!(call().await, Err(CallError::NotSent(Reason::UnknownPeer)));
    one.set_peer_address(TWO, two.local_addr()).expect("the address is valid");
    assert_eq!(soon(call()).await.expect("the address is known"), "hello");
}
