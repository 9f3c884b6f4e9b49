//! Creates the client of a bucket of Google Cloud Storage, which uses its XML API.

use std::sync::Arc;

use cloud_login::{GoogleKey, LoginEnvironment};
use config::object_store::GcsConfig;
use object_store::StaticCredentialProvider;
use object_store::gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder};

use crate::client::{BucketClientSettings, BucketClients, ClientError, STALLED_AFTER, USUAL_PART_BYTES, check_url};

const URL: &str = "https://storage.googleapis.com";

/// `variable` reads an environment variable.
pub(crate) fn stores(
    gcs: &GcsConfig,
    prefix: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<BucketClients, ClientError> {
    // As in Google's libraries, an emulator needs no credentials.
    let emulator = variable("STORAGE_EMULATOR_HOST").filter(|host| !host.is_empty());
    let credentials: GcpCredentialProvider = match &gcs.service_account {
        Some(key) => cloud_login::google_tokens(GoogleKey::Json(key.reveal()), &LoginEnvironment::read(variable))?,
        None if emulator.is_some() => Arc::new(StaticCredentialProvider::new(GcpCredential { bearer: String::new() })),
        None => cloud_login::google_tokens(GoogleKey::Default, &LoginEnvironment::read(variable))?,
    };
    let with_scheme = |host: String| if host.contains("://") { host } else { format!("http://{host}") };
    let url = emulator.map_or_else(|| URL.to_owned(), with_scheme);
    check_url(&url)?;
    let settings = BucketClientSettings {
        variable,
        url: url.trim_end_matches('/'),
        prefix,
        http: &gcs.http,
        retries_max: gcs.retries_max,
        part_bytes: gcs.part_bytes.max(USUAL_PART_BYTES),
        stalled_after: STALLED_AFTER,
    };
    settings.stores(|requests, retry| {
        let builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&gcs.bucket)
            .with_base_url(settings.url)
            .with_credentials(credentials.clone())
            // As for S3: objects are deleted one by one, and not every emulator has the JSON API for batches.
            .with_disable_bulk_delete(true)
            .with_http_connector(requests)
            .with_retry(retry);
        Ok(builder.build()?)
    })
}
