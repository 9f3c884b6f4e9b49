//! Adds the credentials of a cloud to requests.

use crate::aws::Signer;
use config::CloudLogin;
use config::cloud_login::AzureAd;
use httpclient::header::AUTHORIZATION;
use httpclient::{HeaderMap, HeaderValue, Method, Renewals, UnsupportedOption};
use object_store::azure::{AzureCredential, AzureCredentialProvider};
use object_store::gcp::GcpCredentialProvider;
use parking_lot::Mutex;

use crate::azure::monitor_scope;
use crate::{GoogleKey, LoginEnvironment, azure_tokens, google_tokens};

/// Why there is no signature or token.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("sigv4: {0}")]
    Aws(crate::aws::Error),
    /// The text of a provider's error includes its causes.
    #[error("get a token: {0}")]
    Provider(Box<dyn std::error::Error + Send + Sync>),
    #[error("no credentials are configured, and there is no metadata service")]
    NoCredentials,
    #[error("{0} needs AZURE_CLIENT_ID and AZURE_TENANT_ID")]
    Incomplete(&'static str),
    #[error("read {file}: {error}")]
    Read { file: String, error: std::io::Error },
    #[error("{file}: {error}")]
    Key { file: String, error: crate::keys::KeyError },
    #[error("the token holds characters that a header cannot")]
    Token,
    #[error(transparent)]
    Client(#[from] UnsupportedOption),
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Error {
        match error {
            // Drop the name of the store from the error, because a login uses no store.
            object_store::Error::Generic { source, .. } => Error::Provider(source),
            other => Error::Provider(other.into()),
        }
    }
}

/// The login of one client.
pub struct Login {
    kind: Kind,
    renewals: Renewals,
}

/// Providers are created at the first request. So a missing file fails requests, which are retried, and not the whole
/// configuration.
enum Kind {
    Aws(Box<Signer>),
    Azure { config: AzureAd, environment: LoginEnvironment, tokens: Mutex<Option<AzureCredentialProvider>> },
    Google { file: Option<String>, environment: LoginEnvironment, tokens: Mutex<Option<GcpCredentialProvider>> },
}

impl Login {
    /// Does no I/O.
    pub fn new(config: &CloudLogin, environment: &LoginEnvironment) -> Result<Login, UnsupportedOption> {
        let environment = environment.clone();
        let kind = match config.clone() {
            CloudLogin::SigV4(sigv4) => Kind::Aws(Box::new(Signer::new(&sigv4, &environment.aws)?)),
            CloudLogin::AzureAd(config) => Kind::Azure { config, environment, tokens: Mutex::default() },
            CloudLogin::GoogleIam { credentials_file } => {
                Kind::Google { file: credentials_file, environment, tokens: Mutex::default() }
            }
        };
        Ok(Login { kind, renewals: Renewals::default() })
    }

    /// After the status 401, the next request gets a new token, because the old one may have been revoked.
    pub fn record_status(&self, status: u16) {
        if status != 401 || !self.renewals.try_begin() {
            return;
        }
        // A provider keeps its token until it expires.
        match &self.kind {
            Kind::Aws(_) => {}
            Kind::Azure { tokens, .. } => *tokens.lock() = None,
            Kind::Google { tokens, .. } => *tokens.lock() = None,
        }
    }

    /// Adds a signature or a token to the headers of a request. Signatures are only valid for `POST` requests.
    pub async fn authorize(&self, url: &str, mut headers: HeaderMap, body: &[u8]) -> Result<HeaderMap, Error> {
        let token = match &self.kind {
            Kind::Aws(signer) => return signer.sign(Method::POST, url, headers, body).await.map_err(Error::Aws),
            Kind::Azure { config, environment, tokens } => {
                let scope = config.scope.as_deref().unwrap_or(monitor_scope(config.cloud));
                let create = || azure_tokens(&config.identity, config.cloud, scope, environment);
                let credential = provider(tokens, create)?.get_credential().await?;
                let AzureCredential::BearerToken(token) = &*credential else { return Err(Error::Token) };
                token.clone()
            }
            Kind::Google { file, environment, tokens } => {
                let key = file.as_deref().map_or(GoogleKey::Default, GoogleKey::File);
                let create = || google_tokens(key, environment);
                provider(tokens, create)?.get_credential().await?.bearer.clone()
            }
        };
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| Error::Token)?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
        Ok(headers)
    }
}

fn provider<P: Clone>(kept: &Mutex<Option<P>>, create: impl FnOnce() -> Result<P, Error>) -> Result<P, Error> {
    let mut kept = kept.lock();
    let provider = kept.take().map_or_else(create, Ok)?;
    Ok(kept.insert(provider).clone())
}
