//! The serde form of a [`Config`].

use std::time::{Duration, SystemTime};

use quorate_core::config::duration;
use quorate_core::{NodeId, serde_config};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::Config;
use crate::types::seed::Seed;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Member {
    node: NodeId,
    address: String,
}

serde_config! {
    #[derive(Deserialize, Serialize)]
    #[serde(rename = "Config", expecting = "a Raft config", default, deny_unknown_fields)]
    struct File for Config except {
        node: _, bootstrap: _, addresses: _,
        service: _, bootstrap_ban: _, repeated: _, grows: _, campaigns_first: _,
        configuration_bytes_max: _, entry_bytes_max: _, withholds_version: _,
    } extra {
        node: Option<NodeId>,
        members: Option<Vec<Member>>,
        bootstrap: Option<Vec<NodeId>>,
        addresses: Option<Vec<Member>>,
        // Ignored on loading. Without it, the previous release lets an empty majority form a cluster.
        bootstrap_requires_all: Option<bool>,
        // Ignored on loading. Without it, the previous release lets a replica serve that a majority contradicts.
        quarantine: Option<bool>,
        // Ignored on loading. They name the only format that a node runs.
        format_version: Option<u8>,
        format_revision: Option<u8>,
    } {
        seed: Option<Seed>,
        group: u64,
        #[serde(with = "duration")]
        bootstrap_wait: Duration,
        promote_replaced_disks: bool,
        #[serde(with = "duration")]
        change_timeout: Duration,
        manual_version_commit: bool,
        #[serde(with = "duration")]
        election_timeout_min: Duration,
        #[serde(with = "duration")]
        election_timeout_max: Duration,
        #[serde(with = "duration")]
        heartbeat_interval: Duration,
        pre_vote: bool,
        check_quorum: bool,
        piggyback_commits: bool,
        lease_drift_ppm: Option<u32>,
        #[serde(with = "duration")]
        disk_stall_max: Duration,
        #[serde(with = "duration")]
        proposal_timeout: Duration,
        #[serde(with = "duration")]
        read_timeout: Duration,
        command_bytes_max: usize,
        proposals_max: usize,
        reads_max: usize,
        uncommitted_bytes_max: usize,
        append_bytes_max: usize,
        inflight_messages_max: usize,
        inflight_bytes_max: usize,
        tail_bytes_max: usize,
        apply_bytes_max: usize,
        snapshot_after_bytes: u64,
        snapshot_after_entries: Option<u64>,
        snapshot_keep_entries: u64,
        snapshot_keep_bytes: Option<u64>,
        snapshot_part_bytes: usize,
        snapshot_chunk_bytes: usize,
        snapshot_bytes_max: u64,
        apply_on_thread: bool,
        snapshot_on_thread: bool,
        start_time: Option<SystemTime>,
        #[serde(with = "duration")]
        clock_skew_max: Duration,
        #[serde(with = "duration::option")]
        divergence_check_interval: Option<Duration>,
        #[serde(with = "duration::option")]
        scrub_interval: Option<Duration>,
        #[serde(with = "duration::option")]
        sleep_after: Option<Duration>,
        #[serde(with = "duration")]
        session_timeout: Duration,
        sessions_max: usize,
        session_bytes_max: usize,
        feed_bytes_max: usize,
    }
}

impl Default for File {
    fn default() -> Self {
        Self::from_config(&Config::new(0))
    }
}

impl Serialize for Config {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.bootstrap.iter().flat_map(|first| first.voters.values()).any(|value| !value.is_empty()) {
            return Err(ser::Error::custom("cannot save `bootstrap`: a voter has an opaque value"));
        }
        let addresses = self.addresses.clone().into_iter().map(|(node, address)| Member { node, address });
        let file = File {
            node: Some(self.node),
            bootstrap: self.bootstrap.is_some().then(|| self.initial_members()),
            addresses: Some(addresses.collect()),
            bootstrap_requires_all: Some(self.bootstrap.is_some() || !self.addresses.is_empty()),
            quarantine: Some(true),
            format_version: Some(2),
            format_revision: Some(1),
            ..File::from_config(self)
        };
        file.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let file = File::deserialize(deserializer)?;
        let mut config = Config::new(file.node.ok_or_else(|| de::Error::missing_field("node"))?);
        file.copy_to(&mut config);
        let with = |members: Vec<Member>| config.members(members.into_iter().map(|it| (it.node, it.address)));
        match (file.members, file.bootstrap, file.addresses) {
            (Some(members), None, None) => Ok(with(members)),
            (Some(_), ..) => {
                Err(de::Error::custom("`members` sets `bootstrap` and `addresses`; remove those fields"))
            }
            (None, bootstrap, addresses) => Ok(Config {
                bootstrap: bootstrap.map(FromIterator::from_iter),
                ..with(addresses.unwrap_or_default())
            }),
        }
    }
}
