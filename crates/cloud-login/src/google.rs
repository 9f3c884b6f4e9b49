//! Tokens for Google's services.

use std::path::Path;

use object_store::gcp::{GcpCredentialProvider, GoogleCloudStorageBuilder};

use crate::requests::{Change, Requests};
use crate::{Environment, Error};

/// Where `gcloud auth application-default login` writes, below the home folder.
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";

/// Where the key of a service account is.
#[derive(Clone, Copy)]
pub enum GoogleKey<'a> {
    Json(&'a str),
    File(&'a str),
    /// Search in the order of Google's SDKs: `GOOGLE_APPLICATION_CREDENTIALS`, the file of `gcloud`, the metadata
    /// service.
    Default,
}

/// Reads the key, and sends no request yet. With a key, a token is a signed JWT that needs no request at all.
pub fn google_tokens(key: GoogleKey<'_>, environment: &Environment) -> Result<GcpCredentialProvider, Error> {
    // `object_store` creates credential providers only as part of a store. The store itself is never used.
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name("unused").with_retry(Requests::retry());
    let (builder, change) = match key {
        GoogleKey::Json(json) => (builder.with_service_account_key(json), Change::None),
        GoogleKey::File(file) => (builder.with_service_account_path(file), Change::None),
        GoogleKey::Default => match (default_file(environment), environment.get("GCE_METADATA_HOST")) {
            (Some(file), _) => (builder.with_application_credentials(file), Change::None),
            (None, Some(host)) => (builder, Change::Host(host)),
            (None, None) if environment.has_metadata_service => (builder, Change::None),
            (None, None) => return Err(Error::NoCredentials),
        },
    };
    Ok(builder.with_http_connector(Requests::new(environment, change)?).build()?.credentials().clone())
}

fn default_file(environment: &Environment) -> Option<String> {
    let of_gcloud = environment.get("HOME").map(|home| format!("{home}/{GCLOUD_FILE}"));
    environment.get("GOOGLE_APPLICATION_CREDENTIALS").or(of_gcloud.filter(|file| Path::new(file).exists()))
}
