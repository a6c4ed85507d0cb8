//! What becomes of a delivery. The server has no dead letters, delays or unprocessed deliveries, so the
//! client adds them.

use std::time::Duration;

use quorate_core::internal::with_sources;

use super::dead_letters::DeadLetters;
use super::format::Receipt;
use super::group::{Attempts, RemoteGroup, Waiting};
use super::{refused, wall_clock};
use crate::broker::{DeadLetter, Lease, Settlement, can_be_suspect};
use crate::error::{Error, Result};
use crate::settings::DURATION_MAX;

pub(super) async fn settle(group: &RemoteGroup, lease: &Lease, settlement: Settlement) -> Result<()> {
    match settlement {
        Settlement::Ack => finish(group, lease).await,
        Settlement::Extend if lease.timeout == group.settings().ack_wait => {
            answer(group, lease, "+WPI").await
        }
        Settlement::Extend => Box::pin(nack(group, lease, lease.timeout)).await,
        Settlement::Release => Box::pin(give_back(group, lease, Duration::ZERO)).await,
        Settlement::Defer(delay) => Box::pin(defer(group, lease, delay.min(DURATION_MAX))).await,
        Settlement::DeadLetter(reason) => Box::pin(dead_letter(group, lease, &reason)).await,
        Settlement::Nack { delay, reason } => Box::pin(fail(group, lease, delay, &reason)).await,
    }
}

/// Corrects the attempt and the lease of a delivery, and returns it unless it is not for a consumer now.
pub(super) async fn screen(
    group: &RemoteGroup,
    mut lease: Lease,
    is_for_other: bool,
) -> Result<Option<Lease>> {
    let settings = group.settings();
    if lease.message.attempt > 1 {
        let Attempts { refunds, answered } = group.attempts(lease.message.sequence).await?;
        lease.message.attempt = lease.message.attempt.saturating_sub(refunds).max(1);
        if answered < lease.message.attempt - 1 {
            lease = lease.after_no_answer(settings.config.deliveries_max);
        }
    }
    let attempt = lease.message.attempt;
    if is_for_other {
        finish(group, &lease).await?;
    } else if let Some(wait) = lease.message.due_at.and_then(|due| due.duration_since(wall_clock()).ok()) {
        // No earlier delivery was an attempt, even if its consumer died before it could record that.
        lease.message.attempt = 1;
        let (hidden, raised) = tokio::join!(give_back(group, &lease, wait), group.fit_limit(Waiting::More));
        hidden.and(raised)?;
    } else if attempt <= settings.config.deliveries_max || !give_up(group, &lease).await? {
        lease.timeout = settings.config.visibility_timeout;
        if lease.timeout != settings.ack_wait {
            nack(group, &lease, lease.timeout).await?;
        }
        return Ok(Some(lease));
    }
    Ok(None)
}

/// Moves a message that is out of attempts to the dead letters, or parks it. Returns `false` if it gets
/// another attempt.
async fn give_up(group: &RemoteGroup, lease: &Lease) -> Result<bool> {
    if lease.message.attempt <= group.read_settings().await?.config.deliveries_max {
        return Ok(false);
    }
    match dead_letter(group, lease, DeadLetter::EXHAUSTED).await {
        Err(Error::Full { .. }) => nack(group, lease, PARKED).await.map(|()| true),
        // The copy needs space, and only an acknowledgement frees any.
        Err(Error::DiskFull { .. }) => Ok(false),
        result => result.map(|()| true),
    }
}

async fn fail(group: &RemoteGroup, lease: &Lease, delay: Option<Duration>, reason: &str) -> Result<()> {
    let config = &group.recent_settings().await?.config;
    let message = &lease.message;
    if message.attempt < config.deliveries_max {
        let delay = config.retry_delay(delay, message.sequence, message.attempt);
        if can_be_suspect(message.attempt + 1, config.deliveries_max) {
            let refunds = receipt(lease)?.deliveries.saturating_sub(message.attempt);
            let attempts = Attempts { refunds, answered: message.attempt };
            if let Err(error) = group.store_attempts(message.sequence, attempts).await {
                tracing::warn!(error = %with_sources(&error), "cannot record a failure; the message's next attempt will run alone");
            }
        }
        nack(group, lease, delay).await?;
        // A raised limit also admits more leases, so a retry keeps its place for as long as a lease could.
        if delay > config.visibility_timeout {
            free_place(group).await;
        }
        return Ok(());
    }
    match dead_letter(group, lease, reason).await {
        Err(Error::Full { .. } | Error::DiskFull { .. }) => nack(group, lease, PARKED).await,
        result => result,
    }
}

async fn dead_letter(group: &RemoteGroup, lease: &Lease, reason: &str) -> Result<()> {
    DeadLetters(group).add(&lease.message, reason).await?;
    finish(group, lease).await
}

async fn defer(group: &RemoteGroup, lease: &Lease, delay: Duration) -> Result<()> {
    give_back(group, &Lease { is_suspect: false, ..lease.clone() }, delay).await?;
    free_place(group).await;
    Ok(())
}

/// Keeps a message that has begun to wait from taking a place of `pending_max`. Its settlement has taken effect, so
/// a failure of this is not the caller's.
async fn free_place(group: &RemoteGroup) {
    if let Err(error) = group.fit_limit(Waiting::More).await {
        tracing::warn!(error = %with_sources(&error), "cannot raise the consumer's limit; waiting messages count towards `pending_max`");
    }
}

/// Hides the message for `delay`, without using up an attempt. A suspect stays one.
async fn give_back(group: &RemoteGroup, lease: &Lease, delay: Duration) -> Result<()> {
    let previous = lease.message.attempt.saturating_sub(1);
    let refunds = receipt(lease)?.deliveries.saturating_sub(previous);
    let answered = if lease.is_suspect { 0 } else { previous };
    let stored = group.store_attempts(lease.message.sequence, Attempts { refunds, answered }).await;
    nack(group, lease, delay).await.and(stored)
}

async fn finish(group: &RemoteGroup, lease: &Lease) -> Result<()> {
    answer(group, lease, "+ACK").await?;
    let message = &lease.message;
    let deliveries = receipt(lease)?.deliveries;
    if deliveries > 1 {
        let cleared = Box::pin(async {
            let deliveries_max = group.settings().config.deliveries_max;
            if deliveries > message.attempt || can_be_suspect(message.attempt, deliveries_max) {
                group.clear_attempts(message.sequence).await?;
            }
            group.fit_limit(Waiting::Fewer).await
        });
        // A record or limit that stays only takes space, so the acknowledgement does not wait long for this.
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
