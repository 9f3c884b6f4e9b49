//! Signs requests according to a `sigv4` block.

use config::cloud_login::SigV4;
use httpclient::{HeaderMap, Method, UnsupportedOption};
use tokio::sync::OnceCell;

use crate::aws::{AssumedRole, AwsEnvironment, AwsIdentity, Credential, Credentials, Error};

pub struct Signer {
    credentials: Credentials,
    service: String,
    /// If the configuration has no region, the signer looks it up at the first request.
    region: OnceCell<String>,
}

impl Signer {
    /// Does no I/O. As in Prometheus, the client settings of the signed requests do not apply to STS.
    pub fn new(config: &SigV4, environment: &AwsEnvironment) -> Result<Signer, UnsupportedOption> {
        let identity = AwsIdentity {
            keys: config.keys.as_ref().map(|(id, secret)| Credential {
                access_key_id: id.clone(),
                secret_access_key: secret.reveal().to_owned(),
                ..Credential::default()
            }),
            profile: config.profile.clone(),
            role: config.role_arn.clone().map(|arn| AssumedRole { arn, external_id: config.external_id.clone() }),
        };
        let environment = &environment.clone().with_fips_sts(config.use_fips_sts_endpoint);
        let (http_client, proxies) = environment.http_client();
        Ok(Signer {
            credentials: Credentials::new(identity, environment, &http_client, &proxies)?,
            service: config.service.clone(),
            region: OnceCell::new_with(config.region.clone()),
        })
    }

    /// Adds a signature to the headers of a request.
    pub async fn sign(&self, method: Method, url: &str, headers: HeaderMap, body: &[u8]) -> Result<HeaderMap, Error> {
        let region = self.region.get_or_try_init(|| self.credentials.region()).await?;
        self.credentials.sign(method, &self.service, region, url, headers, body).await
    }
}
