use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_raft::Config;
use quorate_raft::state_machine::Bytes;
use quorate_transport::faulty::Faults;
use tokio::time::Instant;

use super::fleet::{Fleet, pass, soon, three};

/// 96 chunks in 6 parts, as for 24 MiB with the default sizes.
fn scaled<const CHUNK: usize>(id: u64) -> Config {
    let mut config = three(id);
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (96 * CHUNK as u64, 0);
    (config.snapshot_chunk_bytes, config.snapshot_part_bytes) = (CHUNK, 16 * CHUNK);
    config.inflight_bytes_max = 32 * CHUNK;
    config
}

fn distant() -> Faults {
    let mut faults = Faults::default();
    faults.delay = Duration::from_millis(35);
    faults
}

/// Restarts a follower that needs the snapshot. Returns how long it took, and the bytes sent for each of the
/// snapshot.
async fn catch_up(mut fleet: Fleet, faults: Faults) -> (Duration, f64) {
    fleet.start(1..=3).await;
    fleet.all_hold(0).await;
    let ([leader, behind, _], chunk) = (fleet.roles(), (fleet.config)(1).snapshot_chunk_bytes);
    pass(1).await;
    fleet.kill(behind);
    let values = Vec::from_iter((0..24).map(|byte| Bytes::from(vec![byte; 4 * chunk])));
    for value in &values {
        fleet[leader].propose(value.clone()).await.expect("the write succeeds");
    }
    let commit = soon(fleet[leader].wait(|status| status.first > 24)).await.expect("the node runs").commit;
    pass(1).await;
    fleet.start([behind]).await;
    fleet.links[&leader].faulty.set_peer(behind.into(), faults);
    fleet.links[&behind].faulty.set(faults);
    fleet.links[&leader].sent.store(0, Ordering::Relaxed);
    let began = Instant::now();
    soon(fleet[behind].wait(|status| status.applied >= commit)).await.expect("the node runs");
    let took = began.elapsed();
    assert!(fleet[behind].local(move |journal| journal.0 == values).await.expect("the node runs"));
    (took, fleet.links[&leader].sent.load(Ordering::Relaxed) as f64 / (96 * chunk) as f64)
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_takes_a_few_round_trips() {
    let (took, sent) = catch_up(Fleet::new(0, scaled::<8192>), distant()).await;
    assert!(took < Duration::from_secs(1) && sent < 1.2, "{took:?}, {sent}");
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_snapshot_of_24_mib_takes_under_a_second() {
    let (took, sent) = catch_up(Fleet::new(0, scaled::<{ 256 << 10 }>), distant()).await;
    println!("{took:?}");
    assert!(took < Duration::from_secs(1) && sent < 1.1, "{took:?}, {sent}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_offers_no_window_gets_one_chunk_at_a_time() {
    let mut fleet = Fleet::new(0, scaled::<8192>);
    fleet.drops_new_controls = true;
    let (took, sent) = catch_up(fleet, distant()).await;
    assert!((6..8).contains(&took.as_secs()) && sent < 1.2, "{took:?}, {sent}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_survives_loss_duplication_and_reordering() {
    for seed in 0..3 {
        let mut faults = distant();
        (faults.loss, faults.duplication, faults.reordering) = (50_000, 50_000, 200_000);
        let (took, sent) = catch_up(Fleet::new(seed, scaled::<8192>), faults).await;
        assert!(took < Duration::from_secs(10) && sent < 1.8, "seed {seed}: {took:?}, {sent}");
    }
}
