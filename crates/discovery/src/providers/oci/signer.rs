//! Signs requests to Oracle Cloud, with a user's API key or as the instance on which the process runs.

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cloud_login::LoginEnvironment;
use cloud_login::keys::{KeyError, KeyFile, RsaKey, SignatureAlgorithm, sha256};
use config::discovery::{Oci, OciApiKey};
use serde_json::json;

use super::regions::Region;
use crate::providers::refresh::{Refresh, RefreshError, Result, headers};
use crate::providers::secrets::{key_error, read_file, reveal, rsa_key};
use crate::query::{split_at_path, with_path};
use crate::rest::{RestError, RestRequest, RestResponseError};

const INSTANCE_KEY: &str = "the key and certificates of the instance";

pub(in crate::providers) struct Signer {
    pub(super) tenancy: String,
    pub(super) region: Region,
    key_id: String,
    key: RsaKey,
}

impl Signer {
    pub(super) async fn log_in(refresh: &Refresh<'_>, config: &Oci, environment: &LoginEnvironment) -> Result<Signer> {
        match &config.api_key {
            Some(api_key) => Signer::for_user(api_key, Region::new(&config.region, environment)).await,
            None => Signer::for_instance(refresh, environment).await,
        }
    }

    async fn for_user(api_key: &OciApiKey, region: Region) -> Result<Signer> {
        let OciApiKey { tenancy, user, fingerprint, key_file, passphrase } = api_key;
        let key = rsa_key(key_file, read_file(key_file).await?.as_bytes(), &reveal(passphrase.as_ref()).await?)?;
        Ok(Signer { tenancy: tenancy.clone(), region, key_id: format!("{tenancy}/{user}/{fingerprint}"), key })
    }

    /// The instance's certificate gets a token for a new key. As in Prometheus, the region is that of the instance.
    async fn for_instance(refresh: &Refresh<'_>, environment: &LoginEnvironment) -> Result<Signer> {
        let base = environment.oci_metadata_url().ok_or(RestError::Login(cloud_login::Error::NoCredentials))?;
        let region =
            Region::new(&String::from_utf8_lossy(&metadata(refresh, &base, "instance/region").await?), environment);
        let mut pem = Vec::new();
        for path in ["identity/cert.pem", "identity/intermediate.pem", "identity/key.pem"] {
            pem.extend(metadata(refresh, &base, path).await?);
        }
        let file = KeyFile::parse(&pem, "").map_err(key_error(INSTANCE_KEY))?;
        let instance = Signer::for_certificate(&file, region)?;
        let generated = tokio::task::spawn_blocking(RsaKey::generate).await.unwrap_or(Err(KeyError::Rsa));
        let key = generated.map_err(key_error(INSTANCE_KEY))?;
        let certificates = Vec::from_iter(file.certificates.iter().map(|der| BASE64_STANDARD.encode(der)));
        let input = json!({
            "certificate": certificates[0],
            "intermediateCertificates": certificates[1..],
            "publicKey": BASE64_STANDARD.encode(key.public_key().map_err(key_error(INSTANCE_KEY))?),
            "fingerprintAlgorithm": "SHA256",
        });
        let of_region = || format!("https://auth.{}.{}", instance.region.name, instance.region.domain);
        let url = with_path(&environment.get("OCI_SDK_AUTH_CLIENT_REGION_URL").unwrap_or_else(of_region), "v1/x509");
        let request = instance.sign(&url, Some(input.to_string()))?;
        let response = refresh.json(&request).await?;
        let token = response["token"].as_str().ok_or_else(|| request.error(RestResponseError::Field("token")))?;
        Ok(Signer { key_id: format!("ST${token}"), key, ..instance })
    }

    /// Fails if the file has no certificate.
    fn for_certificate(file: &KeyFile, region: Region) -> Result<Signer> {
        let subject = file.subject_values().map_err(key_error(INSTANCE_KEY))?;
        let tenancy = subject.iter().find_map(|value| value.strip_prefix("opc-tenant:"));
        let tenancy = tenancy
            .ok_or_else(|| RefreshError::Setting("the certificate of the instance names no tenancy".to_owned()))?;
        let fingerprint =
            Vec::from_iter(sha256(&file.certificates[0]).iter().map(|byte| format!("{byte:02x}"))).join(":");
        let key = file.rsa_key().map_err(key_error(INSTANCE_KEY))?;
        Ok(Signer {
            tenancy: tenancy.to_owned(),
            region,
            key_id: format!("{tenancy}/fed-x509-sha256/{fingerprint}"),
            key,
        })
    }

    pub(super) fn get<'a>(&self, url: &'a str) -> Result<RestRequest<'a>> {
        self.sign(url, None)
    }

    /// Source: "Request Signatures" in Oracle's documentation.
    fn sign<'a>(&self, url: &'a str, body: Option<String>) -> Result<RestRequest<'a>> {
        let (origin, path) = split_at_path(url);
        let now = Duration::from_millis(process::clock::now().0.try_into().unwrap_or_default());
        let mut signed = vec![
            ("date", httpdate::fmt_http_date(UNIX_EPOCH + now)),
            ("(request-target)", format!("{} {path}", if body.is_some() { "post" } else { "get" })),
        ];
        match &body {
            None => signed.push(("host", origin.rsplit('/').next().unwrap_or_default().to_owned())),
            // The only request with a body is that for a token, whose signature has no host.
            Some(body) => signed.extend([
                ("content-length", body.len().to_string()),
                ("content-type", "application/json".to_owned()),
                ("x-content-sha256", BASE64_STANDARD.encode(sha256(body.as_bytes()))),
            ]),
        }
        let message = Vec::from_iter(signed.iter().map(|(name, value)| format!("{name}: {value}"))).join("\n");
        let signature =
            self.key.sign(SignatureAlgorithm::Rs256, message.as_bytes()).map_err(key_error("sign a request"))?;
        let authorization = format!(
            r#"Signature version="1",headers="{}",keyId="{}",algorithm="rsa-sha256",signature="{}""#,
            Vec::from_iter(signed.iter().map(|(name, _)| *name)).join(" "),
            self.key_id,
            BASE64_STANDARD.encode(signature),
        );
        // The HTTP client sends the host and the length itself.
        let mut sent = Vec::from_iter(signed.iter().map(|(name, value)| (*name, value.as_str())));
        sent.retain(|(name, _)| !matches!(*name, "(request-target)" | "host" | "content-length"));
        sent.push(("authorization", &authorization));
        Ok(RestRequest { url, headers: headers(&sent)?, body: body.map(Into::into) })
    }
}

async fn metadata(refresh: &Refresh<'_>, base: &str, path: &str) -> Result<Vec<u8>> {
    let headers = headers(&[("authorization", "Bearer Oracle"), ("accept", "*/*")])?;
    Ok(refresh.client.send(&RestRequest { url: &with_path(base, path), headers, body: None }).await?.body)
}
