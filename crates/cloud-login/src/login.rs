//! Adds the credentials of a cloud to requests.

use crate::aws::Signer;
use config::CloudLogin;
use config::cloud_login::AzureAd;
use httpclient::header::AUTHORIZATION;
use httpclient::{HeaderMap, HeaderValue, UnsupportedOption};
use object_store::azure::{AzureCredential, AzureCredentialProvider};
use object_store::gcp::GcpCredentialProvider;
use tokio::sync::OnceCell;

use crate::azure::monitor_scope;
use crate::{Environment, GoogleKey, azure_tokens, google_tokens};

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
    #[error(
        "a login by AZURE_CLIENT_CERTIFICATE_PATH is not supported: use a secret, or a workload or managed identity"
    )]
    Certificate,
    #[error("the token holds characters that a header cannot")]
    Token,
    #[error(transparent)]
    Client(#[from] UnsupportedOption),
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Error {
        match error {
            // Without the name of the store, which a login does not use.
            object_store::Error::Generic { source, .. } => Error::Provider(source),
            other => Error::Provider(other.into()),
        }
    }
}

/// The login of one client.
pub struct Login(Kind);

/// Providers are created at the first request. So a missing file fails requests, which are retried, and not the whole
/// configuration.
enum Kind {
    Aws(Box<Signer>),
    Azure { config: AzureAd, environment: Environment, tokens: OnceCell<AzureCredentialProvider> },
    Google { file: Option<String>, environment: Environment, tokens: OnceCell<GcpCredentialProvider> },
}

impl Login {
    /// Reads and sends nothing yet.
    pub fn new(config: &CloudLogin, environment: &Environment) -> Result<Login, UnsupportedOption> {
        let environment = environment.clone();
        Ok(Login(match config.clone() {
            CloudLogin::SigV4(sigv4) => Kind::Aws(Box::new(Signer::new(&sigv4, &environment.aws)?)),
            CloudLogin::AzureAd(config) => Kind::Azure { config, environment, tokens: OnceCell::new() },
            CloudLogin::GoogleIam { credentials_file } => {
                Kind::Google { file: credentials_file, environment, tokens: OnceCell::new() }
            }
        }))
    }

    /// Adds a signature or a token to the headers of a request. Signatures are those of `POST` requests.
    pub async fn authorize(&self, url: &str, mut headers: HeaderMap, body: &[u8]) -> Result<HeaderMap, Error> {
        let token = match &self.0 {
            Kind::Aws(signer) => return signer.sign_post(url, headers, body).await.map_err(Error::Aws),
            Kind::Azure { config, environment, tokens } => {
                let scope = config.scope.as_deref().unwrap_or(monitor_scope(config.cloud));
                let create = || async { azure_tokens(&config.identity, config.cloud, scope, environment) };
                let credential = tokens.get_or_try_init(create).await?.get_credential().await?;
                let AzureCredential::BearerToken(token) = &*credential else { return Err(Error::Token) };
                token.clone()
            }
            Kind::Google { file, environment, tokens } => {
                let key = file.as_deref().map_or(GoogleKey::Default, GoogleKey::File);
                let create = || async { google_tokens(key, environment) };
                tokens.get_or_try_init(create).await?.get_credential().await?.bearer.clone()
            }
        };
        let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| Error::Token)?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
        Ok(headers)
    }
}
