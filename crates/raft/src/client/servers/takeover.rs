//! Counts the servers that another cluster has taken over.
//!
//! A client tries its servers in turn, so meeting one again ends a round in which it has tried all others.
//! Only a whole round counts: a part of one may have missed a server of the client's own cluster, and an
//! earlier one may be out of date.

use std::collections::BTreeMap;

/// The answers of other clusters since the last answer of any other kind.
#[derive(Default)]
pub(super) struct Takeover {
    /// The turn of each server's latest answer.
    turns: BTreeMap<String, u64>,
    in_last_round: usize,
}

impl Takeover {
    /// Records an answer of another cluster. Only the servers in `named` count.
    pub(super) fn record(&mut self, server: String, turn: u64, named: &[String]) {
        let earlier = self.turns.insert(server, turn);
        self.turns.retain(|server, _| named.contains(server));
        // Concurrent calls get several answers in one turn.
        if let Some(round_start) = earlier.filter(|earlier| *earlier < turn) {
            self.in_last_round = self.turns.values().filter(|turn| **turn > round_start).count();
        }
    }

    /// How many servers have answered for another cluster in the last whole round.
    pub(super) fn in_last_round(&self) -> usize {
        self.in_last_round
    }
}
