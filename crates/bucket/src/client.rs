//! What the clients of all object stores share: retries, timeouts, TLS and the prefix.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::object_store::StoreHttp;
use config::url::Url;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

use crate::http::{BucketRequests, Region};
use crate::prefix::{ChosenPrefix, below};
use crate::transport::Transport;

/// Retries of a request if the file sets none.
const RETRIES: usize = 5;
/// Limit for the number of retries in the file.
const RETRIES_MAX: u64 = 20;
/// No retry starts later than this after the first attempt. After that, the operation fails, and its caller decides
/// when to run it again. One part of an upload can take minutes, and S3 accepts a signature for 15 of them.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// The retry timeout for queries. It is shorter, because a user is waiting.
const READ_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A read that receives nothing for this long is sent again. Amazon recommends two seconds.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(2);
/// A query waits this many times [`STALLED_AFTER`] for a store that sends nothing. Other requests wait at least as long.
const STALLED_TIMES_MAX: u32 = 15;
/// Size of a part of an upload: at least the minimum of S3 and Google, at most what we hold in memory.
const PART_BYTES: std::ops::RangeInclusive<u64> = 5 << 20..=64 << 20;
/// Size of a part if the configuration has no default. Google allows 10,000 parts, and an index has up to 64 GiB.
pub(crate) const USUAL_PART_BYTES: u64 = 16 << 20;

/// Why the client of an object store cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The configuration uses a feature that this version lacks.
    #[error("{key} of {kind} is not supported by this version")]
    Unsupported { key: &'static str, kind: &'static str },
    #[error("http_config.tls_config: {0}")]
    Tls(String),
    #[error("http_config.tls_config needs both cert_file and key_file, or neither")]
    HalfKeyPair,
    #[error("HTTP_PROXY or HTTPS_PROXY")]
    Proxy(#[from] httpclient::UnsupportedOption),
    #[error(transparent)]
    Login(#[from] cloud_login::Error),
    #[error("{0:?} is not an http or https URL")]
    Url(String),
    /// The client library rejects the configuration.
    #[error("create the client of the object store")]
    Library(#[from] object_store::Error),
}

/// Two clients of the same bucket, with different timeouts.
pub(crate) struct BucketClients {
    /// For closing, listing and deleting.
    pub(crate) store: Arc<dyn ObjectStore>,
    /// For queries.
    pub(crate) reads: Arc<dyn ObjectStore>,
    pub(crate) part_bytes: usize,
}

pub(crate) struct BucketClientSettings<'a> {
    /// Reads an environment variable.
    pub(crate) variable: &'a dyn Fn(&str) -> Option<String>,
    /// The URL of the server.
    pub(crate) url: &'a str,
    pub(crate) prefix: &'a str,
    pub(crate) http: &'a StoreHttp,
    /// Maximum number of retries. 0 selects the default.
    pub(crate) retries_max: u64,
    pub(crate) part_bytes: u64,
    pub(crate) stalled_after: Duration,
}

impl BucketClientSettings<'_> {
    /// Creates both clients with `client`.
    pub(crate) fn stores<S: ObjectStore>(
        &self,
        client: impl Fn(BucketRequests, RetryConfig) -> Result<S, ClientError>,
    ) -> Result<BucketClients, ClientError> {
        let BucketClientSettings { url, prefix, retries_max, stalled_after, .. } = *self;
        let authority = url.split('/').nth(2).unwrap_or_default();
        let region = Arc::<Region>::default();
        let chosen = ChosenPrefix::default();
        let max_retries = if retries_max == 0 { RETRIES } else { retries_max.min(RETRIES_MAX) as usize };
        let create = |retry_timeout, timeout_after| -> Result<Arc<dyn ObjectStore>, ClientError> {
            let authority = authority.to_owned();
            let region = region.clone();
            let requests = BucketRequests {
                transport: Transport::new(self.http, self.variable)?,
                authority,
                stalled_after,
                timeout_after,
                sends_checksums: false,
                lists_by_marker: false,
                region,
            };
            let backoff = BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() };
            let client = client(requests, RetryConfig { backoff, max_retries, retry_timeout })?;
            Ok(below(Arc::new(client), prefix, &chosen))
        };
        let timeout = stalled_after * STALLED_TIMES_MAX;
        let part_bytes = self.part_bytes.clamp(*PART_BYTES.start(), *PART_BYTES.end());
        Ok(BucketClients {
            store: create(RETRY_TIMEOUT, self.http.response_header_timeout.to_std().max(timeout))?,
            reads: create(READ_RETRY_TIMEOUT, timeout)?,
            part_bytes: usize::try_from(part_bytes).expect("64 MiB fit"),
        })
    }
}

pub(crate) fn read(file: &str) -> Result<Vec<u8>, ClientError> {
    std::fs::read(file).map_err(|source| ClientError::Read { path: PathBuf::from(file), source })
}

/// Checks the URL of a server, because the library panics at the first request to an invalid one.
pub(crate) fn check_url(url: &str) -> Result<(), ClientError> {
    let is_http = |parsed: Url| {
        let has_valid_port = parsed.port().is_none_or(|port| port.parse::<u16>().is_ok());
        matches!(parsed.scheme(), "http" | "https") && !parsed.hostname().is_empty() && has_valid_port
    };
    let is_valid = Url::parse(url).is_ok_and(is_http) && url.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid { Ok(()) } else { Err(ClientError::Url(url.to_owned())) }
}
