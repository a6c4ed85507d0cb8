//! A caller's place in a lock's queue, and its revocation.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::types::txn::Compare;
use crate::{Condition, Error, Kv, LeaseId};

/// A place in a queue, which ends when it is dropped.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) kv: Kv,
    pub(super) key: Vec<u8>,
    pub(super) lease: LeaseId,
    /// When the grant of the lease was sent.
    pub(super) requested: Instant,
    pub(super) is_revoked: bool,
}

impl Claim {
    /// It also fails for a claim that came from a backup.
    pub(super) fn is_valid(&self) -> Condition {
        Condition::lease(&self.key, Compare::Equal, Some(self.lease))
    }

    pub(super) async fn revoke(mut self) -> Result<(), Error> {
        let result = self.kv.revoke(self.lease).await;
        self.is_revoked = true;
        if matches!(result, Err(Error::LeaseNotFound(_))) { Ok(()) } else { result }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.is_revoked {
            return;
        }
        // Outside a runtime nothing can be sent, and the lease expires.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let release = Release { kv: self.kv.clone(), lease: self.lease };
        release.kv.releases.send_if_modified(|pending| pending.insert(self.lease));
        runtime.spawn(async move {
            let _ = timeout(REVOCATION_MAX, release.kv.revoke(release.lease)).await;
            drop(release);
        });
    }
}

/// A revocation in the background. It leaves the pending releases when it ends, or when its runtime drops it.
struct Release {
    kv: Kv,
    lease: LeaseId,
}

impl Drop for Release {
    fn drop(&mut self) {
        self.kv.releases.send_if_modified(|pending| pending.remove(&self.lease));
    }
}

/// A revocation in the background keeps a member running, so it must end soon.
pub(super) const REVOCATION_MAX: Duration = Duration::from_secs(2);
