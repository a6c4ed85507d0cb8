//! The IDs of all crates parse, pad and serialize alike.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use serde::Serialize;
use serde::de::DeserializeOwned;

fn check<Id: Display + FromStr + Serialize + DeserializeOwned + Debug + PartialEq + Copy>(id: Id) {
    assert_eq!(id.to_string().parse().ok(), Some(id));
    assert_eq!(format!("{id:>40}"), format!("{:>40}", id.to_string()));
    assert_eq!(serde_json::from_str(&serde_json::to_string(&id).expect("it encodes")).ok(), Some(id));
    assert!("no ID".parse::<Id>().is_err());
}

#[test]
fn ids_parse_pad_and_serialize() {
    check(quorate::partition::PartitionId::new(26));
    check(quorate::raft::storage::EntryId::new(2, 6));
    check(quorate::raft::session::SessionId::from(26));
    check(quorate::replication::storage::KeyspaceId::new(26));
    check(quorate::transport::ProtocolId::new(26));
    check(quorate::wal::StreamId::new(26));
}
