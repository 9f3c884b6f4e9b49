//! `type: GCS`. Source: `providers/gcs/gcs.go` of thanos-io/objstore.

use super::{RawHttp, StoreHttp, at_least_zero};
use crate::secret::Secret;
use crate::yaml::record;

/// A bucket of Google Cloud Storage.
#[derive(Clone, Debug, PartialEq)]
pub struct GcsConfig {
    /// Not empty.
    pub bucket: String,
    /// The key of a service account, as JSON. `None` uses the default credentials of the machine.
    pub service_account: Option<Secret>,
    /// Length of each part of an upload. 0 uses the default of the client.
    pub part_bytes: u64,
    /// Maximum number of retries. 0 uses the default of the client.
    pub retries_max: u64,
    pub http: StoreHttp,
    /// Keys that are set but have no effect, for a warning.
    pub ignored: Vec<&'static str>,
}

record! {
    pub(super) struct RawGcs as "gcs.Config" in "gcs.Config" [] {
        bucket: String = "bucket" [];
        service_account: Secret = "service_account" [];
        use_grpc: bool = "use_grpc" [];
        grpc_conn_pool_size: i64 = "grpc_conn_pool_size" [];
        http_config: RawHttp = "http_config" [];
        chunk_size_bytes: i64 = "chunk_size_bytes" [];
        max_retries: i64 = "max_retries" [];
    }
}

impl RawGcs {
    pub(super) fn defaults() -> RawGcs {
        RawGcs { http_config: RawHttp::defaults(), ..RawGcs::default() }
    }

    pub(super) fn validate(&self) -> Result<GcsConfig, String> {
        if self.bucket.is_empty() {
            return Err("missing Google Cloud Storage bucket name for stored blocks".to_owned());
        }
        let set = [("use_grpc", self.use_grpc), ("grpc_conn_pool_size", self.grpc_conn_pool_size != 0)];
        Ok(GcsConfig {
            bucket: self.bucket.clone(),
            service_account: Some(self.service_account.clone()).filter(|key| !key.is_empty()),
            part_bytes: at_least_zero(self.chunk_size_bytes),
            retries_max: at_least_zero(self.max_retries),
            http: self.http_config.settings(),
            ignored: self.http_config.ignored_with(&set),
        })
    }
}
