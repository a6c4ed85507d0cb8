//! Decides whether the state machine may drop stored fields that its types lack.

use quorate_core::Schema;
use quorate_core::schema::Dropped;

pub(crate) struct Drops {
    pub(super) schema: Schema,
    /// Whether this program has the cluster's version, and has read this node's data before. A field that it does not know then
    /// comes from a newer version that is not committed, and so is not in use yet.
    pub(crate) has_read_data: bool,
    /// What was dropped since the last report.
    unreported: Dropped,
}

impl Drops {
    pub(super) fn new(schema: Schema) -> Self {
        Self { schema, has_read_data: false, unreported: Dropped::default() }
    }

    /// Fails with the fields' names if the schema refuses to drop them.
    #[cold]
    pub(super) fn admit(&mut self, dropped: &Dropped) -> Result<(), String> {
        if self.schema.is_strict() && (!self.has_read_data || dropped.may_be_renamed) {
            return Err(dropped.to_string());
        }
        dropped.fields.iter().for_each(|field| _ = self.unreported.note(field));
        Ok(())
    }

    #[inline]
    pub(super) fn take(&mut self) -> Option<Dropped> {
        (!self.unreported.is_empty()).then(|| std::mem::take(&mut self.unreported))
    }
}
