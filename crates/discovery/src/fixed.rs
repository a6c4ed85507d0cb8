use std::collections::BTreeMap;

use async_trait::async_trait;
use tokio::sync::watch;

use crate::instance::check_name;
use crate::provider::{Provider, Publisher};
use crate::{Error, Instance};

/// A read-only provider of lists that the program sets, for instance from its config file. Clones share the
/// lists.
///
/// A service that has not been set has no instances.
///
/// ```
/// use quorate_discovery::{Discovery, Health, Instance, Static};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), quorate_discovery::Error> {
///
/// let (a, b) = (Instance::new("a", "10.0.0.1:80"), Instance::new("b", "10.0.0.2:80"));
/// let lists = Static::new();
/// lists.set("orders", [a.clone(), b.clone()])?;
///
/// let mut watch = Discovery::new(lists.clone()).watch("orders")?;
/// assert_eq!(watch.next().await.unwrap().ready().count(), 2);
///
/// lists.set("orders", [a, b.with_health(Health::Draining)])?;
/// assert_eq!(watch.next().await.unwrap().ready().count(), 1);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Static(watch::Sender<BTreeMap<String, Vec<Instance>>>);

impl Static {
    /// Creates a provider without services.
    pub fn new() -> Self {
        Self(watch::Sender::new(BTreeMap::new()))
    }

    /// Replaces a service's instances, and notifies its watches.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a bad name, a bad instance or a repeated ID. The previous list stays.
    pub fn set(&self, service: &str, instances: impl IntoIterator<Item = Instance>) -> Result<(), Error> {
        check_name("service", service)?;
        let mut by_id = BTreeMap::new();
        for instance in instances {
            instance.validate()?;
            if let Some(first) = by_id.insert(instance.id.clone(), instance) {
                return Err(Error::invalid("id", &first.id, "must be unique within the service"));
            }
        }
        self.0.send_modify(|services| {
            services.insert(service.to_owned(), by_id.into_values().collect());
        });
        Ok(())
    }
}

impl Default for Static {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Provider for Static {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        let mut services = self.0.subscribe();
        loop {
            publisher.publish(services.borrow_and_update().get(service).into_iter().flatten().cloned());
            services.changed().await.map_err(Error::unavailable)?;
        }
    }
}
