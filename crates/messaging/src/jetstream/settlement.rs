//! What becomes of a delivery. The server has no dead letters, delays or unprocessed deliveries, so the client adds them.

use std::time::Duration;

use super::dead_letters::DeadLetters;
use super::format::Receipt;
use super::group::RemoteGroup;
use super::{refused, wall_clock};
use crate::DeadLetter;
use crate::broker::{Lease, Settlement};
use crate::error::{Error, Result};

pub(super) async fn settle(group: &RemoteGroup, lease: &Lease, settlement: Settlement) -> Result<()> {
    match settlement {
        Settlement::Ack => finish(group, lease).await,
        Settlement::Extend => answer(group, lease, "+WPI").await,
        Settlement::Release => Box::pin(give_back(group, lease, Duration::ZERO)).await,
        Settlement::DeadLetter(reason) => Box::pin(dead_letter(group, lease, &reason)).await,
        Settlement::Nack { delay, reason } => Box::pin(fail(group, lease, delay, &reason)).await,
    }
}

/// Corrects the attempt of a delivery, and returns it unless it is not for a consumer now.
pub(super) async fn screen(
    group: &RemoteGroup,
    mut lease: Lease,
    is_for_other: bool,
) -> Result<Option<Lease>> {
    let message = &mut lease.message;
    if message.attempt > 1 {
        message.attempt = message.attempt.saturating_sub(group.refunds(message.sequence).await?).max(1);
    }
    let attempt = message.attempt;
    if is_for_other {
        finish(group, &lease).await?;
    } else if let Some(wait) = message.due_at.and_then(|due| due.duration_since(wall_clock()).ok()) {
        let (hidden, raised) = tokio::join!(give_back(group, &lease, wait), group.make_room_for_delayed());
        hidden.and(raised)?;
    } else if attempt > group.config().deliveries_max && attempt > group.read_config().await?.deliveries_max {
        fail(group, &lease, None, DeadLetter::EXHAUSTED).await?;
    } else {
        return Ok(Some(lease));
    }
    Ok(None)
}

async fn fail(group: &RemoteGroup, lease: &Lease, delay: Option<Duration>, reason: &str) -> Result<()> {
    let (config, message) = (group.recent_config().await?, &lease.message);
    if message.attempt < config.deliveries_max {
        return nack(group, lease, config.retry_delay(delay, message.sequence, message.attempt)).await;
    }
    match dead_letter(group, lease, reason).await {
        Err(Error::Full { .. }) => nack(group, lease, PARKED).await,
        result => result,
    }
}

async fn dead_letter(group: &RemoteGroup, lease: &Lease, reason: &str) -> Result<()> {
    DeadLetters(group).add(&lease.message, reason).await?;
    finish(group, lease).await
}

/// Hides the message for `delay`, without using up an attempt.
async fn give_back(group: &RemoteGroup, lease: &Lease, delay: Duration) -> Result<()> {
    let refunded = group.refund(&receipt(lease)?, lease.message.attempt).await;
    nack(group, lease, delay).await.and(refunded)
}

async fn finish(group: &RemoteGroup, lease: &Lease) -> Result<()> {
    answer(group, lease, "+ACK").await?;
    if receipt(lease)?.deliveries > lease.message.attempt {
        let cleared = Box::pin(group.clear_refund(lease.message.sequence));
        // A record that stays only takes space, so the acknowledgement does not wait long for this.
        let _ = tokio::time::timeout(lease.timeout / 8, cleared).await;
    }
    Ok(())
}

async fn nack(group: &RemoteGroup, lease: &Lease, delay: Duration) -> Result<()> {
    match delay.as_nanos() {
        0 => answer(group, lease, "-NAK").await,
        nanos => answer(group, lease, format!("-NAK {{\"delay\":{nanos}}}")).await,
    }
}

async fn answer(group: &RemoteGroup, lease: &Lease, kind: impl Into<bytes::Bytes>) -> Result<()> {
    Ok(group.topic.api.acknowledge(subject(lease)?, kind.into()).await?)
}

fn subject(lease: &Lease) -> Result<&str> {
    std::str::from_utf8(&lease.receipt).map_err(refused)
}

fn receipt(lease: &Lease) -> Result<Receipt> {
    Receipt::parse(subject(lease)?).ok_or_else(|| refused("the lease is not from JetStream"))
}

/// The wait before another attempt to enter a full dead-letter queue.
const PARKED: Duration = Duration::from_secs(1);
