use quorate_core::{ClusterId, NodeId};
use quorate_transport::Access;
use rustls::pki_types::{CertificateDer, ServerName};

use super::TlsError;

/// Maps a node ID to the subject alternative name (SAN) that its certificate must carry.
///
/// The name must be a DNS name, an IP address or a SPIFFE ID, and unique per node. It does not have to
/// resolve. A wildcard certificate can act as any node that it matches.
///
/// Use [`ClusterNames`] or a closure:
///
/// ```
/// use quorate_net::tls::NodeNames;
/// use quorate_net::NodeId;
///
/// let names = |node: NodeId| format!("db-{node}.eu.example.org");
/// assert_eq!(names.name(NodeId::new(7)), "db-7.eu.example.org");
/// ```
///
/// # SPIFFE
///
/// A name that starts with `spiffe://` must equal the certificate's only URI SAN, as in an X.509-SVID. Pass
/// the trust bundle as the roots. Each root is trusted for all names, so do not add the bundles of other
/// trust domains.
///
/// ```
/// use quorate_net::tls::NodeNames;
/// use quorate_net::NodeId;
///
/// let names = |node: NodeId| format!("spiffe://example.org/ns/shop/db/{node}");
/// assert_eq!(names.name(NodeId::new(7)), "spiffe://example.org/ns/shop/db/7");
/// ```
#[doc(alias = "SAN", alias = "SPIFFE", alias = "SVID")]
pub trait NodeNames: Send + Sync + 'static {
    /// Returns the certificate name of `node`.
    fn name(&self, node: NodeId) -> String;

    /// Returns the names that make a certificate a
    /// [client's](crate::manual::operations#give-clients-their-own-credentials) with this access. The default
    /// is none.
    fn client_names(&self, access: Access) -> Vec<String> {
        let _ = access;
        Vec::new()
    }
}

impl<F: Fn(NodeId) -> String + Send + Sync + 'static> NodeNames for F {
    fn name(&self, node: NodeId) -> String {
        self(node)
    }
}

/// The standard certificate naming scheme, `node-<node ID>.<cluster ID>.quorate`.
///
/// The node ID is decimal and the cluster ID has 16 hexadecimal digits. A certificate is therefore valid in
/// only one cluster, even if clusters share a CA. A client's name is `<access>.client.<cluster ID>.quorate`,
/// where the access is `read`, `write` or `administer`.
///
/// ```
/// use quorate_net::tls::{ClusterNames, NodeNames};
/// use quorate_net::{ClusterId, NodeId};
///
/// let names = ClusterNames(ClusterId::new(0xc1));
/// assert_eq!(names.name(NodeId::new(7)), "node-7.00000000000000c1.quorate");
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterNames(
    /// The cluster.
    pub ClusterId,
);

impl NodeNames for ClusterNames {
    fn name(&self, node: NodeId) -> String {
        format!("node-{node}.{}.quorate", self.0)
    }

    fn client_names(&self, access: Access) -> Vec<String> {
        vec![format!("{access}.client.{}.quorate", self.0)]
    }
}

/// A parsed node name.
pub(super) enum Identity {
    Host(ServerName<'static>),
    Spiffe(String),
}

impl Identity {
    pub(super) fn of(names: &dyn NodeNames, node: NodeId) -> Result<Self, TlsError> {
        let name = names.name(node);
        Self::parse(&name).ok_or(TlsError::Name { node, name })
    }

    /// The names of clients, the highest access first.
    pub(super) fn of_clients(names: &dyn NodeNames) -> Result<Vec<(Access, Self)>, TlsError> {
        let named = |access| names.client_names(access).into_iter().map(move |name| (access, name));
        let all = [Access::Administer, Access::Write, Access::Read].into_iter().flat_map(named);
        all.map(|(access, name)| Ok((access, Self::parse(&name).ok_or(TlsError::ClientName { name })?)))
            .collect()
    }

    fn parse(name: &str) -> Option<Self> {
        let name = crate::address::trim(name).to_owned();
        if is_spiffe_id(&name) {
            Some(Self::Spiffe(name))
        } else {
            ServerName::try_from(name).ok().map(Self::Host)
        }
    }

    pub(super) fn is_in(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(parsed) = webpki::EndEntityCert::try_from(certificate) else { return false };
        match self {
            Self::Host(name) => parsed.verify_is_valid_for_subject_name(name).is_ok(),
            Self::Spiffe(id) => parsed.valid_uri_names().eq([id.as_str()]),
        }
    }
}

/// Whether `name` is the SPIFFE ID of a workload, which has a trust domain and a path.
fn is_spiffe_id(name: &str) -> bool {
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    name.strip_prefix("spiffe://").is_some_and(|rest| rest.contains('/') && rest.split('/').all(is_segment))
}
