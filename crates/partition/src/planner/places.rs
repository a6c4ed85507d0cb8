/// The holders of each shard, in one allocation. Planning for a large cluster is bound by cache misses.
#[derive(Clone)]
pub(super) struct Places {
    stride: usize,
    lengths: Vec<u8>,
    places: Vec<Place>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub(super) host: u32,
    /// The host's failure domain, or `u32::MAX` if it is drained and so does not count.
    pub(super) domain: u32,
    /// Where the shard is in the host's list.
    pub(super) index: u32,
}

impl Places {
    pub(super) fn new(shards: usize, holders_max: usize) -> Self {
        Self {
            stride: holders_max,
            lengths: vec![0; shards],
            places: vec![Place::default(); shards * holders_max],
        }
    }

    pub(super) fn of(&self, shard: usize) -> &[Place] {
        &self.places[shard * self.stride..][..self.lengths[shard].into()]
    }

    pub(super) fn hosts(&self, shard: usize) -> impl ExactSizeIterator<Item = usize> + '_ {
        self.of(shard).iter().map(|place| place.host as usize)
    }

    /// In the order of the shards.
    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Place> {
        self.places
            .chunks_mut(self.stride)
            .zip(&self.lengths)
            .flat_map(|(places, length)| &mut places[..(*length).into()])
    }

    pub(super) fn find(&mut self, shard: usize, host: usize) -> &mut Place {
        let index = self.hosts(shard).position(|other| other == host).expect("the host is a holder");
        &mut self.places[shard * self.stride + index]
    }

    pub(super) fn push(&mut self, shard: usize, place: Place) {
        self.places[shard * self.stride..][..self.stride][usize::from(self.lengths[shard])] = place;
        self.lengths[shard] += 1;
    }

    pub(super) fn remove(&mut self, shard: usize, host: usize) -> Place {
        let last = *self.of(shard).last().expect("the host is a holder");
        let removed = std::mem::replace(self.find(shard, host), last);
        self.lengths[shard] -= 1;
        removed
    }
}
