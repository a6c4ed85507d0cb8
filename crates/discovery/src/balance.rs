use quorate_balance::Backend;

use crate::Instance;

/// Lets a balancer follow a [`Watch`](crate::Watch). The backend is the address, with the weight, priority
/// and zone.
///
/// ```
/// use quorate_balance::{Balancer, Policy};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let discovery = quorate_discovery::Discovery::new(quorate_discovery::Static::new());
///
/// let balancer = Balancer::<String>::new(Policy::LeastRequests)?;
/// balancer.follow_source(discovery.watch("orders")?);
/// # Ok(()) }
/// ```
#[cfg_attr(docsrs, doc(cfg(feature = "balance")))]
impl From<Instance> for Backend<String> {
    fn from(instance: Instance) -> Self {
        let backend =
            Self::new(instance.address).with_weight(instance.weight).with_priority(instance.priority);
        match instance.zone {
            Some(zone) => backend.with_zone(zone),
            None => backend,
        }
    }
}
