use bytes::{Bytes, BytesMut};
use quorate_clocks::{Dot, VersionVector};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::record::{put_vector, read_vector};
use super::scope::Scope;

/// The version vectors of the writes that this site has applied, one for each scope.
///
/// A filtered link says nothing about the keys that it omits. So the vector for a set of keys is the join of
/// those whose scopes include all of them.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Knowledge(Vec<(Scope, VersionVector)>);

impl Knowledge {
    /// The writes applied for a key.
    pub(crate) fn of_key(&self, key: &[u8]) -> VersionVector {
        self.joined(|scope| scope.contains(key))
    }

    /// The writes applied for all keys of a scope.
    pub(crate) fn of_scope(&self, wanted: &Scope) -> VersionVector {
        self.joined(|scope| scope.includes(wanted))
    }

    /// An upper bound on the writes applied for any key.
    pub(crate) fn of_any_key(&self) -> VersionVector {
        self.joined(|_| true)
    }

    /// Whether a write is applied for a key.
    pub(crate) fn contains(&self, key: &[u8], dot: Dot) -> bool {
        self.0.iter().any(|(scope, known)| known.contains(dot) && scope.contains(key))
    }

    /// Adopts a peer's vector once all its changes in `scope` have arrived. Returns whether it covers new
    /// writes.
    pub(crate) fn learn(&mut self, scope: &Scope, known: &VersionVector) -> bool {
        if self.of_scope(scope).descends(known) {
            return false;
        }
        match self.0.iter_mut().find(|(other, _)| other == scope) {
            // A vector without room claims less than is true, which is safe.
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
        let mut reader = Reader::new(bytes.clone());
        let mut scopes = Vec::new();
        while !reader.is_empty() {
            scopes.push((Scope::read(&mut reader)?, read_vector(&mut reader)?));
        }
        Ok(Self(scopes))
    }
}

/// How many different scopes are kept.
const SCOPES_MAX: usize = 128;
