//! A handshake that its dialler has abandoned may reach the acceptor after its replacement.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::Endpoint;
use quorate_net::connection::{Connector, Stream};
use quorate_transport::{Message, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::sleep;

use crate::roads::{Lines, TWO, WithLatency};
use crate::support::{Answers, PROTOCOL, builder, checksummed, config, frame, hello, soon};

const LATENCY: Duration = Duration::from_millis(600);

/// Leads every address to node 2. Only its first stream has latency.
struct FirstIsSlow(Lines, AtomicBool);

#[async_trait]
impl Connector for FirstIsSlow {
    async fn connect(&self, node: NodeId, _: &str) -> io::Result<Stream> {
        if self.1.swap(false, Ordering::Relaxed) {
            WithLatency(self.0.clone(), LATENCY).connect(node, "two").await
        } else {
            self.0.connect(node, "two").await
        }
    }
}

fn start(lines: &Lines) -> (Endpoint, Endpoint) {
    let one =
        builder(1, 1).config(config()).start(FirstIsSlow(lines.clone(), true.into()), lines.listen("one"));
    let two = builder(2, 2).config(config()).start(lines.clone(), lines.listen("two"));
    (one.expect("the configuration is valid"), two.expect("the configuration is valid"))
}

async fn assert_a_call_outlasts_the_late_hello(one: &Endpoint, two: &Endpoint) {
    let mut answers = Answers::register(two);
    let release = async {
        answers.begun().await;
        sleep(2 * LATENCY).await;
        answers.release();
    };
    let (answer, ()) = tokio::join!(one.call(TWO, Message::new(PROTOCOL, "wait")), release);
    assert_eq!(answer.expect("the connection was kept"), "wait");
}

#[tokio::test(start_paused = true)]
async fn concurrent_dials_leave_a_working_connection() {
    let (one, two) = start(&Lines::default());
    let second = async {
        // The first dial has identified the node, and its hello is in flight.
        sleep(LATENCY * 5 / 2).await;
        one.dial("two").await
    };
    assert_eq!(tokio::try_join!(one.dial("two"), second).unwrap(), (TWO, TWO));
    assert_a_call_outlasts_the_late_hello(&one, &two).await;
}

#[tokio::test(start_paused = true)]
async fn an_address_change_during_a_handshake_leaves_a_working_connection() {
    let (one, two) = start(&Lines::default());
    one.set_peer(TWO, "old");
    sleep(LATENCY / 2).await;
    one.set_peer(TWO, "new");
    assert_a_call_outlasts_the_late_hello(&one, &two).await;
}

#[tokio::test(start_paused = true)]
async fn a_reverse_connection_survives_the_direct_attempt_that_it_overtook() {
    let (one, two) = start(&Lines::default());
    two.dial("one").await.unwrap();
    one.set_peer_address(TWO, "two").unwrap();
    assert_a_call_outlasts_the_late_hello(&one, &two).await;
}

fn numbered_hello(number: u32) -> Vec<u8> {
    let mut hello = hello((1, 1));
    hello[32..][53..56].copy_from_slice(&number.to_le_bytes()[..3]);
    checksummed(hello)
}

async fn connect(lines: &Lines, number: u32) -> DuplexStream {
    let mut stream = lines.dial("two").expect("two listens");
    stream.write_all(&numbered_hello(number)).await.expect("there is room");
    stream.read_exact(&mut [0; 96]).await.expect("two replies");
    sleep(Duration::from_millis(1)).await;
    stream
}

async fn answers_a_ping(stream: &mut DuplexStream) -> bool {
    stream.write_all(&frame(7, 0, 0, b"")).await.is_ok()
        && soon(stream.read_exact(&mut [0; 32])).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn the_later_arrival_is_kept_unless_its_number_is_just_behind() {
    let behind = [(2, 1), (0x1_0000, 1), (1, 0xff_ffff)];
    // Zero stands for no number.
    let others = [(1, 2), (1, 1), (0x1_0001, 1), (0xff_ffff, 1), (0, 0), (1, 0), (0, 0xff_ffff)];
    for numbers in behind.iter().chain(&others) {
        let lines = Lines::default();
        let _nodes = start(&lines);
        let (mut first, mut second) = (connect(&lines, numbers.0).await, connect(&lines, numbers.1).await);
        let kept = (answers_a_ping(&mut first).await, answers_a_ping(&mut second).await);
        assert_eq!(kept, (behind.contains(numbers), others.contains(numbers)), "{numbers:x?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_connections_number_keeps_no_other_out() {
    let lines = Lines::default();
    let _nodes = start(&lines);
    drop(connect(&lines, 2).await);
    sleep(Duration::from_millis(1)).await;
    assert!(answers_a_ping(&mut connect(&lines, 1).await).await);
}

#[tokio::test(start_paused = true)]
async fn the_later_attempt_is_kept_when_it_is_read_first_and_finishes_last() {
    let lines = Lines::default();
    let _nodes = start(&lines);
    // The reply does not fit, so this handshake ends only when the test reads it.
    let mut later = lines.dial_with_buffer("two", 1).unwrap();
    later.write_all(&numbered_hello(2)).await.unwrap();
    sleep(Duration::from_millis(1)).await;
    let mut abandoned = connect(&lines, 1).await;
    later.read_exact(&mut [0; 96]).await.unwrap();
    assert_eq!((answers_a_ping(&mut later).await, answers_a_ping(&mut abandoned).await), (true, false));
}
