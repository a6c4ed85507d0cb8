//! A process that works through a queue and an event store on PostgreSQL. It is built against the last
//! release and against the current crates, so it may use only what both document.
//!
//! usage: upgrade-postgres URL NAME
//!
//! It answers each line of standard input with one line, and ends at the first failure.

use std::error::Error;

use quorate_messaging::conformance::Suite;
use quorate_messaging::{Message, Queue};
use quorate_postgres::Postgres;
use quorate_postgres::cqrs::{Event, StreamId};
use quorate_postgres::sqlx::PgPool;
use serde::{Deserialize, Serialize};

/// The job that a process has done.
#[derive(Serialize, Deserialize)]
struct Done(String);

impl Event for Done {}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, name] = &arguments[..] else {
        return Err("usage: upgrade-postgres URL NAME".into());
    };
    let postgres = Postgres::open(&PgPool::connect(url).await?).await?;
    let queue = Queue::<String>::attach(postgres.broker(), "jobs").await?;
    let store = postgres.event_store();
    let stream = StreamId::new("worker", name)?;
    let mut version = 0;

    while let Some(line) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        match line?.split(' ').collect::<Vec<_>>()[..] {
            ["publish", job] => {
                queue.publish(Message::new(job.to_owned()).with_id(job)).await?;
                println!("{job}");
            }
            ["work"] => {
                let mut job = queue.consumer().receive().await?;
                let body = job.body.clone();
                job.extend().await?;
                job.ack().await?;
                version = store.append(&stream, version, &[Done(body.clone())]).await?.version();
                println!("{body}");
            }
            ["count"] => {
                let events = store.read_all(1, usize::MAX).await?.len();
                println!("events={events} waiting={}", queue.group().stats().await?.lag);
            }
            ["conform"] => {
                let failures = Suite::prepare(postgres.broker()).await?.run().await;
                println!("{failures:?}");
            }
            _ => return Err("unknown request".into()),
        }
    }
    Ok(())
}
