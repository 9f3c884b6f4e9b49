//! The client's side of TLS between nodes. tonic's own would keep the certificates that a channel was created with.

use std::sync::Arc;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::Uri;
use tower::{BoxError, ServiceExt as _};

/// Certificates with which a node connects to others, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientTls {
    /// Certificate authorities that sign the certificates of the other nodes.
    pub authorities: String,
    /// The node's own certificate and key, for servers that require one.
    pub identity: Option<(String, String)>,
    /// The name that certificates of other nodes must have, in the place of their host.
    pub server_name: Option<String>,
}

impl ClientTls {
    pub(crate) async fn connect(self, to: Uri) -> Result<TokioIo<TlsStream<TcpStream>>, BoxError> {
        let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(self.server_name.as_deref().unwrap_or(host).to_owned())?;
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let tcp = connector.oneshot(to).await?.into_inner();
        let tls = TlsConnector::from(Arc::new(self.config()?));
        Ok(TokioIo::new(tls.connect(name, tcp).await?))
    }

    fn config(&self) -> Result<ClientConfig, BoxError> {
        let certificates = |pem: &str| CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.authorities)?);
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let builder = builder.with_root_certificates(roots);
        let mut config = match &self.identity {
            Some((chain, key)) => {
                builder.with_client_auth_cert(certificates(chain)?, PrivateKeyDer::from_pem_slice(key.as_bytes())?)?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}
