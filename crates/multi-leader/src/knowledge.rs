use bytes::{Bytes, BytesMut};
use quorate_clocks::{Dot, VersionVector};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::record::{put_vector, read_vector};
use super::scope::Scope;

/// Of each site, how many writes are reflected here: all of them up to there, on the keys of a scope.
///
/// What came by a filtered link says nothing of the keys that it left out, so each scope has a vector of its own, and a
/// claim about some keys is made of the vectors whose scopes hold them all.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Knowledge(Vec<(Scope, VersionVector)>);

impl Knowledge {
    /// What is reflected on a key.
    pub(crate) fn of_key(&self, key: &[u8]) -> VersionVector {
        self.joined(|scope| scope.contains(key))
    }

    /// What is reflected on all keys of a scope.
    pub(crate) fn of_scope(&self, wanted: &Scope) -> VersionVector {
        self.joined(|scope| scope.includes(wanted))
    }

    /// An upper bound on what is reflected on any key.
    pub(crate) fn of_any_key(&self) -> VersionVector {
        self.joined(|_| true)
    }

    /// Whether a write is reflected on a key.
    pub(crate) fn contains(&self, key: &[u8], dot: Dot) -> bool {
        self.0.iter().any(|(scope, known)| known.contains(dot) && scope.contains(key))
    }

    /// Takes over what another site reflects, once all its changes on these keys are here. Whether that is new.
    pub(crate) fn learn(&mut self, scope: &Scope, known: &VersionVector) -> bool {
        if self.of_scope(scope).descends(known) {
            return false;
        }
        match self.0.iter_mut().find(|(other, _)| other == scope) {
            // A vector that is full stays as it is: to know less is never wrong.
            Some((_, mine)) => drop(mine.merge(known)),
            None => {
                if self.0.len() >= SCOPES_MAX {
                    // The vector for all keys holds this site's earlier epochs.
                    self.0.remove(usize::from(self.0[0].0 == Scope::everything()));
                }
                self.0.push((scope.clone(), known.clone()));
            }
        }
        true
    }

    fn joined(&self, matches: impl Fn(&Scope) -> bool) -> VersionVector {
        let mut joined = VersionVector::new();
        for (_, known) in self.0.iter().filter(|(scope, _)| matches(scope)) {
            let _ = joined.merge(known);
        }
        joined
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        for (scope, known) in &self.0 {
            scope.put(&mut out);
            put_vector(&mut out, known);
        }
        out.freeze()
    }

    pub(crate) fn from_bytes(bytes: &Bytes) -> Result<Self, WireError> {
        let (mut reader, mut scopes) = (Reader::new(bytes.clone()), Vec::new());
        while !reader.is_empty() {
            scopes.push((Scope::read(&mut reader)?, read_vector(&mut reader)?));
        }
        Ok(Self(scopes))
    }
}

/// How many different scopes are remembered.
const SCOPES_MAX: usize = 128;
