//! Tokens for Google's services.

use std::path::Path;

use object_store::gcp::{GcpCredentialProvider, GoogleCloudStorageBuilder};

use crate::requests::{LoginTransport, RequestOverride};
use crate::{Error, LoginEnvironment};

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
pub fn google_tokens(key: GoogleKey<'_>, environment: &LoginEnvironment) -> Result<GcpCredentialProvider, Error> {
    // `object_store` creates credential providers only as part of a store. The store itself is never used.
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name("unused").with_retry(LoginTransport::retry());
    let (builder, change) = match key {
        GoogleKey::Json(json) => (builder.with_service_account_key(json), RequestOverride::None),
        GoogleKey::File(file) => (builder.with_service_account_path(file), RequestOverride::None),
        GoogleKey::Default => match (default_file(environment), environment.get("GCE_METADATA_HOST")) {
            (Some(file), _) => (builder.with_application_credentials(file), RequestOverride::None),
            (None, Some(host)) => (builder, RequestOverride::Host(host)),
            (None, None) if environment.has_metadata_service => (builder, RequestOverride::None),
            (None, None) => return Err(Error::NoCredentials),
        },
    };
    Ok(builder.with_http_connector(LoginTransport::new(environment, change)?).build()?.credentials().clone())
}

fn default_file(environment: &LoginEnvironment) -> Option<String> {
    let of_gcloud = environment.get("HOME").map(|home| format!("{home}/{GCLOUD_FILE}"));
    environment.get("GOOGLE_APPLICATION_CREDENTIALS").or(of_gcloud.filter(|file| Path::new(file).exists()))
}
