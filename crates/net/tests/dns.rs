//! Name resolution: which address is dialled, and when a name is resolved again. The clock is paused, and only the
//! resolver's own tests use sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::roads::{Echo, Lines, ONE, PROTOCOL, TWO, builder, builder_with, config, echoed, refusal};
use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::{Answer, Connector, Endpoint, Names, Resolve, Stream, SystemResolver, Target, Tcp};
use quorate_transport::{Message, Refusal, Transport};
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
mod server {
    use quorate_net::DnsResolver;
    use tokio::net::UdpSocket;

    use super::*;
    use crate::roads::soon;

    const A: u16 = 1;
    const AAAA: u16 = 28;
    const SRV: u16 = 33;

    fn name(text: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        for label in text.trim_end_matches('.').split('.').filter(|label| !label.is_empty()) {
            bytes.push(label.len() as u8);
            bytes.extend(label.bytes());
        }
        bytes.push(0);
        bytes
    }

    fn srv(priority: u16, weight: u16, port: u16, target: &str) -> Vec<u8> {
        let mut data = [priority, weight, port].map(u16::to_be_bytes).concat();
        data.extend(name(target));
        data
    }

    fn records(asked: &str, kind: u16) -> Vec<Vec<u8>> {
        match (asked, kind) {
            ("_quorate._tcp.two.test", SRV) => {
                vec![
                    srv(20, 5, 7020, "b.two.test"),
                    srv(10, 5, 7010, "a.two.test"),
                    srv(1, 5, 1, "gone.test"),
                ]
            }
            ("_mute._tcp.two.test", SRV) => {
                vec![srv(1, 5, 1, "silent.test"), srv(1, 5, 7010, "half.test")]
            }
            ("half.test", A) => vec![vec![10, 0, 0, 4]],
            ("_closed._tcp.two.test", SRV) => vec![srv(0, 0, 0, ".")],
            ("_half._tcp.two.test", SRV) => vec![srv(0, 0, 0, "."), srv(0, 0, 7010, "a.two.test")],
            ("slow.test" | "shop_db_1" | "_db.test", A) => vec![vec![10, 0, 0, 5]],
            ("_slow._tcp.test", SRV) => vec![srv(0, 0, 1, "slow.test")],
            ("_docker._tcp.test", SRV) => vec![srv(0, 0, 1, "shop_db_1")],
            ("long.test", A) => vec![vec![10, 0, 0, 3]],
            ("a.two.test", A) => vec![vec![10, 0, 0, 1]],
            ("a.two.test", AAAA) => vec![vec![0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]],
            ("b.two.test", A) => vec![vec![10, 0, 0, 2]],
            _ => Vec::new(),
        }
    }

    /// A name server for these records. Their TTL is 17 seconds, except for one of a day.
    async fn serve() -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("loopback is free");
        let address = socket.local_addr().expect("it is bound");
        let socket = Arc::new(socket);
        tokio::spawn(pace_the_clock());
        tokio::spawn(async move {
            let mut asked = [0; 512];
            while let Ok((len, from)) = socket.recv_from(&mut asked).await {
                if !is_ignored(&asked[..len]) {
                    let is_slow = asked[..len].windows(4).any(|window| window == b"slow");
                    let (socket, answer) = (socket.clone(), answer(&asked[..len]));
                    tokio::spawn(async move {
                        sleep(Duration::from_millis(if is_slow { 500 } else { 0 })).await;
                        let _ = socket.send_to(&answer, from).await;
                    });
                }
            }
        });
        address
    }

    /// Whether the server ignores this query, as broken name servers do for one address family or for all.
    fn is_ignored(asked: &[u8]) -> bool {
        let is_of_sixth = asked.windows(4).any(|end| end == [0, 28, 0, 1]);
        let names = |label: &[u8]| asked.windows(label.len()).any(|window| window == label);
        names(b"\x06silent\x04test") || (names(b"\x04half\x04test") && is_of_sixth)
    }

    /// RFC 1035, section 4.1.
    fn answer(asked: &[u8]) -> Vec<u8> {
        let (mut at, mut labels) = (12, Vec::new());
        while asked[at] > 0 {
            let len = usize::from(asked[at]);
            labels.push(String::from_utf8_lossy(&asked[at + 1..at + 1 + len]).to_lowercase());
            at += 1 + len;
        }
        let question = &asked[12..at + 5];
        let kind = u16::from_be_bytes([asked[at + 1], asked[at + 2]]);
        let records = records(&labels.join("."), kind);
        let flags = if records.is_empty() { 0x8583u16 } else { 0x8580 };
        let mut bytes = asked[..2].to_vec();
        bytes.extend([flags, 1, records.len() as u16, 0, 0].map(u16::to_be_bytes).concat());
        bytes.extend(question);
        for record in records {
            bytes.extend([0xc0, 12]);
            bytes.extend([kind, 1].map(u16::to_be_bytes).concat());
            let ttl = if labels[0] == "long" { 86_400u32 } else { 17 };
            bytes.extend(ttl.to_be_bytes());
            bytes.extend((record.len() as u16).to_be_bytes());
            bytes.extend(record);
        }
        bytes
    }

    /// Advances the paused clock by a millisecond at a time, and gives datagrams a real one to arrive. The clock
    /// neither jumps to the resolver's timeouts nor counts the time for which a busy machine stalls the test.
    #[expect(clippy::disallowed_methods, reason = "the kernel delivers datagrams in real time")]
    async fn pace_the_clock() {
        loop {
            std::thread::sleep(Duration::from_millis(1));
            sleep(Duration::from_millis(1)).await;
        }
    }

    async fn known(resolver: &DnsResolver, address: &str) -> Answer {
        soon(resolver.resolve(address)).await.expect(address)
    }

    #[tokio::test(start_paused = true)]
    async fn hosts_and_services_are_resolved_with_their_ttls() {
        let resolver = DnsResolver::with_servers(&[serve().await]);
        let host = known(&resolver, "a.two.test.:7000").await;
        let expected: Vec<SocketAddr> = ["[fd00::1]:7000", "10.0.0.1:7000"]
            .iter()
            .map(|address| address.parse().expect("numeric"))
            .collect();
        assert_eq!(host.targets[0].addresses, expected);
        let ttl = host.ttl.expect("it is told");
        assert!((Duration::from_secs(1)..=Duration::from_secs(17)).contains(&ttl), "{ttl:?}");

        let mut service = known(&resolver, "_quorate._tcp.two.test.").await;
        service.targets.sort_by_key(|target| target.priority);
        let found: Vec<_> = service
            .targets
            .iter()
            .map(|target| (target.priority, target.weight, target.addresses.clone()))
            .collect();
        let at = |addresses: &[&str]| {
            addresses.iter().map(|address| address.parse().expect("numeric")).collect::<Vec<SocketAddr>>()
        };
        // The target that does not resolve is omitted.
        let (a, b) = (at(&["[fd00::1]:7010", "10.0.0.1:7010"]), at(&["10.0.0.2:7020"]));
        assert_eq!(found, [(10, 5, a), (20, 5, b)]);
        assert!(service.ttl.is_some_and(|ttl| ttl <= Duration::from_secs(17)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unanswered_query_does_not_hide_other_addresses() {
        let resolver = DnsResolver::with_servers(&[serve().await]);
        for (address, port) in [("half.test.:7000", 7000), ("_mute._tcp.two.test.", 7010)] {
            let began = Instant::now();
            let answer = known(&resolver, address).await;
            // This is the timeout of `Names`.
            assert!(began.elapsed() < Duration::from_secs(1), "{address}: {:?}", began.elapsed());
            let found: Vec<_> = answer.targets.into_iter().flat_map(|target| target.addresses).collect();
            assert_eq!(found, [SocketAddr::from(([10, 0, 0, 4], port))], "{address}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_that_takes_half_a_second_is_waited_for() {
        let lines = Lines::default();
        let _listening = lines.listen("10.0.0.5:1");
        let connect = async |address| {
            let names = Names::new(lines.clone(), DnsResolver::with_servers(&[serve().await]));
            soon(names.connect(TWO, address)).await.expect(address);
        };
        tokio::join!(connect("slow.test:1"), connect("_slow._tcp.test"));
    }

    #[tokio::test(start_paused = true)]
    async fn host_names_of_docker_and_kubernetes_resolve() {
        let resolver = DnsResolver::with_servers(&[serve().await]);
        for address in
            ["shop_db_1:1", "SHOP_DB_1.:1\r\n", "_db.test:1", "_docker._tcp.test\n", "tcp://10.0.0.5:1"]
        {
            let answer = soon(resolver.resolve(address)).await.expect(address);
            assert_eq!(answer.targets[0].addresses, [SocketAddr::from(([10, 0, 0, 5], 1))], "{address}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_ttl_is_capped_at_one_minute() {
        let resolver = DnsResolver::with_servers(&[serve().await]);
        let host = known(&resolver, "long.test.:7000").await;
        let ttl = host.ttl.expect("it is told");
        assert!((Duration::from_secs(18)..=Duration::from_secs(60)).contains(&ttl), "{ttl:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_root_srv_target_disables_a_service_only_if_it_is_the_only_one() {
        let resolver = DnsResolver::with_servers(&[serve().await]);
        let half = known(&resolver, "_half._tcp.two.test.").await;
        assert_eq!(half.targets.len(), 1);
        assert_eq!(half.targets[0].addresses.len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_name_is_an_error() {
        let resolver = DnsResolver::with_servers(&[serve().await]);
        for unknown in ["nobody.test.:1", "_closed._tcp.two.test.", "_none._tcp.two.test."] {
            assert!(soon(resolver.resolve(unknown)).await.is_err(), "{unknown}");
        }
        for malformed in ["no-port", "192.0.2.1", "a.two.test.:port", "a.two.test.:70000", ""] {
            let error = soon(resolver.resolve(malformed)).await.expect_err(malformed);
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        }
    }
}
