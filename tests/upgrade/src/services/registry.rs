//! The service registry. A key is a service, and each write registers one more instance of it.

use std::time::Duration;

use async_trait::async_trait;
use quorate::discovery::{Discovery, Instance};
use tokio::time::timeout;

use crate::protocol::Answer;
use crate::workload::{Workload, not_done};

#[async_trait]
impl Workload for Discovery {
    async fn write(&self, key: String, count: u64) -> Answer<()> {
        let instance = Instance::new(count.to_string(), "instance.example.org:80");
        let registration = self.register(&key, instance, Duration::from_secs(3600)).await?;
        // Dropping the registration would remove the instance.
        std::mem::forget(registration);
        Ok(())
    }

    async fn read(&self, key: String) -> Answer<u64> {
        let mut watch = self.watch(&key)?;
        match timeout(Duration::from_secs(10), watch.next()).await {
            Ok(Some(list)) => Ok(list.instances().len() as u64),
            _ => Err(not_done(format!("no list: {:?}", watch.error()))),
        }
    }
}
