//! The clients of one cluster, and the checks of what they have seen. A call that fails ends the run.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::check::{Budget, Call, History, Register, Value, Verdict, linearizable};
use quorate::cluster::Client;
use quorate::core::Rng;
use quorate::kv::{Keys, Kv, Revision};
use tokio::time::{Instant, sleep};

use crate::node::Counter;
use crate::{Result, ensure};

#[derive(Default)]
pub(crate) struct Load {
    pub(crate) is_over: AtomicBool,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    history: History,
    /// The revisions of the acknowledged puts on the registers.
    revisions: BTreeSet<Revision>,
    calls: u64,
    longest: Duration,
}

impl Load {
    /// Runs until `is_over` is set, and returns a summary.
    pub(crate) async fn run(self: Arc<Self>, client: Client) -> Result<String> {
        let kv = client.kv("kv")?;
        let (mut watch, mut watched) = (kv.watch(Keys::prefix("register/")).await?, Vec::new());
        let lease = kv.lease(Duration::from_secs(20)).await?;
        kv.put_with_lease("leased", "", lease.id()).await?;
        let work = async {
            let register = |process| self.use_registers(&kv, process);
            tokio::try_join!(
                register(0),
                register(1),
                register(2),
                register(3),
                self.count(&client),
                self.overwrite(&kv)
            )?;
            Result::Ok(kv.put("register/end", "").await?)
        };
        let follow = async {
            loop {
                for change in watch.next().await? {
                    if change.key == "register/end" {
                        return Result::Ok(());
                    }
                    watched.push(change.revision);
                }
            }
        };
        tokio::select! {
            result = async { tokio::try_join!(work, follow) } => result?,
            () = lease.lost() => return Err("the lease was lost".into()),
        };
        ensure(kv.get("leased").await?.is_some(), "the leased key is gone")?;
        kv.delete("register/end").await?;
        let seen = self.seen();
        ensure(watched.iter().eq(&seen.revisions), "the watch did not get each put once and in order")?;
        let verdict = linearizable(&Register::default(), &seen.history, &Budget::default());
        ensure(
            matches!(verdict, Verdict::Holds(_)),
            format!("the history is not shown to be linearizable: {verdict:?}"),
        )?;
        Ok(format!(
            "{} linearizable calls, of at most {:.1?}, and {} watched changes",
            seen.calls,
            seen.longest,
            watched.len()
        ))
    }

    async fn use_registers(&self, kv: &Kv, process: u32) -> Result {
        let mut rng = Rng::from_seed(process.into());
        // A restored cluster has the registers of the original.
        let run = kv.usage().await?.revision >> 40;
        while self.goes_on(20).await {
            let (key, value, start) = (rng.next_u64() % 4, (rng.next_u64() >> 1) as i64, Instant::now());
            let name = format!("register/{run}/{key}");
            if value % 2 == 0 {
                let call = self.seen().history.invoke(
                    process.into(),
                    name.as_str().into(),
                    Call::Write(value.into()),
                );
                let revision = kv.put_typed(&name, &value).await?;
                self.seen().history.returned(call, Value::Nil);
                self.seen().revisions.insert(revision);
            } else {
                let call = self.seen().history.invoke(process.into(), name.as_str().into(), Call::Read);
                let read = kv.get_typed::<i64>(&name).await?;
                self.seen().history.returned(call, read.map_or(Value::Nil, Value::from));
            }
            let mut seen = self.seen();
            (seen.calls, seen.longest) = (seen.calls + 1, seen.longest.max(start.elapsed()));
        }
        Ok(())
    }

    async fn count(&self, client: &Client) -> Result {
        let counter = client.raft::<Counter<0>>("counter")?;
        let mut total = counter.propose(0).await?;
        while self.goes_on(20).await {
            total += 1;
            ensure(counter.propose(1).await? == total, "an addition was lost or repeated")?;
        }
        Ok(())
    }

    /// About a megabyte a second, so that the log and the history reach their limits.
    async fn overwrite(&self, kv: &Kv) -> Result {
        let mut rng = Rng::from_seed(5);
        while self.goes_on(50).await {
            let value = Vec::from_iter((0..8192).flat_map(|_| rng.next_u64().to_le_bytes()));
            kv.put(format!("bulk/{}", rng.next_u64() % 200), value).await?;
        }
        Ok(())
    }

    async fn goes_on(&self, pause_ms: u64) -> bool {
        sleep(Duration::from_millis(pause_ms)).await;
        !self.is_over.load(Ordering::Relaxed)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("no holder panics")
    }
}
