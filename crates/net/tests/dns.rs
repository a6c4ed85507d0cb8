//! Name resolution: which address is dialled, and when a name is resolved again. The clock is paused, and
//! only the resolver's own tests use sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::roads::{Echo, Lines, ONE, PROTOCOL, TWO, builder, builder_with, config, echoed, refusal};
use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::connection::{Connector, Stream};
use quorate_net::resolve::{Answer, Names, Resolve, SystemResolver, Target};
use quorate_net::{Endpoint, Tcp};
use quorate_transport::error::Refusal;
use quorate_transport::{Message, Transport};
use tokio::time::{Instant, sleep};

/// A resolver with a configurable answer. Clones share it.
#[derive(Clone, Default)]
struct FakeResolver {
    answer: Arc<Mutex<Option<Answer>>>,
    asked: Arc<AtomicUsize>,
}

impl FakeResolver {
    fn of(addresses: &[&str]) -> Self {
        let book = Self::default();
        book.say(addresses);
        book
    }

    fn say(&self, addresses: &[&str]) {
        self.say_all(Answer::of(addresses.iter().map(|address| address.parse().expect("it is numeric"))));
    }

    fn say_all(&self, answer: Answer) {
        *self.answer.lock().expect("no panic") = Some(answer);
    }

    fn fail(&self) {
        *self.answer.lock().expect("no panic") = None;
    }
}

#[async_trait]
impl Resolve for FakeResolver {
    async fn resolve(&self, _: &str) -> io::Result<Answer> {
        self.asked.fetch_add(1, SeqCst);
        self.answer.lock().expect("no panic").clone().ok_or_else(|| io::ErrorKind::TimedOut.into())
    }
}

fn node(lines: &Lines, node: NodeId, address: &str) -> Endpoint {
    builder(node).start(lines.clone(), lines.listen(address)).expect("the configuration is valid")
}

/// Node 1, with a backoff of an hour after any failure.
fn patient(connector: impl Connector, lines: &Lines) -> Endpoint {
    let mut config = config();
    config.backoff_min = Duration::from_millis(10);
    config.backoff_max = Duration::from_secs(3600);
    builder_with(ONE, config).start(connector, lines.listen("one")).expect("the configuration is valid")
}

#[tokio::test(start_paused = true)]
async fn a_changed_answer_resets_the_backoff() {
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.2:1");
    let _echoing = Echo::register(&two);
    let book = FakeResolver::of(&["10.0.0.9:1"]);
    let one = patient(Names::new(lines.clone(), book.clone()), &lines);
    one.set_peer(TWO, "two.example:1");
    // After this many failures, the backoff has grown to minutes.
    sleep(Duration::from_secs(3600)).await;
    let before = lines.dialled().len();
    assert!(before < 25, "{before}");
    sleep(Duration::from_secs(60)).await;
    assert!(lines.dialled().len() <= before + 1);
    book.say(&["10.0.0.2:1"]);
    let changed = Instant::now();
    echoed(&one, TWO, "found").await;
    assert!(changed.elapsed() <= Duration::from_secs(7), "{:?}", changed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn ttls_set_the_refresh_interval() {
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.2:1");
    let _echoing = Echo::register(&two);
    let book = FakeResolver::default();
    let with_ttl = |address: &str, seconds| {
        let answer = Answer::of([address.parse().expect("it is numeric")]);
        Answer { ttl: Some(Duration::from_secs(seconds)), ..answer }
    };
    book.say_all(with_ttl("10.0.0.9:1", 30));
    let one = patient(Names::new(lines.clone(), book.clone()), &lines);
    one.set_peer(TWO, "two.example:1");
    sleep(Duration::from_secs(3600)).await;
    let asked = book.asked.load(SeqCst);
    // Two queries per minute, plus one for each attempt.
    assert!((100..=150).contains(&asked), "{asked}");
    book.say_all(with_ttl("10.0.0.2:1", 30));
    let changed = Instant::now();
    while one.call(TWO, Message::new(PROTOCOL, "hi")).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    assert!(changed.elapsed() <= Duration::from_secs(32), "{:?}", changed.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_flapping_answer_causes_no_connection_storm() {
    /// Returns a different address for each query.
    struct Flapping(AtomicUsize);
    #[async_trait]
    impl Resolve for Flapping {
        async fn resolve(&self, _: &str) -> io::Result<Answer> {
            let port = self.0.fetch_add(1, SeqCst) as u16;
            Ok(Answer::of([SocketAddr::from(([10, 0, 0, 9], port))]))
        }
    }
    let lines = Lines::default();
    let one = patient(Names::new(lines.clone(), Flapping(AtomicUsize::new(1))), &lines);
    one.set_peer(TWO, "two.example:1");
    sleep(Duration::from_secs(60)).await;
    let dialled = lines.dialled().len();
    // Each second holds the first steps of a backoff from 10 ms.
    assert!(dialled <= 600, "{dialled}");
}

#[tokio::test(start_paused = true)]
async fn the_address_of_another_node_is_skipped_for_the_next() {
    let lines = Lines::default();
    // The first address was given to another node of the cluster meanwhile.
    let _three = node(&lines, NodeId::new(3), "10.0.0.3:1");
    let two = node(&lines, TWO, "10.0.0.2:1");
    let _echoing = Echo::register(&two);
    let mut config = config();
    config.refused_retry = Duration::from_secs(10);
    let names = Names::new(lines.clone(), FakeResolver::of(&["10.0.0.3:1", "10.0.0.2:1"]));
    let one =
        builder_with(ONE, config).start(names, lines.listen("one")).expect("the configuration is valid");
    let mut events = one.events();
    one.set_peer(TWO, "two.example:1");
    assert_eq!(refusal(&mut events).await, Refusal::WrongNode { theirs: NodeId::new(3) });
    echoed(&one, TWO, "found").await;
    assert_eq!(lines.dialled(), ["10.0.0.3:1", "10.0.0.2:1"]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_address_costs_nothing_but_the_attempt() {
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.2:1");
    let _echoing = Echo::register(&two);
    let names = Names::new(lines.clone(), FakeResolver::of(&["10.0.0.8:1", "10.0.0.9:1", "10.0.0.2:1"]));
    let one = patient(names, &lines);
    let began = Instant::now();
    one.set_peer(TWO, "two.example:1");
    echoed(&one, TWO, "found").await;
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn addresses_beyond_those_of_one_attempt_are_reached_by_the_next() {
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.9:1");
    let _echoing = Echo::register(&two);
    let all: Vec<String> = (1..=9).map(|host| format!("10.0.0.{host}:1")).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let names = Names::new(lines.clone(), FakeResolver::of(&all));
    assert!(names.connect(TWO, "two.example:1").await.is_err(), "the first eight are dead");
    assert_eq!(lines.dialled(), all[..8]);
    names.connect(TWO, "two.example:1").await.expect("the ninth is alive");
    assert_eq!(lines.dialled(), all);
}

#[tokio::test(start_paused = true)]
async fn black_holed_addresses_are_skipped_after_a_cancelled_attempt() {
    struct Swallowing(Lines);
    #[async_trait]
    impl Connector for Swallowing {
        async fn connect(&self, node: NodeId, address: &str) -> io::Result<Stream> {
            match self.0.connect(node, address).await {
                Ok(stream) => Ok(stream),
                Err(_) => std::future::pending().await,
            }
        }
    }
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.9:1");
    let _echoing = Echo::register(&two);
    let all: Vec<String> = (1..=9).map(|host| format!("10.0.0.{host}:1")).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    let names = Names::new(Swallowing(lines.clone()), FakeResolver::of(&all));
    let brief = Duration::from_secs(3);
    assert!(tokio::time::timeout(brief, names.connect(TWO, "two.example:1")).await.is_err());
    let found = tokio::time::timeout(brief, names.connect(TWO, "two.example:1")).await;
    found.expect("the ninth is the first to be tried").expect("it is alive");
}

#[tokio::test(start_paused = true)]
async fn round_robin_dns_does_not_shorten_the_backoff_after_a_refusal() {
    /// Rotates through four addresses, one per query.
    struct Rotating(AtomicUsize);
    #[async_trait]
    impl Resolve for Rotating {
        async fn resolve(&self, _: &str) -> io::Result<Answer> {
            let host = self.0.fetch_add(1, SeqCst) as u8 % 4;
            Ok(Answer::of([SocketAddr::from(([10, 0, 0, host], 1))]))
        }
    }
    let lines = Lines::default();
    // All addresses lead to node 3 instead of node 2.
    let three = lines.listen("10.0.0.0:1");
    let _three = builder(NodeId::new(3)).start(lines.clone(), three).expect("the configuration is valid");
    let _others: Vec<_> =
        (1..4).map(|host| node(&lines, NodeId::new(3), &format!("10.0.0.{host}:1"))).collect();
    let one = patient(Names::new(lines.clone(), Rotating(AtomicUsize::new(0))), &lines);
    one.set_peer(TWO, "two.example:1");
    sleep(Duration::from_secs(120)).await;
    let dialled = lines.dialled().len();
    assert!((1..=12).contains(&dialled), "{dialled}: once each, and no more in the hour after a refusal");
    sleep(Duration::from_secs(600)).await;
    assert_eq!(lines.dialled().len(), dialled);
}

#[tokio::test(start_paused = true)]
async fn targets_are_tried_by_priority() {
    let lines = Lines::default();
    let target = |priority, address: &str| {
        let addresses = vec![address.parse().expect("it is numeric")];
        Target { priority, weight: 1, addresses }
    };
    let book = FakeResolver::default();
    let targets = vec![target(30, "10.0.0.30:1"), target(10, "10.0.0.10:1"), target(20, "10.0.0.20:1")];
    book.say_all(Answer { targets, ttl: None });
    let names = Names::with_seed(lines.clone(), book, 5);
    assert!(names.connect(TWO, "_quorate._tcp.two.example").await.is_err(), "nobody listens");
    assert_eq!(lines.dialled(), ["10.0.0.10:1", "10.0.0.20:1", "10.0.0.30:1"]);
}

#[tokio::test(start_paused = true)]
async fn a_dns_outage_disconnects_no_peer() {
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.2:1");
    let _echoing = Echo::register(&two);
    let book = FakeResolver::of(&["10.0.0.2:1"]);
    let names = Names::new(lines.clone(), book.clone());
    names.connect(TWO, "two.example:1").await.expect("two listens");
    book.fail();
    names.connect(TWO, "two.example:1").await.expect("the last answer is used");
    let error = names.connect(TWO, "new.example:1").await.expect_err("nothing was ever known of it");
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn a_hung_resolver_times_out() {
    struct Hanging;
    #[async_trait]
    impl Resolve for Hanging {
        async fn resolve(&self, _: &str) -> io::Result<Answer> {
            std::future::pending().await
        }
    }
    let names = Names::new(Lines::default(), Hanging).resolve_max(Duration::from_millis(300));
    let began = Instant::now();
    let error = names.connect(TWO, "two.example:1").await.expect_err("nothing is known of it");
    assert_eq!((error.kind(), began.elapsed().as_millis() / 10), (io::ErrorKind::TimedOut, 30));
}

#[tokio::test(start_paused = true)]
async fn a_slow_resolver_connects_and_follows_a_move() {
    struct Slow(FakeResolver, Duration);
    #[async_trait]
    impl Resolve for Slow {
        async fn resolve(&self, address: &str) -> io::Result<Answer> {
            sleep(self.1).await;
            self.0.resolve(address).await
        }
    }
    // The system resolver takes 5 s for each name server that is down.
    for delay in [1200, 5000, 10_100].map(Duration::from_millis) {
        let (lines, book) = (Lines::default(), FakeResolver::default());
        let one = patient(Names::new(lines.clone(), Slow(book.clone(), delay)), &lines);
        one.set_peer(TWO, "two.example:1");
        for address in ["10.0.0.2:1", "10.0.0.3:1"] {
            book.say(&[address]);
            let two = node(&lines, TWO, address);
            let (_echoing, began) = (Echo::register(&two), Instant::now());
            echoed(&one, TWO, "found").await;
            assert!(began.elapsed() <= delay + Duration::from_secs(3), "{delay:?}: {:?}", began.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dialling_a_name_of_several_nodes_visits_each() {
    let (lines, addresses) = (Lines::default(), ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"]);
    let names = Names::new(lines.clone(), FakeResolver::of(&addresses));
    let one = builder(ONE).start(names, lines.listen(addresses[0])).expect("the configuration is valid");
    let _echoing = Echo::register(&one);
    let seeds = [2, 3].map(|id| node(&lines, NodeId::new(id), addresses[id as usize - 1]));
    assert!(one.dial("seeds:1").await.is_ok(), "its own address, the first, is skipped");
    for seed in &seeds {
        let _echoing = Echo::register(seed);
        assert_eq!(one.dial("seeds:1").await.expect("it listens"), seed.local().node);
        crate::seeds::assert_answers(&one, seed.local().node).await;
        crate::seeds::assert_answers(seed, ONE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_leads_to_the_dialler_only_if_nobody_else_is_there() {
    let (lines, book) = (Lines::default(), FakeResolver::of(&["10.0.0.1:1", "10.0.0.9:1", "10.0.0.2:1"]));
    let one = builder(ONE).start(Names::new(lines.clone(), book), lines.listen("10.0.0.1:1")).unwrap();
    assert!(one.dial("all.example:1").await.unwrap_err().to_string().contains("own ID"));
    let _two = node(&lines, TWO, "10.0.0.2:1");
    for _ in 0..10 {
        assert_eq!(one.dial("all.example:1").await.unwrap(), TWO);
    }
    assert_eq!(one.resolve_seed("all.example:1").await.unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn numeric_addresses_are_not_resolved() {
    let lines = Lines::default();
    let two = node(&lines, TWO, "10.0.0.2:1");
    let _echoing = Echo::register(&two);
    let book = FakeResolver::default();
    let one = patient(Names::new(lines.clone(), book.clone()), &lines);
    one.set_peer(TWO, "10.0.0.2:1");
    echoed(&one, TWO, "found").await;
    assert_eq!(book.asked.load(SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn a_connector_that_always_reports_a_change_is_limited_to_one_per_second() {
    struct Eager(Arc<AtomicUsize>);
    #[async_trait]
    impl Connector for Eager {
        async fn connect(&self, _: NodeId, _: &str) -> io::Result<Stream> {
            self.0.fetch_add(1, SeqCst);
            Err(io::ErrorKind::ConnectionRefused.into())
        }
        async fn changed(&self, _: NodeId, _: &str) {}
    }
    let lines = Lines::default();
    let dials = Arc::new(AtomicUsize::new(0));
    let one = patient(Eager(dials.clone()), &lines);
    one.set_peer(TWO, "anywhere");
    sleep(Duration::from_secs(60)).await;
    let dialled = dials.load(SeqCst);
    // A second holds an attempt, and those of the first steps of a backoff from 10 ms.
    assert!((60..=600).contains(&dialled), "{dialled}");
}

#[tokio::test]
async fn the_system_resolver_finds_localhost() {
    let two = builder(TWO).bind("127.0.0.1:0").await.expect("loopback is free");
    let _echoing = Echo::register(&two);
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let one =
        builder(ONE).start(Names::new(Tcp, SystemResolver), acceptor).expect("the configuration is valid");
    let port = two.local_addr().rsplit(':').next().expect("there is a port");
    one.set_peer(TWO, format!("localhost:{port}"));
    echoed(&one, TWO, "found").await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn an_address_where_tls_fails_counts_as_failed() {
    let authority = crate::roads::Authority::new();
    let serve = async |node: u64, as_node: NodeId| {
        let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
        let tls = authority.tls(node);
        builder(as_node)
            .start(tls.connector(Tcp), tls.acceptor(acceptor))
            .expect("the configuration is valid")
    };
    let (three, two) = (serve(3, NodeId::new(3)).await, serve(2, TWO).await);
    let _echoing = Echo::register(&two);
    let names = Names::new(
        authority.tls(1).connector(Tcp),
        FakeResolver::of(&[three.local_addr(), two.local_addr()]),
    );
    let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
    let one = builder(ONE).start(names, acceptor).expect("the configuration is valid");
    one.set_peer(TWO, "two.example:1");
    // The first attempt must succeed, so the call is not retried.
    let answer = crate::roads::soon(one.call(TWO, Message::new(PROTOCOL, "hi"))).await;
    assert_eq!(answer.expect("the second address is good"), "hi");
}

#[cfg(feature = "dns")]
mod server;
