//! Waits through an outage of the store.

use crate::Error;

/// Repeats `call` while it fails with a transient error.
///
/// A waiter must not give up its claim in an outage. The claim's lease would outlast the outage, and block
/// the waiter's next claim.
pub(super) async fn through_outages<T, F: Future<Output = Result<T, Error>>>(
    call: impl Fn() -> F,
) -> Result<T, Error> {
    loop {
        match call().await {
            Err(error) if error.is_transient() => {}
            result => return result,
        }
    }
}
