//! Leases and settles messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes};
use futures_util::future::join_all;
use quorate_core::Outcome;
use quorate_messaging::broker::{Lease, Session, Settlement};
use quorate_messaging::{Error, internal};
use sqlx::{PgConnection, Row};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, timeout};

use super::catalog::{self, missing_group};
use super::{Result, Work, duration, message};
use crate::Postgres;
use crate::batch::Batched;
use crate::database::{Database, Retry, signed};

#[derive(Clone)]
pub(super) struct PgSession(Arc<Shared>);

struct Shared {
    postgres: Postgres,
    names: (String, String),
    /// The IDs of the schema, the topic and the group.
    ids: (i32, i32, i32),
    /// It is locked while a fetch runs, or while the leases of a cancelled one are given back.
    cursor: Arc<Mutex<Cursor>>,
    /// How many more leases `pending_max` allows, as far as this consumer knows.
    room: AtomicI64,
}

/// Where the next fetch starts. The SQL function `lease` says why.
struct Cursor {
    after: (i64, i64),
    /// When the next fetch from the start is due. Those take at most a ninth of the time.
    rescan_at: Instant,
}

/// The result of one attempt. Dropping it gives its leases back.
struct Fetched {
    session: PgSession,
    cursor: Option<OwnedMutexGuard<Cursor>>,
    leases: Vec<Lease>,
    /// How long to wait for a signal before the next attempt.
    pause: Duration,
}

impl PgSession {
    pub(super) async fn open(postgres: Postgres, topic: String, group: String) -> Result<Self> {
        let found = catalog::group(postgres.database(), &topic, &group).await?;
        let cursor = Arc::new(Mutex::new(Cursor { after: (0, 0), rescan_at: Instant::now() }));
        let (names, ids) = ((topic, group), (found.schema, found.topic, found.id));
        Ok(Self(Arc::new(Shared { postgres, names, ids, cursor, room: 0.into() })))
    }

    async fn attempt(self, mut cursor: OwnedMutexGuard<Cursor>, max: i64) -> Result<Fetched> {
        let Shared { postgres, names, ids: (schema, _, group), room, .. } = &*self.0;
        let (database, known_room) = (&**postgres.database(), room.load(Ordering::Relaxed));
        let after = (Instant::now() < cursor.rescan_at && known_room > 0).then_some(cursor.after);
        let wanted = if after.is_some() { max.min(known_room) } else { max };
        // If the commit is in doubt, its leases run out.
        let attempt = database.transact(Retry::Always, |scope| {
            Box::pin(async move {
                let lease = database.query("SELECT * FROM @.lease($1, $2, $3, $4)").bind(group).bind(wanted);
                let head = lease
                    .bind(after.map(|it| it.0))
                    .bind(after.map(|it| it.1))
                    .fetch_optional(scope.sql())
                    .await?;
                let head = head.ok_or_else(|| missing_group(&names.0, &names.1))?;
                let (seqs, timeout): (Vec<i64>, _) =
                    (head.try_get("seqs")?, duration(head.try_get("timeout")?));
                let (requested, mut leases) = (Instant::now(), Vec::with_capacity(seqs.len()));
                if !seqs.is_empty() {
                    for row in database
                        .query("SELECT * FROM @.deliver($1, $2)")
                        .bind(group)
                        .bind(seqs)
                        .fetch_all(scope.sql())
                        .await?
                    {
                        let receipt = Receipt {
                            schema: *schema,
                            group: *group,
                            seq: row.try_get("seq")?,
                            lease: row.try_get("lease")?,
                        };
                        leases.push(
                            Lease::new(message(&row)?, timeout, receipt.encode()).fenced_since(requested),
                        );
                    }
                }
                let last = head
                    .try_get::<Option<i64>, _>("last_time")?
                    .zip(head.try_get::<Option<i64>, _>("last_seq")?);
                let counted = head.try_get::<Option<i64>, _>("room")?;
                Work::Ok((
                    leases,
                    last,
                    counted,
                    head.try_get::<bool, _>("has_more")?,
                    duration(head.try_get("took")?),
                ))
            })
        });
        let (leases, last, counted, has_more, took) = attempt.await?;
        cursor.after = last.unwrap_or(cursor.after);
        let mut pause = database.config.poll_interval;
        match counted {
            Some(counted) => {
                room.store(counted, Ordering::Relaxed);
                cursor.rescan_at = Instant::now() + (8 * took).min(RESCAN_INTERVAL_MAX);
            }
            None => pause = pause.min(cursor.rescan_at.saturating_duration_since(Instant::now())),
        }
        room.fetch_sub(signed(leases.len()), Ordering::Relaxed);
        Ok(Fetched {
            session: self,
            cursor: Some(cursor),
            leases,
            pause: if has_more { Duration::ZERO } else { pause },
        })
    }
}

/// Runs a consumer's work in a task, so that a consumer that is not polled holds no transaction open.
pub(super) async fn in_task<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let stopped = |error| Error::Unavailable { outcome: Outcome::Unknown, source: Arc::new(error) };
    tokio::spawn(work).await.map_err(stopped)?
}

#[async_trait]
impl Session for PgSession {
    async fn fetch(&self, max: usize) -> Result<Vec<Lease>> {
        let mut signal = self.0.postgres.database().subscribe(self.0.ids.1);
        loop {
            signal.mark_unchanged();
            let (session, max) = (self.clone(), signed(max.clamp(1, FETCH_MAX)));
            let attempt = in_task(async move {
                let cursor = session.0.cursor.clone().lock_owned().await;
                let mut fetched = session.attempt(cursor, max).await?;
                fetched.cursor.take_if(|_| fetched.leases.is_empty());
                Ok(fetched)
            });
            let mut fetched = attempt.await?;
            if !fetched.leases.is_empty() {
                return Ok(std::mem::take(&mut fetched.leases));
            }
            let _ = timeout(fetched.pause, signal.changed()).await;
        }
    }

    async fn settle(&self, lease: &Lease, settlement: Settlement) -> Result<()> {
        let Shared { postgres, names: (topic, group), ids, room, .. } = &*self.0;
        let (database, receipt) = (&**postgres.database(), Receipt::decode(&lease.receipt)?);
        let (action, delay, reason) = match &settlement {
            Settlement::Ack => {
                let is_done = postgres.broker_state().acks.call(receipt.group, receipt).await?;
                // An ordered group, or one at `pending_max`, may go on now.
                if room.fetch_add(1, Ordering::Relaxed) <= 0 || lease.message.key.is_some() {
                    database.wake(Some(ids.1));
                }
                return if is_done { Ok(()) } else { Err(lost(lease)) };
            }
            Settlement::Nack { delay, reason } => ("nack", *delay, Some(reason)),
            Settlement::Release => ("release", None, None),
            Settlement::Extend => ("extend", None, None),
            Settlement::DeadLetter(reason) => ("dead letter", None, Some(reason)),
            _ => return Err(Error::Unsupported { operation: "settle" }),
        };
        let settled = database.transact(Retry::IfNotDone, |scope| {
            Box::pin(async move {
                let settle = database
                    .query("SELECT @.settle($1, $2, $3, $4, $5, $6, $7)")
                    .bind(receipt.group)
                    .bind(receipt.seq);
                let settle = settle
                    .bind(receipt.lease)
                    .bind(action)
                    .bind(delay.map(|delay| signed(delay.min(DELAY_MAX).as_micros())));
                let settle = settle
                    .bind(reason.map(|reason| internal::shorten(reason).as_bytes()))
                    .bind(database.channel());
                match settle.fetch_one(scope.sql()).await?.try_get(0)? {
                    "done" => Ok(()),
                    "full" => Err(internal::full_dead_letters(topic, group).into()),
                    _ => Err(lost(lease).into()),
                }
            })
        });
        settled.await.map(|()| database.wake(Some(ids.1)))
    }

    async fn drain(&self) -> Result<()> {
        let cursor = self.0.cursor.clone();
        in_task(async move {
            drop(cursor.lock().await);
            Ok(())
        })
        .await
    }
}

impl Drop for Fetched {
    fn drop(&mut self) {
        let (session, cursor, leases) =
            (self.session.clone(), self.cursor.take(), std::mem::take(&mut self.leases));
        if let Some(runtime) = tokio::runtime::Handle::try_current().ok().filter(|_| !leases.is_empty()) {
            runtime.spawn(async move {
                join_all(leases.iter().map(|lease| session.settle(lease, Settlement::Release))).await;
                drop(cursor);
            });
        }
    }
}

/// Identifies one lease.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Receipt {
    schema: i32,
    group: i32,
    seq: i64,
    lease: i64,
}

impl Receipt {
    fn encode(self) -> Bytes {
        let mut bytes = RECEIPT_TAG.to_vec();
        [self.schema, self.group].into_iter().for_each(|id| bytes.put_i32(id));
        [self.seq, self.lease].into_iter().for_each(|number| bytes.put_i64(number));
        bytes.into()
    }

    fn decode(bytes: &[u8]) -> Result<Self> {
        let mut rest = bytes.strip_prefix(RECEIPT_TAG).filter(|rest| rest.len() == 24).ok_or_else(foreign)?;
        Ok(Self { schema: rest.get_i32(), group: rest.get_i32(), seq: rest.get_i64(), lease: rest.get_i64() })
    }
}

/// As a call, it acknowledges its lease and returns whether that was still running.
impl Batched for Receipt {
    type Key = i32;
    type Output = bool;

    fn bytes(&self) -> usize {
        0
    }

    async fn run(
        database: &Database,
        _: &i32,
        calls: &[Self],
        retry: Retry,
    ) -> std::result::Result<Vec<bool>, crate::Error> {
        let done =
            database.try_transact(retry, |scope| Box::pin(acknowledge(database, scope.sql(), calls))).await?;
        Ok(done.unwrap_or_else(|_| vec![false; calls.len()]))
    }
}

async fn acknowledge(database: &Database, sql: &mut PgConnection, receipts: &[Receipt]) -> Work<Vec<bool>> {
    let query = database
        .query("SELECT @.acknowledge($1, $2, $3, $4) WHERE @.topic_locks() = $5")
        .bind(receipts[0].group);
    let query = query
        .bind(Vec::from_iter(receipts.iter().map(|it| it.seq)))
        .bind(Vec::from_iter(receipts.iter().map(|it| it.lease)));
    let row = query
        .bind(database.channel())
        .bind(receipts[0].schema)
        .fetch_optional(sql)
        .await?
        .ok_or_else(foreign)?;
    let mut done = std::collections::BTreeSet::from_iter(row.try_get::<Vec<i64>, _>(0)?);
    // Of two leases of one message, only the later can be running.
    let mut order = Vec::from_iter(0..receipts.len());
    order.sort_by_key(|index| std::cmp::Reverse(receipts[*index].lease));
    let mut results = vec![false; receipts.len()];
    order.into_iter().for_each(|index| results[index] = done.remove(&receipts[index].seq));
    Ok(results)
}

pub(crate) async fn ack_in(postgres: &Postgres, sql: &mut PgConnection, lease: &Lease) -> Result<()> {
    let (database, receipts) = (postgres.database(), [Receipt::decode(&lease.receipt)?]);
    if database.in_transaction(acknowledge(database, sql, &receipts)).await?[0] {
        Ok(())
    } else {
        Err(lost(lease))
    }
}

fn lost(lease: &Lease) -> Error {
    Error::LeaseLost { sequence: lease.message.sequence }
}

fn foreign() -> Error {
    Error::Invalid { field: "delivery", reason: "it is from another broker or schema".into() }
}

const RECEIPT_TAG: &[u8] = b"pg";
const FETCH_MAX: usize = 1024;
const RESCAN_INTERVAL_MAX: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_secs(3650 * 86_400);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_receipt_decodes_only_whole(schema: i32, group: i32, seq: i64, lease: i64, length in 0..26_usize) {
            let receipt = Receipt { schema, group, seq, lease };
            prop_assert_eq!(Receipt::decode(&receipt.encode()).ok(), Some(receipt));
            prop_assert!(Receipt::decode(&receipt.encode()[..length]).is_err());
        }
    }
}
