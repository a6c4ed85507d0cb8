use quorate_resilience::health::NodeId;
use quorate_ring::hashing::KeyHash;

/// The backends that one request has tried; see [`Balancer::pick_untried`](crate::Balancer::pick_untried).
///
/// It stays valid across updates of the backend list. It allocates only from the fifth backend on.
#[derive(Clone, Debug, Default)]
pub struct Tried {
    pub(crate) key: Option<KeyHash>,
    first: [Option<NodeId>; 4],
    /// Sorted.
    rest: Vec<NodeId>,
}

/// The set of a first attempt without a key.
pub(crate) static NONE: Tried = Tried::new();

impl Tried {
    /// Creates an empty set.
    pub const fn new() -> Self {
        Self { key: None, first: [None; 4], rest: Vec::new() }
    }

    /// Creates an empty set for a request with a session key, which
    /// [`Policy::Affinity`](crate::Policy::Affinity) uses.
    pub fn with_key(key: impl AsRef<[u8]>) -> Self {
        Self { key: Some(KeyHash::of(key.as_ref())), ..Self::new() }
    }

    /// The number of backends tried.
    pub fn len(&self) -> usize {
        self.first.iter().flatten().count() + self.rest.len()
    }

    /// Whether no backend has been tried.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first[0].is_none()
    }

    /// Forgets the backends but keeps the key, for another round after
    /// [`NoBackend::AllTried`](crate::NoBackend).
    pub fn clear(&mut self) {
        self.first = [None; 4];
        self.rest.clear();
    }

    #[inline]
    pub(crate) fn contains(&self, id: NodeId) -> bool {
        !self.is_empty() && (self.first.contains(&Some(id)) || self.rest.binary_search(&id).is_ok())
    }

    pub(crate) fn insert(&mut self, id: NodeId) {
        if self.contains(id) {
            return;
        }
        match self.first.iter_mut().find(|place| place.is_none()) {
            Some(place) => *place = Some(id),
            None => self.rest.insert(self.rest.partition_point(|other| *other < id), id),
        }
    }
}
