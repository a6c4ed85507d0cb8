use quorate_core::NodeId;
use quorate_net::tls::{ClusterNames, NodeNames, Tls, TlsConfig, TlsMaterial};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
};

use super::CLUSTER;

/// An issuer of certificates.
pub(crate) struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        Self::named("an authority of a test")
    }

    pub(crate) fn named(name: &str) -> Self {
        let (params, key) = Self::parts(name);
        Self { issuer: CertifiedIssuer::self_signed(params, key).expect("the parameters are valid") }
    }

    pub(crate) fn intermediate(&self, serial: u64) -> Self {
        let (mut params, key) = Self::parts("an intermediate");
        params.serial_number = Some(serial.into());
        Self {
            issuer: CertifiedIssuer::signed_by(params, key, &self.issuer).expect("the parameters are valid"),
        }
    }

    fn parts(name: &str) -> (CertificateParams, KeyPair) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, name);
        (params, KeyPair::generate().expect("ring has random bytes"))
    }

    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// A certificate and its key, in PEM, for the names of the nodes.
    pub(crate) fn issue(
        &self,
        nodes: &[u64],
        change: impl FnOnce(&mut CertificateParams),
    ) -> (String, String) {
        let names: Vec<_> = nodes.iter().map(|node| ClusterNames(CLUSTER).name(NodeId::new(*node))).collect();
        let mut params = CertificateParams::new(names).expect("they are DNS names");
        change(&mut params);
        let key = KeyPair::generate().expect("ring has random bytes");
        let certificate = params.signed_by(&key, &self.issuer).expect("the parameters are valid");
        (certificate.pem(), key.serialize_pem())
    }

    /// The TLS material for `node`, which trusts only this authority.
    pub(crate) fn material(&self, node: u64) -> TlsMaterial {
        self.material_with(&[node], |_| {})
    }

    pub(crate) fn material_with(
        &self,
        nodes: &[u64],
        change: impl FnOnce(&mut CertificateParams),
    ) -> TlsMaterial {
        let (certificate, key) = self.issue(nodes, change);
        TlsMaterial::from_pem(certificate, key, self.pem()).expect("it is PEM")
    }

    pub(crate) fn expired(&self, node: u64) -> TlsMaterial {
        self.material_with(&[node], |params| {
            params.not_before = date_time_ymd(2001, 1, 1);
            params.not_after = date_time_ymd(2002, 1, 1);
        })
    }

    pub(crate) fn tls(&self, node: u64) -> Tls {
        tls(self.material(node))
    }

    /// A revocation list for the certificate with this serial number.
    pub(crate) fn revoking(&self, serial: u64) -> String {
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2120, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).expect("the parameters are valid").pem().expect("it can be written")
    }
}

pub(crate) fn tls(material: TlsMaterial) -> Tls {
    Tls::new(ClusterNames(CLUSTER), material, TlsConfig::default()).expect("the material fits together")
}
