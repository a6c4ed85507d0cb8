//! The check that revision 3 adds.

use super::{Check, Fixture, SECOND, await_stats, check, take};
use crate::Retention::Limits;
use crate::error::Result;
use crate::{Message, TopicConfig};

pub(super) fn checks() -> Vec<Check> {
    vec![check!(delayed_message_does_not_fill_a_topic, Limits, messages_max: 8)]
}

async fn delayed_message_does_not_fill_a_topic(fixture: Fixture) -> Result<()> {
    let topic = fixture.topic().await?;
    let group = topic.group("readers").await?;
    let mut consumer = group.consumer();
    topic.publish_after(Message::new(0), 3600 * SECOND).await?;
    for body in 1..=30 {
        topic.publish(Message::new(body)).await?;
        assert_eq!(take(&mut consumer, 1).await?, [body]);
        await_stats(&group, |stats| (stats.lag, stats.dropped) == (1, 0)).await?;
    }
    Ok(())
}
