//! Creates the client of an S3 bucket from `--objstore.config-file`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::object_store::{BucketLookup, S3Config, ServerSideEncryption};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig};

use crate::credentials;
use crate::http::{Region, Requests};

/// Retries of a request if the file sets none.
const RETRIES: usize = 5;
/// Limit for the number of retries in the file.
const RETRIES_MAX: u64 = 20;
/// No retry starts later than this after the first attempt. After that, the operation fails, and its caller decides
/// when to run it again.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for queries, because a user waits for them.
const READ_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// A read that receives nothing for this long is sent again. Amazon recommends two seconds.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// A query waits this many times [`STALLED_AFTER`] for a store that sends nothing.
const STALLED_TIMES_MAX: u32 = 15;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum timeout of a request.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// Size of a part of an upload: at least the minimum of S3, at most what we hold in memory.
const PART_BYTES: std::ops::RangeInclusive<u64> = 5 << 20..=64 << 20;
/// The default region. Most stores other than Amazon's accept any region.
const REGION: &str = "us-east-1";
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    #[error("read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The configuration uses a feature that this version lacks.
    #[error("{0} of an S3 bucket is not supported by this version")]
    Unsupported(&'static str),
    /// The client library rejects the configuration.
    #[error("create S3 client")]
    Client(#[from] object_store::Error),
}

/// Two clients of the same bucket, with different timeouts.
pub(crate) struct Stores {
    /// For closing, listing and deleting.
    pub(crate) store: Arc<dyn ObjectStore>,
    /// For queries.
    pub(crate) reads: Arc<dyn ObjectStore>,
    pub(crate) part_bytes: usize,
}

/// `variable` reads an environment variable.
pub(crate) fn stores(
    s3: &S3Config,
    prefix: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Stores, S3Error> {
    stores_with(s3, prefix, variable, STALLED_AFTER)
}

/// Like [`stores`], with another time after which a stalled read is sent again.
pub(crate) fn stores_with(
    s3: &S3Config,
    prefix: &str,
    variable: &dyn Fn(&str) -> Option<String>,
    stalled_after: Duration,
) -> Result<Stores, S3Error> {
    let region = Arc::<Region>::default();
    let host = if is_virtual_hosted(s3) { format!("{}.{}", s3.bucket, s3.endpoint) } else { s3.endpoint.clone() };
    let client = |retry_timeout, timeout_after| -> Result<Arc<dyn ObjectStore>, S3Error> {
        let requests = Requests {
            authority: host.clone(),
            stalled_after,
            timeout_after,
            sends_checksums: s3.sends_checksums,
            region: region.clone(),
        };
        let client = client(s3, variable, retry_timeout, requests)?;
        region.credentials.get_or_init(|| client.credentials().clone());
        Ok(if prefix.is_empty() { Arc::new(client) } else { Arc::new(PrefixStore::new(client, prefix)) })
    };
    let part_bytes = s3.part_bytes.clamp(*PART_BYTES.start(), *PART_BYTES.end());
    Ok(Stores {
        store: client(RETRY_TIMEOUT, request_timeout(s3))?,
        reads: client(READ_RETRY_TIMEOUT, stalled_after * STALLED_TIMES_MAX)?,
        part_bytes: usize::try_from(part_bytes).expect("64 MiB fit"),
    })
}

fn client(
    s3: &S3Config,
    variable: &dyn Fn(&str) -> Option<String>,
    retry_timeout: Duration,
    requests: Requests,
) -> Result<AmazonS3, S3Error> {
    let scheme = if s3.insecure { "http" } else { "https" };
    let retries = if s3.retries_max == 0 { RETRIES } else { s3.retries_max.min(RETRIES_MAX) as usize };
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&s3.bucket)
        .with_region(region(s3))
        .with_endpoint(format!("{scheme}://{}", requests.authority))
        .with_allow_http(s3.insecure)
        .with_virtual_hosted_style_request(is_virtual_hosted(s3))
        // Not every store supports `DeleteObjects`, and blocks are deleted file by file anyway.
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
        .with_http_connector(requests)
        .with_client_options(client_options(s3)?)
        .with_retry(RetryConfig {
            backoff: BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() },
            max_retries: retries,
            retry_timeout,
        });
    builder = match &s3.credentials {
        Some((key, secret)) => {
            let builder = builder.with_access_key_id(key).with_secret_access_key(secret.reveal());
            if s3.session_token.is_empty() { builder } else { builder.with_token(s3.session_token.reveal()) }
        }
        None => builder.with_credentials(credentials::provider(region(s3), variable)?),
    };
    Ok(encrypted(builder, s3)?.build()?)
}

/// Whether the bucket's name is part of the host, as Thanos' client decides: if the store supports it, and the
/// certificate still matches (the name has no dot).
fn is_virtual_hosted(s3: &S3Config) -> bool {
    let host = host(s3);
    let has_hosts =
        amazon_region(host).is_some() || host == "storage.googleapis.com" || host.ends_with(".aliyuncs.com");
    match s3.lookup {
        BucketLookup::VirtualHosted => true,
        BucketLookup::Path => false,
        BucketLookup::Auto => has_hosts && (s3.insecure || !s3.bucket.contains('.')),
    }
}

fn host(s3: &S3Config) -> &str {
    s3.endpoint.split(':').next().unwrap_or("")
}

/// The region in an Amazon S3 host name, possibly empty. `None` for other hosts, including load balancers and
/// instances at Amazon. Source: `pkg/s3utils/utils.go` of minio-go.
fn amazon_region(host: &str) -> Option<&str> {
    let name = host.strip_suffix(".amazonaws.com.cn").or_else(|| host.strip_suffix(".amazonaws.com"))?;
    if matches!(name, "s3" | "s3-external-1" | "s3-accelerate" | "s3-accelerate.dualstack") {
        return Some("");
    }
    // `bucket.vpce-1a2b.s3.eu-west-1.vpce`
    let private = name
        .strip_suffix(".vpce")
        .filter(|name| name.starts_with("bucket.vpce-") || name.starts_with("accesspoint.vpce-"));
    if let Some(private) = private {
        return private.split_once(".s3.").map(|(_, region)| region);
    }
    let prefixes = ["s3.dualstack.", "s3-fips.dualstack.", "s3-fips.", "s3-fips-", "s3.", "s3-"];
    let region = prefixes.into_iter().find_map(|prefix| name.strip_prefix(prefix));
    region.filter(|region| !region.contains('.'))
}

/// The region in the file, else the one in Amazon's host name, else the default. The server's answer corrects a wrong
/// default.
fn region(s3: &S3Config) -> &str {
    let named = [s3.region.as_str(), amazon_region(host(s3)).unwrap_or("")];
    named.into_iter().find(|region| !region.is_empty()).unwrap_or(REGION)
}

/// Timeout of a whole request with its body, at least [`REQUEST_TIMEOUT_MIN`] even if the file sets a shorter one for
/// headers.
fn request_timeout(s3: &S3Config) -> Duration {
    s3.http.response_header_timeout.to_std().max(REQUEST_TIMEOUT_MIN)
}

fn client_options(s3: &S3Config) -> Result<ClientOptions, S3Error> {
    let http = &s3.http;
    for (set, what) in [
        (!http.cert_file.is_empty() || !http.key_file.is_empty(), "http_config.tls_config.cert_file"),
        (!http.server_name.is_empty(), "http_config.tls_config.server_name"),
    ] {
        if set {
            return Err(S3Error::Unsupported(what));
        }
    }
    let mut options = ClientOptions::new()
        .with_allow_http(s3.insecure)
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_timeout(request_timeout(s3))
        .with_pool_idle_timeout(http.idle_timeout.to_std())
        .with_pool_max_idle_per_host(usize::try_from(http.idle_per_host_max).unwrap_or(usize::MAX))
        .with_allow_invalid_certificates(http.insecure_skip_verify);
    if !http.ca_file.is_empty() {
        for certificate in Certificate::from_pem_bundle(&read(&http.ca_file)?)? {
            options = options.with_root_certificate(certificate);
        }
        options = options.with_no_system_certificates(true);
    }
    Ok(options)
}

fn encrypted(builder: AmazonS3Builder, s3: &S3Config) -> Result<AmazonS3Builder, S3Error> {
    match &s3.encryption {
        None => Ok(builder),
        Some(ServerSideEncryption::S3) => {
            let key: AmazonS3ConfigKey = "aws_server_side_encryption".parse()?;
            Ok(builder.with_config(key, "AES256"))
        }
        Some(ServerSideEncryption::Kms { context, .. }) if !context.is_empty() => {
            Err(S3Error::Unsupported("sse_config.kms_encryption_context"))
        }
        Some(ServerSideEncryption::Kms { key_id, .. }) => Ok(builder.with_sse_kms_encryption(key_id)),
        Some(ServerSideEncryption::Customer { key_file }) => {
            Ok(builder.with_ssec_encryption(BASE64_STANDARD.encode(read(key_file)?)))
        }
    }
}

fn read(file: &str) -> Result<Vec<u8>, S3Error> {
    std::fs::read(file).map_err(|source| S3Error::Read { path: PathBuf::from(file), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3(text: &str) -> S3Config {
        let text = format!("type: S3\nconfig: {{bucket: b, {text}}}");
        match config::parse_object_store(&text).unwrap().bucket {
            config::object_store::Bucket::S3(s3) => *s3,
            config::object_store::Bucket::Filesystem { .. } => panic!("S3"),
        }
    }

    #[test]
    fn host_and_region_are_those_that_thanos_chooses() {
        for (text, virtual_hosted, expected) in [
            ("endpoint: s3.eu-west-1.amazonaws.com", true, "eu-west-1"),
            ("endpoint: s3.dualstack.eu-west-1.amazonaws.com", true, "eu-west-1"),
            ("endpoint: s3.amazonaws.com", true, "us-east-1"),
            ("endpoint: s3.amazonaws.com, region: x, bucket_lookup_type: path", false, "x"),
            ("endpoint: 'minio:9000'", false, "us-east-1"),
            ("endpoint: 'minio:9000', bucket_lookup_type: virtual-hosted", true, "us-east-1"),
            ("endpoint: s3-eu-west-1.amazonaws.com", true, "eu-west-1"),
            ("endpoint: s3-fips.us-east-2.amazonaws.com", true, "us-east-2"),
            ("endpoint: s3-fips.dualstack.us-west-1.amazonaws.com", true, "us-west-1"),
            ("endpoint: s3-us-gov-west-1.amazonaws.com", true, "us-gov-west-1"),
            ("endpoint: s3.cn-north-1.amazonaws.com.cn", true, "cn-north-1"),
            ("endpoint: bucket.vpce-1a2b.s3.eu-west-1.vpce.amazonaws.com", true, "eu-west-1"),
            ("endpoint: 'ec2-1-2-3-4.compute.amazonaws.com:9000'", false, "us-east-1"),
            ("endpoint: minio-1.eu-west-1.elb.amazonaws.com", false, "us-east-1"),
            ("endpoint: storage.googleapis.com", true, "us-east-1"),
            ("endpoint: oss-cn-hangzhou.aliyuncs.com", true, "us-east-1"),
        ] {
            let s3 = s3(text);
            assert_eq!((is_virtual_hosted(&s3), region(&s3)), (virtual_hosted, expected), "{text}");
        }
    }

    #[test]
    fn unsupported_settings_are_rejected() {
        let refused =
            |text: &str| stores(&s3(text), "", &|_| None).err().map(|e| storage::chain(&e)).unwrap_or_default();
        for (text, expected) in [
            ("http_config: {tls_config: {server_name: x}}", "http_config.tls_config.server_name"),
            ("http_config: {tls_config: {cert_file: x, key_file: y}}", "http_config.tls_config.cert_file"),
            ("http_config: {tls_config: {ca_file: /nowhere}}", "read /nowhere: No such file"),
            ("sse_config: {type: SSE-KMS, kms_key_id: k, kms_encryption_context: {a: b}}", "kms_encryption_context"),
            ("sse_config: {type: SSE-C, encryption_key: /nowhere}", "read /nowhere: No such file"),
        ] {
            let error = refused(&format!("endpoint: e, {text}"));
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
