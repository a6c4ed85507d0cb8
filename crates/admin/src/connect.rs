//! Reaches the cluster over TCP or TLS.

use std::sync::Arc;

use quorate_net::Endpoint;
use quorate_raft::client::{Admin, ClientConfig, Servers};

use crate::Failure;
use crate::arguments::Arguments;

pub(crate) fn connect(arguments: &Arguments) -> Result<Admin, Failure> {
    let seed = arguments
        .seed
        .as_ref()
        .ok_or("name the cluster with --seed HOST:PORT, or set QUORATE_SEED_ADDRESS")?;
    let config = ClientConfig::default().with_group(arguments.group).with_timeout(arguments.timeout);
    Ok(Admin::connect(Servers::from_seed(Arc::new(endpoint(arguments)?), seed)?, config)?)
}

#[cfg(not(feature = "tls"))]
fn endpoint(arguments: &Arguments) -> Result<Endpoint, Failure> {
    Ok(Endpoint::client(arguments.cluster)?)
}

#[cfg(feature = "tls")]
fn endpoint(Arguments { cluster, tls, .. }: &Arguments) -> Result<Endpoint, Failure> {
    use std::env::{self, VarError};

    use quorate_net::tls::{ClusterNames, Secret, Tls, TlsConfig, TlsMaterial};
    use quorate_net::{Names, SystemResolver, Tcp};

    if let (Some(certificate), Some(key), Some(roots), Some(id)) =
        (&tls.certificate, &tls.key, &tls.roots, tls.id)
    {
        let material = TlsMaterial::from_files(certificate, key, roots)?;
        let tls = Tls::new(ClusterNames(*cluster), material, TlsConfig::default())?;
        return Ok(
            Endpoint::builder(*cluster, id).start_client(Names::new(tls.connector(Tcp), SystemResolver))?
        );
    }
    let secret = match (&tls.secret_file, env::var("QUORATE_SECRET")) {
        (Some(path), _) => std::fs::read_to_string(path).map_err(|error| {
            format!("cannot read the secret in {} as UTF-8 text: {error}", path.display())
        })?,
        (None, Err(VarError::NotPresent)) => return Ok(Endpoint::client(*cluster)?),
        (None, secret) => secret.map_err(|_| "QUORATE_SECRET is not UTF-8 text")?,
    };
    Ok(Endpoint::client_tls(*cluster, &Tls::with_secret(&Secret::new(secret)?)?)?)
}
