//! Keeps the certificates of a node current. Each handshake uses the last files that were valid.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use health::{Problem, ProblemName};
use model::{DurationMs, TimestampMs};
use parking_lot::Mutex;
use process::{Process, task};
use proto::Dialer;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};

use super::{Credentials, Error, load};

const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// A certificate is reported as a problem this long before it expires.
const EXPIRY_NOTICE: DurationMs = DurationMs::hours(14 * 24);

/// TLS for the listener of a node, and for its calls to others. No lock is held over I/O.
pub struct NodeTls {
    file: PathBuf,
    current: Mutex<Arc<Credentials>>,
    /// Why the files could not be used at the last attempt.
    error: Mutex<Option<String>>,
}

impl NodeTls {
    pub fn load(file: &Path) -> Result<Arc<NodeTls>, Error> {
        let current = Mutex::new(Arc::new(load(file)?));
        Ok(Arc::new(NodeTls { file: file.to_owned(), current, error: Mutex::default() }))
    }

    pub fn server(self: &Arc<NodeTls>) -> Arc<ServerConfig> {
        let current = self.current();
        let mut server = ServerConfig::builder_with_provider(current.server.crypto_provider().clone())
            .with_protocol_versions(&current.versions)
            .expect("the versions were checked when they were loaded")
            .with_client_cert_verifier(self.clone())
            .with_cert_resolver(self.clone());
        server.alpn_protocols = vec![b"h2".to_vec()];
        // A resumed session would outlast the removal of its authority.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Arc::new(server)
    }

    pub fn dialer(self: &Arc<NodeTls>) -> Dialer {
        let tls = self.clone();
        Dialer::renewing(move || tls.current().client.clone())
    }

    /// Reloads the files and lists their problems, as long as the runtime lives.
    pub fn keep_current(self: &Arc<NodeTls>, process: &Process) {
        let tls = self.clone();
        let clock = process.clock.clone();
        process.health.add_source(move || tls.rejection().into_iter().chain(tls.expiry(clock())));
        let tls = self.clone();
        drop(task::spawn("certificates", async move {
            loop {
                tokio::time::sleep(RELOAD_INTERVAL).await;
                let tls = tls.clone();
                drop(tokio::task::spawn_blocking(move || tls.reload()).await);
            }
        }));
    }

    pub(crate) fn reload(&self) {
        let loaded = load(&self.file);
        *self.error.lock() = loaded.as_ref().err().map(|error| storage::chain(error));
        if let Ok(new) = loaded
            && new.client != self.current().client
        {
            *self.current.lock() = Arc::new(new);
            tracing::info!(file = %self.file.display(), "certificates between nodes reloaded");
        }
    }

    pub(crate) fn rejection(&self) -> Option<Problem> {
        let error = self.error.lock().clone()?;
        let description = format!("The node keeps its previous certificates: {error}.");
        let advice = "Correct the files of --grpc.config.file. The node does not start with them.";
        Some(Problem::warning(ProblemName::CertificateRejected, "", description, advice))
    }

    pub(crate) fn expiry(&self, now: TimestampMs) -> Option<Problem> {
        const NAME: ProblemName = ProblemName::CertificateExpiring;
        let end = self.current().expires_at.filter(|end| *end <= now + EXPIRY_NOTICE)?;
        let text = format!(
            "The mTLS certificate for connections between nodes is not valid after {}.",
            model::date::format(end)
        );
        let advice = format!("Renew the certificate that {} names. No restart is needed.", self.file.display());
        Some(if end < now {
            Problem::critical(NAME, "", text, advice)
        } else {
            Problem::warning(NAME, "", text, advice)
        })
    }

    fn current(&self) -> Arc<Credentials> {
        self.current.lock().clone()
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("file", &self.file).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for NodeTls {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.current().server.cert_resolver.resolve(hello)
    }
}

impl ClientCertVerifier for NodeTls {
    /// A node has one certificate, so it needs no hint to choose one.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.current().verifier.verify_client_cert(certificate, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.current().verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.current().verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current().verifier.supported_verify_schemes()
    }
}
