//! A rate limit of one request a day. Each write is a new user's request, which must pass. Earlier users must
//! then be rejected.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::Client;
use quorate::core::Outcome;
use quorate::resilience::distributed::{Config, DistributedLimiter};
use quorate::resilience::rate_limit::Quota;

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Service, Target, Workload, Writes};

pub(super) struct RateLimit;

#[async_trait]
impl Service for RateLimit {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        let mut config = Config::new(Quota::new(1, DAY, 1)?);
        // The manual asks for more than two round trips, and one event raises the round trip to 80 ms.
        config.deadline = Duration::from_millis(240);
        let limiter = node.cluster.rate_limiter("daily", config).await?;
        Ok(vec![Access::new(DAILY, Daily(limiter))])
    }

    fn connect(&self, _: &Client) -> Result<Vec<Access>> {
        Ok(Vec::new())
    }
}

struct Daily(DistributedLimiter);

#[async_trait]
impl Target for Daily {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        if let Err(rejection) = self.0.check(format!("{key}/{sequence}").as_str()).await {
            let text = format!("a user's first request is rejected: {rejection}");
            return Err(Failure::Call { outcome: Outcome::NotDone, text });
        }
        for distance in [1, 4, 16] {
            let earlier = sequence.saturating_sub(distance);
            if earlier > 0 && self.0.check(format!("{key}/{earlier}").as_str()).await.is_ok() {
                return Err(Failure::Forgotten(earlier));
            }
        }
        Ok(())
    }

    async fn read(&self, _: &str) -> Answer<u64> {
        Ok(0)
    }
}

const DAILY: Workload = Workload { name: "limits/daily", writes: Writes::Nothing, is_linearizable: false };
const DAY: Duration = Duration::from_secs(24 * 3600);
