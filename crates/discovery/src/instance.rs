use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::Error;

/// One running copy of a service.
///
/// ```
/// use quorate_discovery::Instance;
///
/// let instance = Instance::new("orders-1", "10.0.0.7:8080").with_zone("eu-1a").with_metadata("version", "2");
/// assert_eq!(instance.weight, 1);
/// ```
#[doc(alias("endpoint", "backend"))]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Instance {
    /// The ID, unique within the service: any text of 1 to 255 bytes.
    pub id: String,
    /// Where clients connect, as `host:port` or `[ipv6]:port`.
    pub address: String,
    /// Whether it should receive requests. Default: healthy.
    pub health: Health,
    /// Its share of the requests, relative to the others. Default 1.
    pub weight: u32,
    /// Its failover tier. Lower tiers are preferred, as in SRV records. Default 0.
    pub priority: u16,
    /// Its availability zone: 1 to 255 bytes.
    pub zone: Option<String>,
    /// Free-form labels: at most 64, with 4 KiB of keys and values in total.
    pub metadata: BTreeMap<String, String>,
}

/// The health that an instance reports for itself.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub enum Health {
    /// It is ready for requests.
    #[default]
    Healthy,
    /// It is shutting down, and finishes only the requests that it has.
    Draining,
    /// It cannot serve requests.
    Unhealthy,
}

impl Instance {
    /// Creates a healthy instance. The fields are validated when it is registered or listed.
    pub fn new(id: impl Into<String>, address: impl ToString) -> Self {
        Self {
            id: id.into(),
            address: address.to_string(),
            health: Health::Healthy,
            weight: 1,
            priority: 0,
            zone: None,
            metadata: BTreeMap::new(),
        }
    }

    /// Sets [`health`](Self::health).
    #[must_use]
    pub fn with_health(self, health: Health) -> Self {
        Self { health, ..self }
    }

    /// Sets [`weight`](Self::weight).
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Sets [`priority`](Self::priority).
    #[must_use]
    pub fn with_priority(self, priority: u16) -> Self {
        Self { priority, ..self }
    }

    /// Sets [`zone`](Self::zone).
    #[must_use]
    pub fn with_zone(self, zone: impl Into<String>) -> Self {
        Self { zone: Some(zone.into()), ..self }
    }

    /// Adds a label to [`metadata`](Self::metadata).
    #[must_use]
    pub fn with_metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Checks each field against its documented range.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`], which names the field.
    pub fn validate(&self) -> Result<(), Error> {
        check_name("id", &self.id)?;
        split_address("address", &self.address)?;
        self.zone.iter().try_for_each(|zone| check_name("zone", zone))?;
        let labels = self.metadata.len();
        let bytes: usize = self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        if labels > 64 || bytes > 4096 {
            let value = format!("{labels} labels of {bytes} bytes");
            return Err(Error::invalid("metadata", &value, "the limit is 64 labels and 4096 bytes"));
        }
        Ok(())
    }
}

pub(crate) fn check_name(field: &'static str, name: &str) -> Result<(), Error> {
    match name.len() {
        1..=255 => Ok(()),
        _ => Err(Error::invalid(field, name, "must have 1 to 255 bytes")),
    }
}

/// Splits an address that a client can connect to into its host and port.
pub(crate) fn split_address<'a>(field: &'static str, address: &'a str) -> Result<(&'a str, u16), Error> {
    let invalid = |reason| Error::invalid(field, address, reason);
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("must be host:port"))?;
    let port = Some(port)
        .filter(|port| port.len() <= 5 && !port.starts_with('+'))
        .and_then(|port| port.parse().ok().filter(|port| *port > 0))
        .ok_or_else(|| invalid("the port must be 1 to 65535"))?;
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    match address.parse().map(|address: SocketAddr| address.ip()) {
        Ok(ip) if ip.is_unspecified() => Err(invalid("clients cannot connect to a wildcard address")),
        Ok(_) if host.len() <= 254 => Ok((host, port)),
        _ if matches!(host.len(), 1..=254) && host.bytes().all(is_name_byte) => Ok((host, port)),
        _ => Err(invalid("the host must be a DNS name, an IPv4 address or an IPv6 address in brackets")),
    }
}
