//! The line protocol between a node and the supervisor, over the node's standard streams.

use std::net::SocketAddr;

/// A message from a node to the supervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// The node is serving.
    Ready {
        /// Where other nodes reach it.
        peer: SocketAddr,
        /// Where Redis clients reach it.
        redis: SocketAddr,
    },
    /// The node's role or known leader changed.
    Leader {
        /// The newest term it knows.
        term: u64,
        /// The leader, if any.
        leader: Option<u64>,
    },
    /// The initial membership is on disk.
    Founded,
    /// It has caught up, and counts towards quorums.
    Full,
}

/// A command from the supervisor to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Announces a peer's address.
    Peer {
        /// The peer's ID.
        node: u64,
        /// Its address.
        address: SocketAddr,
    },
    /// Drops traffic to and from these nodes. Requires `--faulty`.
    Cut(Vec<u64>),
    /// Heals the partition.
    Heal,
    /// Shuts down gracefully.
    Shutdown,
}

impl Report {
    /// Encodes the report, without a newline.
    pub fn to_line(&self) -> String {
        match self {
            Self::Ready { peer, redis } => format!("ready {peer} {redis}"),
            Self::Leader { term, leader } => format!("leader {term} {}", leader.unwrap_or(0)),
            Self::Founded => "founded".to_owned(),
            Self::Full => "full".to_owned(),
        }
    }

    /// Parses a report. Returns `None` for any other line.
    pub fn from_line(line: &str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let report = match words.next()? {
            "ready" => Self::Ready { peer: words.next()?.parse().ok()?, redis: words.next()?.parse().ok()? },
            "leader" => {
                let term = words.next()?.parse().ok()?;
                let leader = Some(words.next()?.parse().ok()?).filter(|leader| *leader != 0);
                Self::Leader { term, leader }
            }
            "founded" => Self::Founded,
            "full" => Self::Full,
            _ => return None,
        };
        words.next().is_none().then_some(report)
    }
}

impl Order {
    /// Encodes the command, without a newline.
    pub fn to_line(&self) -> String {
        match self {
            Self::Peer { node, address } => format!("peer {node} {address}"),
            Self::Cut(nodes) => nodes.iter().fold("cut".to_owned(), |line, node| format!("{line} {node}")),
            Self::Heal => "heal".to_owned(),
            Self::Shutdown => "shutdown".to_owned(),
        }
    }

    /// Parses a command. Returns `None` for any other line.
    pub fn from_line(line: &str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let order = match words.next()? {
            "peer" => Self::Peer { node: words.next()?.parse().ok()?, address: words.next()?.parse().ok()? },
            "cut" => Self::Cut(words.by_ref().map(|node| node.parse().ok()).collect::<Option<_>>()?),
            "heal" => Self::Heal,
            "shutdown" => Self::Shutdown,
            _ => return None,
        };
        words.next().is_none().then_some(order)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_back() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        for report in [
            Report::Ready { peer: address(1), redis: address(2) },
            Report::Leader { term: 5, leader: Some(2) },
            Report::Leader { term: 5, leader: None },
            Report::Founded,
            Report::Full,
        ] {
            assert_eq!(Report::from_line(&report.to_line()), Some(report));
        }
        let peer = Order::Peer { node: 3, address: address(9) };
        for order in [peer, Order::Cut(vec![1, 2]), Order::Heal, Order::Shutdown] {
            assert_eq!(Order::from_line(&order.to_line()), Some(order));
        }
    }

    #[test]
    fn other_lines_do_not_parse() {
        for line in [
            "",
            "ready",
            "ready x y",
            "leader 5",
            "leader 5 2 maybe",
            "shutdown now",
            "peer 1 nowhere",
            "cut x",
        ] {
            assert_eq!(Report::from_line(line), None);
            assert_eq!(Order::from_line(line), None);
        }
    }
}
