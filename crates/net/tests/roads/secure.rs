use quorate_net::tls::Tls;
use quorate_net::{Builder, Endpoint, Tcp};

/// A connection type that uses certificates.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Secure {
    Tls,
    #[cfg(feature = "quic")]
    Quic,
}

pub(crate) const SECURE: &[Secure] = &[
    Secure::Tls,
    #[cfg(feature = "quic")]
    Secure::Quic,
];

impl Secure {
    pub(crate) async fn start(self, builder: Builder, tls: &Tls) -> Endpoint {
        let started = match self {
            Self::Tls => {
                let acceptor = Tcp::bind("127.0.0.1:0").await.expect("loopback is free");
                builder.start(tls.connector(Tcp), tls.acceptor(acceptor))
            }
            #[cfg(feature = "quic")]
            Self::Quic => {
                let bound = quorate_net::quic::Quic::bind("127.0.0.1:0", tls, Default::default()).await;
                let (connector, acceptor) = bound.expect("loopback is free");
                builder.start(connector, acceptor)
            }
        };
        started.expect("the configuration is valid")
    }
}
