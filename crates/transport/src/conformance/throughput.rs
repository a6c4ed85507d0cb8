//! Clause 23: queued messages share round trips.

use std::time::Duration;

use quorate_core::NodeId;
use tokio::time::{Instant, timeout};

use super::bandwidth::Bandwidth;
use super::case::{Case, Verdict, cases};
use super::cluster::Cluster;
use super::handlers::{Recorder, Recording, numbered, numbered_parts, register};
use super::steps::{PATIENCE, pair, push, reach};
use crate::{Lane, Transport};

pub(super) fn cases() -> Vec<Case> {
    cases![V2: 23 a_burst_takes_few_round_trips]
}

/// A busy machine can delay any one burst, so only the fastest of several counts.
async fn a_burst_takes_few_round_trips(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    let began = Instant::now();
    reach(&*one, to).await;
    let round_trip = began.elapsed();
    let limit = BURST_TIME_LEAST.max(ROUND_TRIPS_MAX * round_trip);
    for attempt in 0..ATTEMPTS {
        if let Ok(sent) = timeout(limit, burst(&*one, to, attempt * BURST, &mut recording)).await {
            return sent;
        }
    }
    let mut breach = format!(
        "{BURST} small messages took over {limit:?}, although a round trip takes {round_trip:?}; send the queued \
         messages together"
    );
    if let Some(bandwidth) = Bandwidth::current() {
        breach.push_str(&format!(", unless the measured bandwidth of {bandwidth} is the limit"));
    }
    Err(breach.into())
}

/// Sends a burst, and waits for its last message. Other clauses test loss and order.
async fn burst(node: &dyn Transport, to: NodeId, first: u64, recording: &mut Recording) -> Verdict {
    let last = first + BURST - 1;
    for number in first..last {
        push(node, to, numbered(number, Lane::Normal)).await?;
    }
    // The last message is sent again in case it was lost. The caller limits the time.
    loop {
        push(node, to, numbered(last, Lane::Normal)).await?;
        if let Ok(arrived) = timeout(PATIENCE, arrival(last, recording)).await {
            return arrived;
        }
    }
}

async fn arrival(number: u64, recording: &mut Recording) -> Verdict {
    while let Some((_, incoming)) = recording.messages.recv().await {
        if numbered_parts(&incoming).0 == number {
            return Ok(());
        }
    }
    Err("the handler was dropped".into())
}

const BURST: u64 = 512;
const ATTEMPTS: u64 = 3;
const ROUND_TRIPS_MAX: u32 = 10;
/// On a fast network, the CPU decides how long a burst takes, and not the round trip.
const BURST_TIME_LEAST: Duration = Duration::from_secs(2);
