//! Decides whether the state machine may drop stored fields that its types lack.

use quorate_core::schema::Dropped;

#[derive(Default)]
pub(crate) struct Drops {
    /// Whether this program has read this node's data before, or the node has joined with none. A field that the program does not
    /// know, in data of its own version, then comes from a newer version that is not committed, and so is not in use yet.
    pub(crate) has_read_data: bool,
    /// What was dropped since the last report.
    unreported: Dropped,
}

impl Drops {
    /// Fails with the fields' names if the schema refuses to drop them.
    #[cold]
    pub(super) fn admit(&mut self, dropped: Dropped) -> Result<(), String> {
        let dropped =
            if self.has_read_data && !dropped.is_upgrade { dropped.allowing_additions() } else { dropped };
        if dropped.schema.is_strict() && !dropped.is_empty() {
            return Err(dropped.to_string());
        }
        dropped.fields.iter().for_each(|field| _ = self.unreported.note(field));
        self.unreported.has_removed_data |= dropped.has_removed_data;
        Ok(())
    }

    /// The names of the undeclared fields that were dropped since the last call.
    #[inline]
    pub(crate) fn take_fields(&mut self) -> Option<Vec<String>> {
        let dropped = self.take().filter(|dropped| !dropped.is_empty())?;
        Some(dropped.fields.into_iter().collect())
    }

    /// `None` if no data was dropped, not even that of a declared field.
    #[inline]
    pub(crate) fn take(&mut self) -> Option<Dropped> {
        let has_dropped = !self.unreported.is_empty() || self.unreported.has_removed_data;
        has_dropped.then(|| std::mem::take(&mut self.unreported))
    }
}
