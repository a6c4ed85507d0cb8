//! A server whose open file limit is below its number of clients. It runs in a child process, which has its
//! own limit.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_net::{Endpoint, Tcp};
use quorate_transport::error::Refusal;
use quorate_transport::{Message, PeerEvent, PeerEvents, Transport};

use crate::roads::{ONE, TWO};
use crate::support::{Answers, PROTOCOL, bind, builder, patient, soon};

const NAME: &str = "descriptors::surplus_clients_leave_descriptors_for_files_and_peers";
/// Set in the child, to the address of its peer.
const PEER: &str = "QUORATE_TEST_PEER";

/// Opens files for the first call, and ends when its input is closed.
async fn serve(peer: String) {
    let server = builder(2, 1).config(patient()).peer(ONE, peer).bind("127.0.0.1:0").await.unwrap();
    let mut answers = Answers::register(&server);
    println!("\naddress={}", server.local_addr());
    answers.begun().await;
    drop(Vec::from_iter((0..30).map(|_| File::open("/dev/null").unwrap())));
    answers.release();
    tokio::task::spawn_blocking(|| std::io::stdin().lines().count()).await.unwrap();
}

fn client(node: u64, address: &str, refused_retry: Duration) -> (Endpoint, PeerEvents) {
    let mut config = patient();
    (config.seed, config.refused_retry) = (Some(node), refused_retry);
    let client = builder(node, 1).config(config).start_client(Tcp).unwrap();
    let events = client.events();
    client.set_peer(TWO, address);
    (client, events)
}

async fn is_admitted(events: &mut PeerEvents) -> bool {
    loop {
        match soon(events.next()).await.unwrap() {
            PeerEvent::Up { .. } => return true,
            PeerEvent::Refused { why: Refusal::Full, .. } => return false,
            _ => {}
        }
    }
}

#[tokio::test]
async fn surplus_clients_leave_descriptors_for_files_and_peers() {
    if let Ok(peer) = std::env::var(PEER) {
        return serve(peer).await;
    }
    let peer = bind(1, 1, patient()).await;
    let mut server = Command::new("sh")
        .args(["-c", r#"ulimit -n 128 && exec "$0" --exact "$1" --nocapture"#])
        .arg(std::env::current_exe().unwrap())
        .arg(NAME)
        .env(PEER, peer.local_addr())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut output = BufReader::new(server.stdout.take().unwrap()).lines();
    let address = output.find_map(|line| line.unwrap().strip_prefix("address=").map(str::to_owned)).unwrap();

    let mut clients = Vec::from_iter((100..300).map(|node| client(node, &address, Duration::from_secs(10))));
    let mut admitted = 0;
    for (_, events) in &mut clients {
        admitted += usize::from(is_admitted(events).await);
    }
    assert!((20..90).contains(&admitted), "{admitted}");

    peer.set_peer(TWO, &*address);
    soon(peer.call(TWO, Message::new(PROTOCOL, "wait"))).await.expect("the server can open its files");

    let (_late, mut events) = client(300, &address, Duration::from_millis(20));
    drop(clients);
    while !is_admitted(&mut events).await {}
    assert!(server.wait().unwrap().success());
}
