//! Gives a storage one user at a time, so that a second node or a recovery cannot write beside a running
//! node.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Weak};

use super::StorageError;

/// The exclusive use of a storage, from [`Storage::claim`](super::Storage::claim). Dropping it ends that use.
#[doc(alias("lock", "owner"))]
#[derive(Default)]
pub struct StorageClaim {
    _guard: Option<Box<dyn Send + Sync + UnwindSafe + RefUnwindSafe>>,
}

impl StorageClaim {
    /// Wraps a value that releases the storage when it is dropped. The default claim holds nothing.
    pub fn new(guard: impl Send + Sync + UnwindSafe + RefUnwindSafe + 'static) -> Self {
        Self { _guard: Some(Box::new(guard)) }
    }
}

impl fmt::Debug for StorageClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StorageClaim").finish_non_exhaustive()
    }
}

/// Identifies a handle that has claimed its storage.
pub(super) type Token = Option<Arc<()>>;

/// The latest owner of a storage.
///
/// It holds the storage until its claim or its handle is dropped. A dropped `Node` gives up the claim at
/// once, but its task keeps the handle a little longer. So a restart need not wait, and the old handle is
/// fenced off.
#[derive(Default)]
pub(super) struct Owner {
    claim: Weak<()>,
    handle: Weak<()>,
}

impl Owner {
    pub(super) fn claim(&mut self, token: &mut Token) -> Result<StorageClaim, StorageError> {
        self.admit(&None)?;
        let claim = Arc::new(());
        *self = Self { claim: Arc::downgrade(&claim), handle: Arc::downgrade(token.insert(Arc::new(()))) };
        Ok(StorageClaim::new(claim))
    }

    /// Checks that a handle is the owner's, or that it never was and the storage is free.
    pub(super) fn admit(&self, token: &Token) -> Result<(), StorageError> {
        match token {
            Some(_) if !self.is(token) => {
                Err(StorageError::Failed("another node has taken it over".to_owned()))
            }
            None if self.claim.strong_count() > 0 && self.handle.strong_count() > 0 => {
                let text = "it is in use by a running node or a recovery; shut that down first";
                Err(StorageError::Unavailable(text.to_owned()))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn is(&self, token: &Token) -> bool {
        token.as_ref().is_some_and(|token| Arc::as_ptr(token) == self.handle.as_ptr())
    }
}
