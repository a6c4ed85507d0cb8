//! The settings of a leaderless store that a program can change.

use quorate_quorum::{Config, KeyspaceConflict, KeyspaceId};
use quorate_storage::Recovered;

/// The settings of a leaderless store, for [`Cluster::quorum_with`](crate::Cluster::quorum_with). Give all
/// nodes the same.
#[derive(Clone, Debug)]
pub struct QuorumSettings {
    pub(super) config: Config,
    /// Whether the user has left the number of replicas to `size`.
    follows_size: bool,
    retired: Vec<KeyspaceId>,
}

impl QuorumSettings {
    pub(super) fn new(config: Config) -> Self {
        Self { config, follows_size: true, retired: Vec::new() }
    }

    /// Sets the number of replicas of each key, from 1 to 15. By default it follows `size`.
    ///
    /// A store with fewer replicas raises their number as soon as it has enough members. To lower the number,
    /// deploy the new setting to all nodes, and then call `Store::set_replicas`.
    #[doc(alias = "replication factor")]
    pub fn set_replicas(&mut self, replicas: u8) {
        self.config.view.replicas = replicas;
        self.follows_size = false;
    }

    /// Lets the node start without a keyspace of which it has records. It does nothing if the node has none.
    ///
    /// An operator can do the same without a new build, as a rollback needs: list the keyspace's name or
    /// number in [`removing`](crate::cluster::Config::removing).
    ///
    /// The records stay on disk, and a later release that lists the keyspace again finds them. They are not
    /// copied or backed up meanwhile, so a change of the members can lose them.
    #[doc(alias = "drop keyspace")]
    pub fn retire_keyspace(&mut self, keyspace: impl Into<KeyspaceId>) {
        self.retired.push(keyspace.into());
    }

    /// The store's other settings, such as `tombstones_after` and `value_bytes_max`. Leave `node`, `view` and
    /// `start` as they are.
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// The most replicas that an existing store gets with no operator.
    pub(super) fn rises_to(&self) -> u8 {
        let replicas = self.config.view.replicas;
        if self.follows_size { replicas.min(AUTOMATIC_REPLICAS_MAX) } else { replicas }
    }

    /// The stored keyspaces that the node starts without, or why it cannot start.
    pub(super) fn retired(&self, stored: &Recovered, removing: &[String]) -> Result<Vec<KeyspaceId>, String> {
        let mut retired = Vec::new();
        for conflict in KeyspaceConflict::find(stored, &self.config) {
            if conflict.is_configured {
                return Err(format!(
                    "the stored records of {conflict} have another consistency mode or data type, and were not changed; pass the earlier \
                     one to `Cluster::quorum`, and give the new one another name"
                ));
            }
            let number = conflict.keyspace.get().to_string();
            let is_listed =
                |entry: &String| *entry == number || KeyspaceId::from_name(entry) == conflict.keyspace;
            if !self.retired.contains(&conflict.keyspace) && !removing.iter().any(is_listed) {
                return Err(format!(
                    "this node has records of {conflict}, which the program does not list; to start without that keyspace and keep its \
                     records, call `retire_keyspace` in `Cluster::quorum_with`, or start once with QUORATE_REMOVING={number}"
                ));
            }
            retired.push(conflict.keyspace);
        }
        Ok(retired)
    }
}

/// Each further replica copies all data, so it needs an operator.
const AUTOMATIC_REPLICAS_MAX: u8 = 3;
