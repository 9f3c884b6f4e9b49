//! Creates the client of an S3 bucket from `--objstore.config-file`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::object_store::{BucketLookup, S3Config, ServerSideEncryption};
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};

use crate::client::{BucketClientSettings, BucketClients, ClientError, STALLED_AFTER, read};
use crate::credentials;
use crate::http::BucketRequests;

/// The default region. Most stores other than Amazon's accept any region.
const REGION: &str = "us-east-1";
const KIND: &str = "an S3 bucket";

/// `variable` reads an environment variable.
pub(crate) fn stores(
    s3: &S3Config,
    prefix: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<BucketClients, ClientError> {
    stores_with(s3, prefix, variable, STALLED_AFTER)
}

/// Like [`stores`], with another time after which a stalled read is sent again.
pub(crate) fn stores_with(
    s3: &S3Config,
    prefix: &str,
    variable: &dyn Fn(&str) -> Option<String>,
    stalled_after: Duration,
) -> Result<BucketClients, ClientError> {
    let host = if is_virtual_hosted(s3) { format!("{}.{}", s3.bucket, s3.endpoint) } else { s3.endpoint.clone() };
    let url = format!("{}://{host}", if s3.insecure { "http" } else { "https" });
    let S3Config { retries_max, part_bytes, .. } = *s3;
    let settings =
        BucketClientSettings { variable, url: &url, prefix, http: &s3.http, retries_max, part_bytes, stalled_after };
    settings.stores(|requests, retry| {
        let region = Arc::clone(&requests.region);
        let S3Config { sends_checksums, lists_by_marker, .. } = *s3;
        let client =
            client(s3, &settings, variable, retry, BucketRequests { sends_checksums, lists_by_marker, ..requests })?;
        region.credentials.get_or_init(|| client.credentials().clone());
        Ok(client)
    })
}

fn client(
    s3: &S3Config,
    settings: &BucketClientSettings<'_>,
    variable: &dyn Fn(&str) -> Option<String>,
    retry: RetryConfig,
    requests: BucketRequests,
) -> Result<AmazonS3, ClientError> {
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(&s3.bucket)
        .with_region(region(s3))
        .with_endpoint(settings.url)
        .with_virtual_hosted_style_request(is_virtual_hosted(s3))
        // Not every store supports `DeleteObjects`, and blocks are deleted file by file anyway.
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
        .with_http_connector(requests)
        .with_retry(retry);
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
pub(crate) fn is_virtual_hosted(s3: &S3Config) -> bool {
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

/// The region in the file, else the one in Amazon's host name, else the default. The server's response corrects a wrong
/// default.
pub(crate) fn region(s3: &S3Config) -> &str {
    let named = [s3.region.as_str(), amazon_region(host(s3)).unwrap_or("")];
    named.into_iter().find(|region| !region.is_empty()).unwrap_or(REGION)
}

fn encrypted(builder: AmazonS3Builder, s3: &S3Config) -> Result<AmazonS3Builder, ClientError> {
    match &s3.encryption {
        None => Ok(builder),
        Some(ServerSideEncryption::S3) => {
            let key: AmazonS3ConfigKey = "aws_server_side_encryption".parse()?;
            Ok(builder.with_config(key, "AES256"))
        }
        Some(ServerSideEncryption::Kms { context, .. }) if !context.is_empty() => {
            Err(ClientError::Unsupported { key: "sse_config.kms_encryption_context", kind: KIND })
        }
        Some(ServerSideEncryption::Kms { key_id, .. }) => Ok(builder.with_sse_kms_encryption(key_id)),
        Some(ServerSideEncryption::Customer { key_file }) => {
            Ok(builder.with_ssec_encryption(BASE64_STANDARD.encode(read(key_file)?)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3(text: &str) -> S3Config {
        let text = format!("type: S3\nconfig: {{bucket: b, {text}}}");
        match config::parse_object_store(&text).unwrap().bucket {
            config::object_store::BucketBackend::S3(s3) => *s3,
            other => panic!("{other:?}"),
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
        let rejected =
            |text: &str| stores(&s3(text), "", &|_| None).err().map(|e| storage::chain(&e)).unwrap_or_default();
        for (text, expected) in [
            ("http_config: {tls_config: {cert_file: x}}", "needs both cert_file and key_file"),
            ("http_config: {tls_config: {cert_file: x, key_file: y}}", "client cert x: No such file"),
            ("http_config: {tls_config: {ca_file: /nowhere}}", "CA cert /nowhere: No such file"),
            ("sse_config: {type: SSE-KMS, kms_key_id: k, kms_encryption_context: {a: b}}", "kms_encryption_context"),
            ("sse_config: {type: SSE-C, encryption_key: /nowhere}", "read /nowhere: No such file"),
        ] {
            let error = rejected(&format!("endpoint: e, {text}"));
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
