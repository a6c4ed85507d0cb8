//! The record of a run that has failed.

use std::fmt;

use quorate_core::NodeId;

/// A run whose task has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FailedRun {
    /// The run's number.
    pub number: u64,
    /// The node whose log has the error, if the process was a node of a cluster.
    pub node: Option<NodeId>,
}

impl FailedRun {
    /// It ignores further fields, so that a later release can add some.
    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(value).ok()?.split(' ');
        let number = fields.next()?.parse().ok()?;
        Some(Self { number, node: fields.next().and_then(|node| node.parse().ok()).map(NodeId::new) })
    }
}

/// The run's number and the node's ID or `-`, in decimal.
impl fmt::Display for FailedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{} {}", self.number, node.get()),
            None => write!(f, "{} -", self.number),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_failure_parses_to_itself_and_other_bytes_do_not_panic(number: u64, node: Option<u64>, other: Vec<u8>) {
            let failure = FailedRun { number, node: node.map(NodeId::new) };
            let text = format!("{number} {}", node.map_or("-".to_owned(), |node| node.to_string()));
            prop_assert_eq!(failure.to_string(), text);
            prop_assert_eq!(FailedRun::parse(format!("{failure} later").as_bytes()), Some(failure));
            let _ = FailedRun::parse(&other);
        }
    }
}
