//! Proves the identity of an application to Microsoft Entra ID with its certificate.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use config::cloud_login::AzureCertificate;
use serde_json::json;

use crate::Error;
use crate::keys::{KeyError, KeyFile, SignatureAlgorithm, sha256};

/// Replaces the secret in the form of a token request by a signed assertion. Reads the files each time, so that a renewed
/// certificate is used.
pub(crate) async fn with_assertion(form: &[u8], url: &str, certificate: &AzureCertificate) -> Result<String, Error> {
    let password = certificate.password.reveal();
    let file = read(&certificate.file, password).await?;
    let key = match &certificate.key_file {
        Some(name) => read(name, password).await?.rsa_key().map_err(in_file(name))?,
        None => file.rsa_key().map_err(in_file(&certificate.file))?,
    };
    let chain = file.chain(&key).map_err(in_file(&certificate.file))?;
    let mut header = json!({"x5t#S256": BASE64_URL_SAFE_NO_PAD.encode(sha256(chain[0]))});
    if certificate.sends_chain {
        header["x5c"] = chain.iter().map(|der| BASE64_STANDARD.encode(der)).collect();
    }
    let id = &certificate.client_id;
    let claims = json!({"aud": url, "iss": id, "sub": id, "nbf": process::clock::now().0 / 1000});
    let assertion = key.assertion(SignatureAlgorithm::Ps256, header, claims).map_err(in_file(&certificate.file))?;
    Ok(form_urlencoded::Serializer::new(String::new())
        .extend_pairs(form_urlencoded::parse(form).filter(|(name, _)| name != "client_secret"))
        .append_pair("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer")
        .append_pair("client_assertion", &assertion)
        .finish())
}

async fn read(file: &str, password: &str) -> Result<KeyFile, Error> {
    let bytes = tokio::fs::read(file).await.map_err(|error| Error::Read { file: file.to_owned(), error })?;
    KeyFile::parse(&bytes, password).map_err(in_file(file))
}

fn in_file(file: &str) -> impl Fn(KeyError) -> Error {
    move |error| Error::Key { file: file.to_owned(), error }
}
