//! Forwards plain connections over TLS, so that tests can use the plain client of the harness.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;

/// Forwards all connections from its address to a member over TLS, until dropped.
pub(crate) struct Tunnel {
    pub(crate) address: SocketAddr,
    _runtime: Runtime,
}

impl Tunnel {
    /// Creates a tunnel to `target`, whose certificate must be signed by `authority`. The file
    /// `identity` holds the client's certificate and key.
    pub(crate) fn new(target: SocketAddr, authority: &Path, identity: Option<&Path>) -> Self {
        let runtime = Runtime::new().unwrap();
        let connector = TlsConnector::from(Arc::new(config(authority, identity)));
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let address = listener.local_addr().unwrap();

        runtime.spawn(async move {
            while let Ok((mut plain, _)) = listener.accept().await {
                let connector = connector.clone();
                tokio::spawn(async move {
                    let upstream = TcpStream::connect(target).await.unwrap();
                    upstream.set_nodelay(true).unwrap();
                    let name = ServerName::from(std::net::IpAddr::from(Ipv4Addr::LOCALHOST));
                    // If the member rejects the handshake, the plain connection is closed.
                    if let Ok(mut upstream) = connector.connect(name, upstream).await {
                        let _ended = copy_bidirectional(&mut plain, &mut upstream).await;
                    }
                });
            }
        });
        Self { address, _runtime: runtime }
    }
}

/// A TLS client that trusts this authority.
pub(crate) fn config(authority: &Path, identity: Option<&Path>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority).unwrap()).unwrap();
    #[expect(deprecated, reason = "the server uses this provider")]
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);

    match identity {
        None => builder.with_no_client_auth(),
        Some(file) => {
            let chain = CertificateDer::pem_file_iter(file).unwrap().collect::<Result<_, _>>().unwrap();
            builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(file).unwrap()).unwrap()
        }
    }
}
