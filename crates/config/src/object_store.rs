//! The file of `--objstore.config-file`, in the format of Thanos: `type:`, `config:` and `prefix:`, for `FILESYSTEM`,
//! `S3`, `GCS` and `AZURE`. Source: `client/factory.go`, `providers/s3/s3.go` and `exthttp` of thanos-io/objstore.

mod azure;
mod gcs;

use std::collections::BTreeMap;

use model::DurationMs;

use crate::error::{TextError, TextPosition};
use crate::raw::text::checked_string;
use crate::secret::Secret;
use crate::yaml::decode::Uint64;
use crate::yaml::record::no_paths;
use crate::yaml::{Decode, Decoder, Document, Encode, Fail, NodeId, OutputValue, RecordRejection, record, reject};
use azure::RawAzure;
pub use azure::{AzureAccess, AzureConfig};
pub use gcs::GcsConfig;
use gcs::RawGcs;

#[derive(Clone, Debug, PartialEq)]
pub struct ObjectStoreConfig {
    pub bucket: BucketBackend,
    /// A prefix of all keys, without `/` at its ends. Can be empty.
    pub prefix: String,
}

/// The supported object stores.
#[derive(Clone, Debug, PartialEq)]
pub enum BucketBackend {
    /// A folder in the file system.
    Filesystem {
        /// Not empty.
        directory: String,
    },
    /// Amazon S3 or a compatible store.
    S3(Box<S3Config>),
    Gcs(Box<GcsConfig>),
    Azure(Box<AzureConfig>),
}

/// Where URLs contain the name of the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BucketLookup {
    /// In the host for Amazon's endpoints, otherwise in the path.
    #[default]
    Auto,
    VirtualHosted,
    Path,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ServerSideEncryption {
    /// The store encrypts with its own keys.
    S3,
    /// The store encrypts with a key from KMS.
    Kms {
        /// Not empty.
        key_id: String,
        /// The encryption context, which is written to the audit log.
        context: BTreeMap<String, String>,
    },
    /// The store encrypts with a key that the client sends.
    Customer {
        /// The name of a file with the key. Not empty.
        key_file: String,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct S3Config {
    pub bucket: String,
    /// Host and port. Not empty.
    pub endpoint: String,
    /// If empty, the client determines the region.
    pub region: String,
    /// Access key and secret key. `None` uses credentials from the environment or the instance.
    pub credentials: Option<(String, Secret)>,
    /// The session token of temporary credentials.
    pub session_token: Secret,
    /// Whether to connect without TLS.
    pub insecure: bool,
    pub lookup: BucketLookup,
    /// Whether to use `ListObjects`, for servers without `ListObjectsV2`.
    pub lists_by_marker: bool,
    pub encryption: Option<ServerSideEncryption>,
    /// Length of each part in a multipart upload.
    pub part_bytes: u64,
    /// Whether uploads contain a checksum. Buckets with Object Lock may require it.
    pub sends_checksums: bool,
    /// Maximum number of retries. 0 uses the default of the client.
    pub retries_max: u64,
    pub http: StoreHttp,
    /// Keys that are set but have no effect, for a warning.
    pub ignored: Vec<&'static str>,
}

/// Settings of the HTTP connections to a store.
#[derive(Clone, Debug, PartialEq)]
pub struct StoreHttp {
    /// Time until an idle connection is closed.
    pub idle_timeout: DurationMs,
    /// Timeout for the headers of a response.
    pub response_header_timeout: DurationMs,
    /// Maximum number of idle connections.
    pub idle_per_host_max: u64,
    /// Whether to accept any server certificate.
    pub insecure_skip_verify: bool,
    /// File with certificate authorities in PEM format. Empty for those of the system.
    pub ca_file: String,
    /// File with the client's certificate in PEM format.
    pub cert_file: String,
    /// File with the client's key in PEM format.
    pub key_file: String,
    /// The name that the server's certificate must have.
    pub server_name: String,
}

record! {
    struct RawStore as "client.BucketConfig" in "client.BucketConfig" [] {
        kind: String = "type" [];
        config: Later = "config" [];
        prefix: String = "prefix" [];
    }
}

record! {
    struct RawFilesystem as "filesystem.Config" in "filesystem.Config" [] {
        directory: String = "directory" [];
    }
}

record! {
    struct RawS3 as "s3.Config" in "s3.Config" [] {
        bucket: String = "bucket" [];
        endpoint: String = "endpoint" [];
        region: String = "region" [];
        disable_dualstack: bool = "disable_dualstack" [];
        aws_sdk_auth: bool = "aws_sdk_auth" [];
        access_key: String = "access_key" [];
        insecure: bool = "insecure" [];
        signature_version2: bool = "signature_version2" [];
        secret_key: Secret = "secret_key" [];
        session_token: Secret = "session_token" [];
        put_user_metadata: BTreeMap<String, String> = "put_user_metadata" [];
        http_config: RawHttp = "http_config" [];
        trace: RawTrace = "trace" [];
        list_objects_version: String = "list_objects_version" [];
        bucket_lookup_type: LookupName = "bucket_lookup_type" [];
        send_content_md5: bool = "send_content_md5" [];
        disable_multipart: bool = "disable_multipart" [];
        part_size: Uint64 = "part_size" [];
        sse_config: RawEncryption = "sse_config" [];
        sts_endpoint: String = "sts_endpoint" [];
        max_retries: i64 = "max_retries" [];
    }
}

record! {
    struct RawTrace as "s3.TraceConfig" in "s3.TraceConfig" [] {
        enable: bool = "enable" [];
    }
}

record! {
    struct RawEncryption as "s3.SSEConfig" in "s3.SSEConfig" [] {
        kind: String = "type" [];
        kms_key_id: String = "kms_key_id" [];
        kms_encryption_context: BTreeMap<String, String> = "kms_encryption_context" [];
        encryption_key: String = "encryption_key" [];
    }
}

record! {
    pub(crate) struct RawHttp as "exthttp.HTTPConfig" in "exthttp.HTTPConfig" [] {
        idle_conn_timeout: DurationMs = "idle_conn_timeout" [];
        response_header_timeout: DurationMs = "response_header_timeout" [];
        insecure_skip_verify: bool = "insecure_skip_verify" [];
        tls_handshake_timeout: DurationMs = "tls_handshake_timeout" [];
        expect_continue_timeout: DurationMs = "expect_continue_timeout" [];
        max_idle_conns: i64 = "max_idle_conns" [];
        max_idle_conns_per_host: i64 = "max_idle_conns_per_host" [];
        max_conns_per_host: i64 = "max_conns_per_host" [];
        tls_config: RawTls = "tls_config" [];
        disable_compression: bool = "disable_compression" [];
    }
}

record! {
    pub(crate) struct RawTls as "exthttp.TLSConfig" in "exthttp.TLSConfig" [] {
        ca_file: String = "ca_file" [];
        cert_file: String = "cert_file" [];
        key_file: String = "key_file" [];
        server_name: String = "server_name" [];
        insecure_skip_verify: bool = "insecure_skip_verify" [];
    }
}

checked_string! {
    struct LookupName as "s3.BucketLookupType", |name| match name {
        "" | "auto" | "virtual-hosted" | "path" => Ok(()),
        other => Err(format!("unsupported bucket lookup type: {other}")),
    }
}

/// A node that is decoded when its type is known.
#[derive(Clone, Debug, Default, PartialEq)]
struct Later(Option<NodeId>);

impl Decode for Later {
    fn type_name() -> String {
        "interface {}".to_owned()
    }
    fn unmarshal(&mut self, _d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        self.0 = Some(id);
        Ok(true)
    }
}

impl Encode for Later {
    fn is_zero(&self) -> bool {
        self.0.is_none()
    }
    fn encode(&self) -> OutputValue {
        OutputValue::null()
    }
}

no_paths!(Later);

/// Parses and validates the text of the file.
pub fn parse_object_store(text: &str) -> Result<ObjectStoreConfig, TextError> {
    let doc = Document::parse(text).map_err(|e| TextError::Syntax { at: e.at, text: e.text })?;
    let mut decoder = Decoder::new(&doc);
    let rejected = |fail: Fail| TextError::Value { at: fail.at, text: fail.text };
    let mut raw = RawStore::default();
    if let Some(root) = doc.root() {
        decoder.fill(root, &mut raw).map_err(rejected)?;
    }
    let read = |decoder: &mut Decoder<'_>| read_bucket(decoder, &raw);
    let bucket = read(&mut decoder).map_err(rejected)?;
    let errors = decoder.into_errors();
    if !errors.is_empty() {
        return Err(TextError::Types(errors));
    }
    let start = TextPosition { line: 1, column: 1 };
    let at = raw.config.0.map_or(start, |id| doc.node(id).at);
    let bucket = bucket
        .validate(&raw.kind)
        .map_err(|rejection| TextError::Value { at: rejection.at().unwrap_or(at), text: rejection.into_text() })?;
    Ok(ObjectStoreConfig { bucket, prefix: raw.prefix.trim_matches('/').to_owned() })
}

enum RawBucket {
    Filesystem(RawFilesystem),
    S3(Box<RawS3>),
    Gcs(Box<RawGcs>),
    Azure(Box<RawAzure>),
    Unknown,
}

fn read_bucket(decoder: &mut Decoder<'_>, raw: &RawStore) -> Result<RawBucket, Fail> {
    fn filled<T: Decode>(decoder: &mut Decoder<'_>, raw: &RawStore, mut defaults: T) -> Result<T, Fail> {
        if let Some(id) = raw.config.0 {
            decoder.fill(id, &mut defaults)?;
        }
        Ok(defaults)
    }
    Ok(match raw.kind.to_uppercase().as_str() {
        "FILESYSTEM" => RawBucket::Filesystem(filled(decoder, raw, RawFilesystem::default())?),
        "S3" => RawBucket::S3(Box::new(filled(decoder, raw, RawS3::defaults())?)),
        "GCS" => RawBucket::Gcs(Box::new(filled(decoder, raw, RawGcs::defaults())?)),
        "AZURE" => RawBucket::Azure(Box::new(filled(decoder, raw, RawAzure::defaults())?)),
        _ => RawBucket::Unknown,
    })
}

impl RawBucket {
    fn validate(self, kind: &str) -> Result<BucketBackend, RecordRejection> {
        let bucket = match self {
            RawBucket::Filesystem(raw) if raw.directory.is_empty() => {
                Err("missing directory for filesystem bucket".to_owned())
            }
            RawBucket::Filesystem(raw) => Ok(BucketBackend::Filesystem { directory: raw.directory }),
            RawBucket::S3(raw) => raw.validate().map(Box::new).map(BucketBackend::S3),
            RawBucket::Gcs(raw) => raw.validate().map(Box::new).map(BucketBackend::Gcs),
            RawBucket::Azure(raw) => raw.validate().map(Box::new).map(BucketBackend::Azure),
            RawBucket::Unknown => {
                return reject(format!(
                    "bucket with type {kind} is not supported; there are FILESYSTEM, S3, GCS and AZURE"
                ));
            }
        };
        bucket.or_else(|text| reject(format!("create {kind} client: {text}")))
    }
}

impl RawHttp {
    fn defaults() -> RawHttp {
        RawHttp {
            idle_conn_timeout: DurationMs::secs(90),
            response_header_timeout: DurationMs::mins(2),
            tls_handshake_timeout: DurationMs::secs(10),
            expect_continue_timeout: DurationMs::secs(1),
            max_idle_conns: 100,
            max_idle_conns_per_host: 100,
            ..RawHttp::default()
        }
    }

    fn settings(&self) -> StoreHttp {
        StoreHttp {
            idle_timeout: self.idle_conn_timeout,
            response_header_timeout: self.response_header_timeout,
            idle_per_host_max: at_least_zero(self.max_idle_conns_per_host),
            insecure_skip_verify: self.insecure_skip_verify || self.tls_config.insecure_skip_verify,
            ca_file: self.tls_config.ca_file.clone(),
            cert_file: self.tls_config.cert_file.clone(),
            key_file: self.tls_config.key_file.clone(),
            server_name: self.tls_config.server_name.clone(),
        }
    }

    /// The keys that are set and have no effect: of `others`, each with whether it is set, and of this block.
    fn ignored_with(&self, others: &[(&'static str, bool)]) -> Vec<&'static str> {
        let defaults = RawHttp::defaults();
        let own = [
            ("http_config.tls_handshake_timeout", self.tls_handshake_timeout != defaults.tls_handshake_timeout),
            ("http_config.expect_continue_timeout", self.expect_continue_timeout != defaults.expect_continue_timeout),
            ("http_config.max_idle_conns", self.max_idle_conns != defaults.max_idle_conns),
            ("http_config.max_conns_per_host", self.max_conns_per_host != 0),
            ("http_config.disable_compression", self.disable_compression),
        ];
        others.iter().chain(&own).filter(|(_, is_set)| *is_set).map(|(key, _)| *key).collect()
    }
}

/// Thanos takes negative numbers, which turn something off or select a default.
fn at_least_zero(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

const PART_BYTES: u64 = 64 << 20;

impl RawS3 {
    fn defaults() -> RawS3 {
        RawS3 {
            http_config: RawHttp::defaults(),
            part_size: Uint64(PART_BYTES),
            send_content_md5: true,
            ..RawS3::default()
        }
    }

    fn validate(&self) -> Result<S3Config, String> {
        const EITHER: &str = "either both should be present in config or envvars/IAM should be used.";
        if self.endpoint.is_empty() {
            return Err("no s3 endpoint in config file".to_owned());
        }
        if self.endpoint.contains('@') {
            return Err("endpoint must not contain a user or password; use access_key and secret_key".to_owned());
        }
        if self.bucket.is_empty() {
            return Err("no s3 bucket in config file".to_owned());
        }
        if self.aws_sdk_auth && !self.access_key.is_empty() {
            return Err("aws_sdk_auth and access_key are mutually exclusive configurations".to_owned());
        }
        let credentials = match (self.access_key.is_empty(), self.secret_key.is_empty()) {
            (true, true) => None,
            (false, false) => Some((self.access_key.clone(), self.secret_key.clone())),
            (true, false) => {
                return Err(format!("no s3 access_key specified while secret_key is present in config file; {EITHER}"));
            }
            (false, true) => {
                return Err(format!("no s3 secret_key specified while access_key is present in config file; {EITHER}"));
            }
        };
        Ok(S3Config {
            bucket: self.bucket.clone(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            credentials,
            session_token: self.session_token.clone(),
            insecure: self.insecure,
            lookup: match self.bucket_lookup_type.0.as_str() {
                "virtual-hosted" => BucketLookup::VirtualHosted,
                "path" => BucketLookup::Path,
                _ => BucketLookup::Auto,
            },
            lists_by_marker: self.list_objects_version == "v1",
            encryption: self.sse_config.validate()?,
            part_bytes: self.part_size.0,
            sends_checksums: self.send_content_md5,
            retries_max: at_least_zero(self.max_retries),
            http: self.http_config.settings(),
            ignored: self.ignored(),
        })
    }

    fn ignored(&self) -> Vec<&'static str> {
        let set = [
            ("disable_dualstack", self.disable_dualstack),
            ("aws_sdk_auth", self.aws_sdk_auth),
            ("put_user_metadata", !self.put_user_metadata.is_empty()),
            ("trace", self.trace.enable),
            // Nearly all servers that take version 2 also take version 4.
            ("signature_version2", self.signature_version2),
            ("disable_multipart", self.disable_multipart),
            ("sts_endpoint", !self.sts_endpoint.is_empty()),
        ];
        self.http_config.ignored_with(&set)
    }
}

impl RawEncryption {
    fn validate(&self) -> Result<Option<ServerSideEncryption>, String> {
        match self.kind.as_str() {
            "" => Ok(None),
            "SSE-S3" => Ok(Some(ServerSideEncryption::S3)),
            "SSE-KMS" if self.kms_key_id.is_empty() => {
                Err("kms_key_id must be set if sse_config.type is set to 'SSE-KMS'".to_owned())
            }
            "SSE-KMS" => Ok(Some(ServerSideEncryption::Kms {
                key_id: self.kms_key_id.clone(),
                context: self.kms_encryption_context.clone(),
            })),
            "SSE-C" if self.encryption_key.is_empty() => {
                Err("encryption_key must be set if sse_config.type is set to 'SSE-C'".to_owned())
            }
            "SSE-C" => Ok(Some(ServerSideEncryption::Customer { key_file: self.encryption_key.clone() })),
            other => Err(format!(
                "initialize s3 client SSE config: Unsupported type {} was provided. Supported types are SSE-S3, \
                 SSE-KMS, SSE-C",
                crate::go::quote(other)
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_stores_are_read() {
        let store = parse_object_store("type: FILESYSTEM\nconfig:\n  directory: /data\nprefix: /a/b/\n").unwrap();
        assert_eq!(store.bucket, BucketBackend::Filesystem { directory: "/data".to_owned() });
        assert_eq!(store.prefix, "a/b");
        let text = "
type: s3
config:
  bucket: blocks
  endpoint: minio:9000
  access_key: key
  secret_key: hunter2
  insecure: true
  bucket_lookup_type: path
  sse_config: {type: SSE-KMS, kms_key_id: k}
  http_config: {response_header_timeout: 5m, max_idle_conns: 7, tls_config: {ca_file: /ca.pem}}
  trace: {enable: true}
";
        let BucketBackend::S3(s3) = parse_object_store(text).unwrap().bucket else { panic!("S3") };
        assert_eq!((s3.bucket.as_str(), s3.endpoint.as_str()), ("blocks", "minio:9000"));
        assert_eq!(s3.credentials.as_ref().unwrap().1.reveal(), "hunter2");
        assert!(s3.insecure && s3.lookup == BucketLookup::Path);
        assert_eq!(s3.http.response_header_timeout, DurationMs::mins(5));
        assert_eq!(s3.http.idle_timeout, DurationMs::secs(90));
        assert_eq!(s3.http.ca_file, "/ca.pem");
        assert_eq!(s3.ignored, ["trace", "http_config.max_idle_conns"]);
        assert!(!format!("{s3:?}").contains("hunter2"));
    }

    #[test]
    fn old_signatures_and_negative_numbers_are_taken_as_by_thanos() {
        let http = "http_config: {max_idle_conns: -1, max_idle_conns_per_host: -1, max_conns_per_host: -1}";
        let parse = |kind: &str, keys: &str| {
            parse_object_store(&format!("type: {kind}\nconfig: {{{keys}, max_retries: -1, {http}}}")).unwrap().bucket
        };
        let BucketBackend::S3(s3) = parse("S3", "bucket: a, endpoint: b, signature_version2: true") else {
            panic!("S3")
        };
        assert_eq!((s3.retries_max, s3.http.idle_per_host_max, s3.ignored[0]), (0, 0, "signature_version2"));
        parse("GCS", "bucket: a, chunk_size_bytes: -1, grpc_conn_pool_size: -1");
        let retries = "pipeline_config: {max_tries: -1}, reader_config: {max_retry_requests: -1}";
        parse("AZURE", &format!("storage_account: a, container: c, {retries}"));
    }

    #[test]
    fn a_bad_store_is_rejected_with_a_reason_and_a_place() {
        for (text, expected) in [
            (
                "type: OSS\nconfig: {bucket: a}",
                "bucket with type OSS is not supported; there are FILESYSTEM, S3, GCS and AZURE",
            ),
            ("type: GCS", "create GCS client: missing Google Cloud Storage bucket name for stored blocks"),
            ("type: AZURE\nconfig: {storage_account: a}", "create AZURE client: no container specified"),
            (
                "type: AZURE\nconfig: {storage_account: a, container: c, client_id: i}",
                "create AZURE client: az_tenant_id, client_id, and client_secret must be set together",
            ),
            (
                "type: AZURE\nconfig: {storage_account: a, container: c, storage_connection_string: 'Key=hunter2'}",
                "create AZURE client: storage_connection_string has neither AccountKey nor SharedAccessSignature",
            ),
            ("", "bucket with type  is not supported; there are FILESYSTEM, S3, GCS and AZURE"),
            ("type: FILESYSTEM", "create FILESYSTEM client: missing directory for filesystem bucket"),
            ("type: S3\nconfig: {bucket: a}", "create S3 client: no s3 endpoint in config file"),
            (
                "type: S3\nconfig: {bucket: a, endpoint: 'u:hunter2@b'}",
                "create S3 client: endpoint must not contain a user or password; use access_key and secret_key",
            ),
            (
                "type: AZURE\nconfig: {storage_account: a, container: c, \
                 storage_connection_string: 'BlobEndpoint=http://u:hunter2@b;AccountKey=k'}",
                "create AZURE client: endpoint must not contain a user or password; use storage_account_key",
            ),
            ("type: S3\nconfig: {endpoint: a}", "create S3 client: no s3 bucket in config file"),
            (
                "type: S3\nconfig: {bucket: a, endpoint: b, access_key: c}",
                "create S3 client: no s3 secret_key specified while access_key is present in config file; either both \
                 should be present in config or envvars/IAM should be used.",
            ),
            (
                "type: S3\nconfig: {bucket: a, endpoint: b, sse_config: {type: SSE-C}}",
                "create S3 client: encryption_key must be set if sse_config.type is set to 'SSE-C'",
            ),
            (
                "type: S3\nconfig:\n  bukket: a",
                "yaml: unmarshal errors:\n  line 3: field bukket not found in type s3.Config; did you mean bucket?",
            ),
            (
                "tipe: S3",
                "yaml: unmarshal errors:\n  line 1: field tipe not found in type client.BucketConfig; did you mean type?",
            ),
        ] {
            match parse_object_store(text) {
                Err(e) => {
                    assert_eq!(e.to_string(), expected, "{text}");
                    assert!(e.at().line > 0);
                }
                Ok(store) => panic!("{text}: {store:?}"),
            }
        }
    }
}
