//! The order in which sessions expire.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::session_id::SessionId;

/// Lists each session at its deadline or earlier. A renewal leaves it in place, and it moves only when it
/// comes first.
#[derive(Clone, Eq, Debug, Default)]
pub(super) struct Deadlines {
    order: BTreeSet<(u64, SessionId)>,
    listed: BTreeMap<SessionId, u64>,
}

impl Deadlines {
    pub(super) fn set(&mut self, id: SessionId, deadline: u64) {
        self.remove(id);
        self.listed.insert(id, deadline);
        self.order.insert((deadline, id));
    }

    pub(super) fn remove(&mut self, id: SessionId) {
        if let Some(listed) = self.listed.remove(&id) {
            self.order.remove(&(listed, id));
        }
    }

    /// No session expires before this time.
    pub(super) fn earliest(&self) -> u64 {
        self.order.first().map_or(u64::MAX, |(listed, _)| *listed)
    }

    /// The first session by deadline and ID, among those for which `deadline` returns one.
    pub(super) fn first(&mut self, deadline: impl Fn(SessionId) -> Option<u64>) -> Option<(u64, SessionId)> {
        let mut from = *self.order.first()?;
        loop {
            let found = |&(listed, id): &(u64, SessionId)| Some((listed, id, deadline(id)?));
            let (listed, id, deadline) = self.order.range(from..).find_map(found)?;
            if listed == deadline {
                return Some((deadline, id));
            }
            self.set(id, deadline);
            from = (listed, id);
        }
    }
}

/// It is only an index of the sessions, which decide whether two ledgers are equal.
impl PartialEq for Deadlines {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_first_session_is_that_of_a_sorted_list(steps in proptest::collection::vec((0..8_u128, 0..4_u64, 0..4_u8), 0..99)) {
            let mut deadlines = Deadlines::default();
            let mut sessions = BTreeMap::<SessionId, u64>::new();
            for (id, time, step) in steps {
                let id = SessionId::from(id);
                match (step, sessions.get_mut(&id)) {
                    (0, _) => (_, ()) = (sessions.remove(&id), deadlines.remove(id)),
                    (1, _) => {
                        let is_wanted = |other: SessionId| u128::from(other) % 4 >= u128::from(time);
                        let expected = sessions.iter().filter(|it| is_wanted(*it.0)).map(|(id, at)| (*at, *id)).min();
                        prop_assert_eq!(deadlines.first(|id| is_wanted(id).then(|| sessions[&id])), expected);
                    }
                    (_, Some(deadline)) => *deadline += time,
                    (_, None) => deadlines.set(id, *sessions.entry(id).or_insert(time)),
                }
                prop_assert!(sessions.values().all(|deadline| deadlines.earliest() <= *deadline));
            }
        }
    }
}
