//! A member of a gossip cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use quorate::membership::{Config, Handle, Membership};
use tokio::time::timeout;

use crate::protocol::{Answer, Request, Settings};
use crate::workload::{Workloads, unknown};
use crate::{Control, Program, Result, network, to_json, unsupported};

const PROBE_INTERVAL: Duration = Duration::from_millis(300);

pub(crate) async fn start(settings: &Settings) -> Result<Program> {
    let config = Config::default().with_seeds(&settings.nodes).with_probe_interval(PROBE_INTERVAL);
    let membership = Membership::start(network::start(settings).await?, config)?;
    Ok(Program { control: Box::new(membership), workloads: Workloads::default() })
}

#[async_trait]
impl Control for Membership {
    async fn answer(&self, request: Request) -> Answer {
        match request {
            Request::Health => self.health().map(to_json).map_err(unknown),
            Request::SetMetadata(text) => {
                self.set_metadata(text).map_err(unknown)?;
                self.flush().await.map(to_json).map_err(unknown)
            }
            Request::Members => {
                let mut metadata = BTreeMap::new();
                for member in self.members() {
                    metadata
                        .insert(member.id().get(), String::from_utf8_lossy(member.metadata()).into_owned());
                }
                Ok(to_json(metadata))
            }
            Request::Probe => {
                let mut statuses = Handle::watch(self);
                let suspicion = async {
                    while statuses.next().await.is_some_and(|status| status.suspects().next().is_none()) {}
                };
                match timeout(6 * PROBE_INTERVAL, suspicion).await {
                    Ok(()) => Err(unknown("a member has missed a probe")),
                    Err(_) => Ok(to_json(())),
                }
            }
            request => unsupported(&request),
        }
    }

    async fn stop(&self) -> Result {
        Ok(self.leave().await?)
    }
}
