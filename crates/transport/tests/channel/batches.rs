//! Channels with slow sends or small frames.

use std::sync::Arc;
use std::time::Duration;

use quorate_transport::channel::{ChannelTransport, Config};
use quorate_transport::conformance::{self, Members, Revision, Workload};
use quorate_transport::{Lane, NodeId, Transport};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::bus::{Bus, without_greeting};
use super::{ONE, SECOND, TWO, message, serve};
use crate::support::broken::locked;

const SEND: Duration = Duration::from_millis(20);

fn slow() -> Bus {
    let mut bus = Bus::default();
    bus.delay = SEND;
    bus
}

/// Node 1, connected to node 2.
async fn connect(bus: &Bus, adjust: impl FnOnce(&mut Config)) -> ChannelTransport {
    let one = bus.start(ONE, adjust);
    one.dial("channel:2").await.expect("node 2 is running");
    one.call(TWO, message(0)).await.expect("node 2 echoes");
    one
}

/// How long 256 concurrent calls to node 2 take.
async fn time_burst(one: &Arc<ChannelTransport>) -> Duration {
    let began = Instant::now();
    let mut calls = JoinSet::new();
    for len in 0..256 {
        let one = one.clone();
        calls.spawn(async move {
            assert_eq!(one.call(TWO, message(len)).await.expect("node 2 echoes").len(), len);
        });
    }
    calls.join_all().await;
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_share_the_frames_of_a_slow_publisher() {
    let bus = slow();
    let two = bus.start_at("b", TWO, |_| {});
    serve(&two);
    let one = Arc::new(bus.start_at("a", ONE, |_| {}));
    one.dial("b").await.unwrap();
    one.call(TWO, message(0)).await.unwrap();
    let took = time_burst(&one).await;
    assert!(took <= 4 * SEND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_share_the_frames_of_a_slow_sender() {
    let bus = slow();
    let two = bus.start(TWO, |_| {});
    serve(&two);
    let one = Arc::new(connect(&bus, |_| {}).await);
    let took = time_burst(&one).await;
    assert!(took <= 4 * SEND, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_full_control_lane_starves_no_other() {
    let bus = slow();
    let two = bus.start(TWO, |_| {});
    let echo = serve(&two);
    let one = connect(&bus, |config| config.frame_bytes_max = 1000).await;
    while one.try_send(TWO, message(100).on_lane(Lane::Control)).is_ok() {}
    one.try_send(TWO, message(100).on_channel(1)).unwrap();
    one.try_send(TWO, message(100).on_channel(2).on_lane(Lane::Bulk)).unwrap();
    sleep(6 * SEND + SEND / 2).await;
    let arrived = locked(&echo.0).clone();
    assert!(arrived[1] == 0 && arrived.contains(&1) && arrived.contains(&2), "{arrived:?}");
}

#[tokio::test(start_paused = true)]
async fn pings_that_are_due_at_each_send_leave_room_for_calls() {
    let bus = slow();
    let two = bus.start(TWO, |_| {});
    serve(&two);
    let one = connect(&bus, |config| config.loss_timeout = 5 * SEND).await;
    for _ in 0..20 {
        timeout(6 * SEND, one.call(TWO, message(1))).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn shared_frames_keep_within_the_limit_and_keep_their_order() {
    for limit in [1024, 1025, 8000] {
        let mut bus = Bus::default();
        bus.frame_bytes_max = limit;
        let one = bus.start_at(&"a".repeat(255), ONE, |config| config.frame_bytes_max = limit);
        let two = bus.start_at("b", TWO, |config| config.frame_bytes_max = limit);
        let echo = serve(&two);
        one.dial("b").await.unwrap();
        for number in 0..1000 {
            one.try_send(TWO, message(number as usize * 7 % 1500).on_channel(number)).unwrap();
        }
        sleep(SECOND).await;
        assert!(locked(&echo.0).iter().copied().eq(0..1000));
        assert_eq!(one.last_error(TWO), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_sends_no_greeting_is_refused_with_the_upgrade_step() {
    let bus = Bus::default();
    bus.filter(|frame| Some(without_greeting(frame)));
    let one = bus.start(ONE, |config| config.peers.extend([TWO]));
    let two = bus.start(TWO, |config| config.peers.extend([ONE]));
    let echo = serve(&two);
    one.try_send(TWO, message(1)).unwrap();
    sleep(SECOND).await;
    assert!(locked(&echo.0).is_empty());
    assert!(two.last_error(ONE).unwrap().contains("upgrade all nodes to 0.1.5 first"));
}

#[tokio::test(start_paused = true)]
async fn a_slow_channel_carries_everything() {
    let report = conformance::run_revision(Revision::V2, |count| async move { slow().members(count) }).await;
    report.assert_kept();
    assert!(report.to_string().ends_with("carries Raft\ncarries quorum\ncarries Cluster\n"), "{report}");
}

async fn check_verdict_on_small_frames(frame_bytes_max: usize) {
    let mut bus = slow();
    bus.frame_bytes_max = frame_bytes_max;
    let start = |count| {
        std::future::ready(
            bus.clone().members_with(count, move |config| config.frame_bytes_max = frame_bytes_max),
        )
    };
    let report = conformance::run_revision(Revision::V2, start).await;
    report.assert_kept();
    let nominal = frame_bytes_max as u64 * 50;
    let measured = report.bandwidth().expect("the sends take time");
    assert!((nominal * 8 / 10..=nominal).contains(&measured), "{measured}");
    let verdict = format!(
        "bandwidth of {} kB/s from one node to another\ncarries Raft\ncarries quorum\ncarries Cluster\n",
        measured / 1000
    );
    assert!(report.to_string().ends_with(&verdict), "{report}");
}

#[tokio::test(start_paused = true)]
async fn small_slow_frames_carry_everything_at_the_reported_bandwidth() {
    check_verdict_on_small_frames(8000).await;
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn the_smallest_slow_frames_carry_everything_at_the_reported_bandwidth() {
    check_verdict_on_small_frames(1024).await;
}

#[tokio::test(start_paused = true)]
async fn the_kit_finds_that_one_message_per_slow_send_carries_nothing() {
    let start = |count: usize| async move {
        let bus = slow();
        Members::start(count, move |index| {
            Arc::new(bus.start(NodeId::new(index as u64), |config| {
                config.peers.extend([0, 1, 2].map(NodeId::new));
                // So small that hardly any messages share a frame.
                config.frame_bytes_max = 256;
            }))
        })
    };
    let report = conformance::run_clause(23, start).await;
    for workload in Workload::ALL {
        let error = report.carries(*workload).unwrap_err().to_string();
        assert!(error.contains("clause 23 is broken") && error.contains("round trip takes 40ms"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_kit_names_the_size_and_the_error_of_a_frame_that_is_too_large() {
    let mut bus = Bus::default();
    bus.frame_bytes_max = 8000;
    let report = conformance::run_clause(3, |count| std::future::ready(bus.clone().members(count))).await;
    assert_eq!(report.breaches().count(), 3, "{report}");
    for outcome in report.breaches() {
        let breach = outcome.breach.as_ref().unwrap();
        let parts =
            ["of 65535 bytes", "a frame of 655", "lower `frame_bytes_max`", "payload exceeds 8000 bytes"];
        assert!(parts.iter().all(|part| breach.contains(part)), "{breach}");
    }
}
