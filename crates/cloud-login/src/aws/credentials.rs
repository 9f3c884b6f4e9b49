//! The current credentials of a client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use config::HttpClientConfig;
use httpclient::header::HOST;
use httpclient::{EnvironmentProxy, HeaderMap, Method, UnsupportedOption};
use hyper::Request;
use parking_lot::Mutex;
use reqsign::aws::{Credential, IMDSv2RegionProvider, PercentEncodingMode, RequestSigner};
use reqsign::time::Timestamp;
use reqsign::{Context, RustCryptoProvider, SignRequest, SigningCredential};
use tokio::time::Instant;
use tracing::warn;

use crate::aws::transport::Transport;
use crate::aws::{AwsEnvironment, AwsIdentity};

/// Credentials are renewed this long before they expire. Instances offer new ones five minutes before.
const EXPIRY_MARGIN: Duration = Duration::from_secs(240);
/// Keys without an expiry are read again after this time, because their file may have changed.
const REREAD_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two searches: protects STS and the metadata service.
const SEARCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Why there are no credentials, or no region.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error("no AWS credentials: the variables, ~/.aws and the roles of the workload and the instance have none")]
    NotFound,
    #[error("the AWS profile {0:?} has no credentials in ~/.aws/config or ~/.aws/credentials")]
    Profile(String),
    #[error("no AWS region: set region, or the variable AWS_REGION")]
    NoRegion,
    #[error("find AWS credentials: no response within {} seconds", SEARCH_TIMEOUT.as_secs())]
    Timeout,
    #[error("AWS credentials: {}", storage::chain(&**.0))]
    Source(Arc<reqsign::Error>),
}

impl From<reqsign::Error> for Error {
    fn from(error: reqsign::Error) -> Error {
        Error::Source(Arc::new(error))
    }
}

/// Adds a signature (version 4) by fixed keys to the headers of a request.
pub async fn sign_with(
    credential: &Credential,
    method: Method,
    service: &str,
    region: &str,
    url: &str,
    headers: HeaderMap,
    body: &[u8],
) -> Result<HeaderMap, Error> {
    let hash = reqsign::hash::hex_sha256(&RustCryptoProvider, body)?;
    let request = Request::builder().method(method).uri(url).header("x-amz-content-sha256", hash).body(());
    let (mut head, ()) = request.map_err(|e| reqsign::Error::request_invalid(format!("{url}: {e}")))?.into_parts();
    // Without TLS, the HTTP client sends the port as it is written. `reqsign` would omit port 80.
    if let (Some("http"), Some(authority)) = (head.uri.scheme_str(), head.uri.authority()) {
        head.headers.insert(HOST, authority.as_str().parse().expect("an authority is visible ASCII"));
    }
    head.headers.extend(headers);
    let context = Context::new().with_crypto(RustCryptoProvider);
    // All services except S3 sign a path that is escaped twice.
    let mode = if service == "s3" { PercentEncodingMode::Single } else { PercentEncodingMode::Double };
    let signer = RequestSigner::new(service, region).with_percent_encoding_mode(mode);
    signer.sign_request(&context, &mut head, Some(credential), None).await?;
    // The HTTP client sends the same host itself, in the form that its HTTP version requires.
    head.headers.remove(HOST);
    Ok(head.headers)
}

/// Finds credentials when they are needed, and renews them.
pub struct Credentials {
    identity: AwsIdentity,
    environment: AwsEnvironment,
    transport: Transport,
    /// The result of the last search, with its time. The lock is held only briefly.
    last: Mutex<Option<(Result<Credential, Error>, Instant)>>,
    /// Held during a search, so that only one search runs at a time. Taken before `last`.
    search: tokio::sync::Mutex<()>,
}

impl Credentials {
    /// Does no I/O. Later requests to STS use the TLS settings and the proxy of `http_client`.
    pub fn new(
        identity: AwsIdentity,
        environment: &AwsEnvironment,
        http_client: &HttpClientConfig,
        proxies: &EnvironmentProxy,
    ) -> Result<Credentials, UnsupportedOption> {
        Ok(Credentials {
            identity,
            environment: environment.clone(),
            transport: Transport::new(environment, http_client, proxies)?,
            last: Mutex::default(),
            search: tokio::sync::Mutex::default(),
        })
    }

    /// Finds the region in the environment variables, else in the profile, else in the instance metadata.
    pub async fn region(&self) -> Result<String, Error> {
        let shared = self.identity.shared_config();
        let context = self.context(None);
        if let Some(region) = shared.resolve_region(&context).await? {
            return Ok(region);
        }
        // Hosts outside of EC2 have no metadata service.
        let instance = IMDSv2RegionProvider::new().with_timeout(SEARCH_TIMEOUT);
        instance.resolve_region(&context).await.ok().flatten().ok_or(Error::NoRegion)
    }

    /// Returns the credentials for a request to `region`. Unexpired credentials stay in use while their renewal runs or
    /// fails.
    pub async fn current(&self, region: &str) -> Result<Credential, Error> {
        if let Some(result) = self.fresh() {
            return result;
        }
        let usable = self.usable();
        let _search = match (self.search.try_lock(), &usable) {
            (Ok(search), _) => search,
            (Err(_), Some(credential)) => return Ok(credential.clone()),
            (Err(_), None) => self.search.lock().await,
        };
        if let Some(result) = self.fresh() {
            return result;
        }
        let context = self.context(Some(region));
        let found = tokio::time::timeout(SEARCH_TIMEOUT, Box::pin(self.identity.credential(&context, region))).await;
        let result = found.unwrap_or(Err(Error::Timeout)).or_else(|error| {
            let credential = self.usable().ok_or_else(|| error.clone())?;
            warn!(%error, "renew AWS credentials failed, the current ones stay in use");
            Ok(credential)
        });
        *self.last.lock() = Some((result.clone(), Instant::now()));
        result
    }

    /// Adds a signature (version 4) to the headers of a request.
    pub async fn sign(
        &self,
        method: Method,
        service: &str,
        region: &str,
        url: &str,
        headers: HeaderMap,
        body: &[u8],
    ) -> Result<HeaderMap, Error> {
        let credential = self.current(region).await?;
        sign_with(&credential, method, service, region, url, headers, body).await
    }

    /// The last result, unless another search is due.
    fn fresh(&self) -> Option<Result<Credential, Error>> {
        let (result, at) = self.last.lock().clone()?;
        let lasts = |credential: &Credential| match credential.expires_in {
            Some(_) => credential.is_valid_at(Timestamp::now() + EXPIRY_MARGIN),
            None => at.elapsed() < REREAD_INTERVAL,
        };
        (at.elapsed() < SEARCH_INTERVAL_MIN || result.as_ref().is_ok_and(lasts)).then_some(result)
    }

    fn usable(&self) -> Option<Credential> {
        let (result, _) = self.last.lock().clone()?;
        result.ok().filter(|credential| credential.is_valid_at(Timestamp::now()))
    }

    fn context(&self, region: Option<&str>) -> Context {
        self.transport.context().with_env(self.environment.variables(region))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}
