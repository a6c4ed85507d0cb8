//! Whether JetStream can serve a stream. An idle client would not notice an outage, and a busy one retries
//! through it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::api::{Api, Failure};
use crate::broker::Availability;
use crate::{Error, Outcome};

impl Api {
    /// Probes a stream each [`PROBE_INTERVAL`], and checks the connection each [`POLL_INTERVAL`].
    pub fn availability(self: Arc<Self>, stream: String) -> Availability {
        let check = |(api, stream): (Arc<Self>, String)| async move {
            let probe = async {
                sleep(PROBE_INTERVAL).await;
                api.probe(&stream).await
            };
            tokio::select! {
                biased;
                error = api.disconnected() => Err(error),
                result = probe => result,
            }
        };
        stream::repeat((self, stream)).then(check).boxed()
    }

    async fn disconnected(&self) -> Error {
        loop {
            sleep(POLL_INTERVAL).await;
            if self.is_closed() {
                return Error::Closed;
            } else if !self.is_connected() {
                return unavailable("the client is not connected to a server".to_owned());
            }
        }
    }

    /// Waits a short time for the stream to have a leader with a quorum.
    async fn probe(&self, stream: &str) -> Result<(), Error> {
        let served = async {
            while !self.call::<Info>("STREAM.INFO", stream, Value::Null).await?.has_quorum() {
                sleep(PROBE_INTERVAL).await;
            }
            Ok::<_, Failure>(())
        };
        let patience = PATIENCE_MIN.max(self.request_timeout);
        match timeout(patience, served).await {
            Ok(result) => result.map_err(|failure| failure.not_done().into()),
            Err(_) => {
                Err(unavailable(format!("no leader of {stream} with a quorum answered within {patience:?}")))
            }
        }
    }
}

fn unavailable(reason: String) -> Error {
    Failure::transient(Outcome::NotDone, reason).into()
}

#[derive(Deserialize)]
struct Info {
    cluster: Option<Cluster>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cluster {
    leader: String,
    /// The followers.
    replicas: Vec<Replica>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Replica {
    current: bool,
    offline: bool,
    /// Nanoseconds since the leader last heard from it, or 0 if it never has.
    active: i64,
}

impl Info {
    /// An answer alone proves nothing. Replicas answer while they have no leader, and a leader without
    /// followers takes up to 20 s to step down.
    fn has_quorum(&self) -> bool {
        let is_live = |replica: &&Replica| {
            !replica.offline && (replica.current || replica.active > 0) && replica.active < SILENCE_NANOS_MAX
        };
        self.cluster.as_ref().is_none_or(|Cluster { leader, replicas }| {
            !leader.is_empty() && replicas.iter().filter(is_live).count() >= replicas.len().div_ceil(2)
        })
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PATIENCE_MIN: Duration = Duration::from_secs(5);
/// Three of the leader's heartbeats.
const SILENCE_NANOS_MAX: i64 = 3_000_000_000;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    proptest! {
        #[test]
        fn a_quorum_is_a_leader_and_a_live_majority(leader in "a?", live in 0..5_usize, lost in 0..5_usize, kind in 0..3_usize) {
            let kinds = [
                json!({ "current": true, "active": SILENCE_NANOS_MAX }),
                json!({ "offline": true, "active": 1 }),
                json!({ "active": 0 }),
            ];
            let replicas = [vec![json!({ "active": 1 }); live], vec![kinds[kind].clone(); lost]].concat();
            let info: Info = serde_json::from_value(json!({ "cluster": { "leader": leader, "replicas": replicas } }))?;
            prop_assert_eq!(info.has_quorum(), !leader.is_empty() && live + 1 > lost);
        }
    }
}
