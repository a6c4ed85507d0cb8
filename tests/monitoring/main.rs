//! One node under a light load, with each part that the dashboard of `examples/kv` shows. Its argument is the
//! folder for backups.

use std::error::Error;
use std::time::Duration;

use quorate::cluster::{Backups, Cluster, Config, Job};
use quorate::resilience::rate_limit::Quota;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let backups = std::env::args_os().nth(1).ok_or("name a folder for the backups")?;
    let cluster = Cluster::start(Config::from_env()?).await?;
    let kv = cluster.kv("kv").await?;
    let limiter = cluster.rate_limiter("api", Quota::per_second(10, 10)?).await?;
    cluster.schedule_backups(&kv, Backups::new(backups, Duration::from_secs(3600)))?;
    cluster.start_job(&kv, Job::every("report", Duration::from_secs(1), async |_| Ok(())))?;
    cluster.start_job(
        &kv,
        Job::every("broken", Duration::from_secs(1), async |_| Err("it is meant to fail".into())),
    )?;
    cluster.ready().await?;

    // An application's own series.
    quorate::metrics::describe_counter!("app_writes_total", "Writes of the test's load.");
    tokio::spawn(async move {
        loop {
            if limiter.check("tenant").await.is_ok() && kv.put("key", "value").await.is_ok() {
                quorate::metrics::counter!("app_writes_total").increment(1);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    Ok(cluster.run().await?)
}
