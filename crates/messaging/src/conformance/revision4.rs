//! The check that revision 4 adds.

use super::{Check, Fixture, SECOND, assert_idle, await_stats, check, take};
use crate::Retention::UntilAcked;
use crate::error::Result;
use crate::{GroupConfig, TopicConfig};

pub(super) fn checks() -> Vec<Check> {
    vec![check!(waiting_retries_block_no_new_message, UntilAcked)]
}

async fn waiting_retries_block_no_new_message(fixture: Fixture) -> Result<()> {
    let queue = fixture.queue(GroupConfig { pending_max: 2, ..GroupConfig::default() }).await?;
    let mut consumer = queue.consumer();
    for body in 0..10 {
        queue.send(body).await?;
        let delivery = consumer.receive().await?;
        assert_eq!(delivery.body, body);
        delivery.nack_after(3600 * SECOND).await?;
    }
    queue.send(10).await?;
    assert_eq!(take(&mut consumer, 1).await?, [10]);
    assert_idle(&mut consumer).await;
    await_stats(queue.group(), |stats| (stats.lag, stats.dead_letters) == (10, 0)).await
}
