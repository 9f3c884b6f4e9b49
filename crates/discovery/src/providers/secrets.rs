//! Secrets and keys of providers. Files are read at each use, so that they can be rotated.

use cloud_login::keys::{KeyError, KeyFile, RsaKey};
use config::Secret;
use config::http_client::ValueSource;

use super::refresh::{RefreshError, Result};

pub(super) async fn read_file(file: &str) -> Result<String> {
    tokio::fs::read_to_string(file).await.map_err(|error| RefreshError::Read { file: file.to_owned(), error })
}

/// Empty if the secret is not set. The content of a file loses its surrounding white space.
pub(super) async fn reveal(secret: Option<&ValueSource<Secret>>) -> Result<String> {
    Ok(match secret {
        Some(ValueSource::Inline(secret)) => secret.reveal().to_owned(),
        Some(ValueSource::File(file)) => read_file(file).await?.trim().to_owned(),
        Some(ValueSource::Reference(_)) | None => String::new(),
    })
}

/// `name` is the file or the setting with the key.
pub(super) fn rsa_key(name: &str, pem: &[u8], passphrase: &str) -> Result<RsaKey> {
    KeyFile::parse(pem, passphrase).and_then(|file| file.rsa_key()).map_err(key_error(name))
}

pub(super) fn key_error(name: &str) -> impl Fn(KeyError) -> RefreshError {
    move |error| RefreshError::Key { name: name.to_owned(), error }
}
