//! Slow links that make progress, in plain text and over TLS, which hides the progress of a record. The clock
//! is paused.

use std::io;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "tls")]
use crate::roads::Authority;
use crate::roads::{Lines, ONE, PROTOCOL, TWO, builder_with, config};
use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_net::Endpoint;
use quorate_net::connection::{Connector, Stream};
use quorate_transport::{Body, Handler, Incoming, Lane, Message, NodeIdentity, Status, Transport};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::time::{Instant, sleep};

/// A network with this many bytes per second in each direction.
#[derive(Clone)]
struct Slow(Lines, usize);

#[async_trait]
impl Connector for Slow {
    async fn connect(&self, _: NodeId, address: &str) -> io::Result<Stream> {
        let (near, here) = duplex(8 << 10);
        let ((far_hear, far_say), (hear, say)) = (split(self.0.dial(address)?), split(here));
        tokio::spawn(relay(hear, far_say, self.1));
        tokio::spawn(relay(far_hear, say, self.1));
        Ok(Stream::new(near))
    }
}

async fn relay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, rate: usize) {
    let mut piece = vec![0; rate / 10];
    while let Ok(len @ 1..) = from.read(&mut piece).await {
        sleep(Duration::from_secs_f64(len as f64 / rate as f64)).await;
        if to.write_all(&piece[..len]).await.is_err() {
            return;
        }
    }
}

/// Answers with as many bytes as the request says.
struct Filler;

#[async_trait]
impl Handler for Filler {
    async fn on_call(&self, _: NodeIdentity, call: Incoming) -> Result<Body, Status> {
        let len = String::from_utf8_lossy(&call.body).trim_end_matches('.').parse().unwrap_or(0);
        Ok(vec![0; len].into())
    }
}

/// A long request and a long answer, on both connections.
async fn carries(one: &Endpoint, two: &Endpoint, rate: usize) {
    two.register(PROTOCOL, Arc::new(Filler)).expect("it is the only handler").forever();
    one.set_peer(TWO, "two");
    let long = 30 * rate;
    for lane in [Lane::Normal, Lane::Bulk] {
        for (request, answer) in [(long, 0), (10, long)] {
            let mut body = answer.to_string().into_bytes();
            body.resize(request, b'.');
            let began = Instant::now();
            let answered = one.call(TWO, Message::new(PROTOCOL, body).on_lane(lane)).await;
            assert_eq!(answered.expect("the link moves").len(), answer);
            assert!(began.elapsed() > 3 * config().silence_max, "{:?}", began.elapsed());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_that_makes_progress_stays_connected() {
    for rate in [4 << 10, 100 << 10] {
        let lines = Lines::default();
        let start = |node, address| {
            let started =
                builder_with(node, config()).start(Slow(lines.clone(), rate), lines.listen(address));
            started.expect("the configuration is valid")
        };
        carries(&start(ONE, "one"), &start(TWO, "two"), rate).await;
    }
}

#[cfg(feature = "tls")]
#[tokio::test(start_paused = true)]
async fn a_slow_tls_link_that_makes_progress_stays_connected() {
    let authority = Authority::new();
    for rate in [4 << 10, 100 << 10] {
        let lines = Lines::default();
        let start = |node: NodeId, address| {
            let tls = authority.tls(node.get());
            let connector = tls.connector(Slow(lines.clone(), rate));
            let started = builder_with(node, config()).start(connector, tls.acceptor(lines.listen(address)));
            started.expect("the configuration is valid")
        };
        carries(&start(ONE, "one"), &start(TWO, "two"), rate).await;
    }
}
