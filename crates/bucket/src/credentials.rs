//! Credentials for buckets whose file has none.

use std::sync::Arc;

use cloud_login::aws::{AwsEnvironment, AwsIdentity, Credentials};
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};

#[derive(Debug)]
struct Provider {
    credentials: Credentials,
    region: String,
}

/// The credentials of the environment. `variable` reads an environment variable. Nothing is requested yet.
pub(crate) fn provider(
    region: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> object_store::Result<AwsCredentialProvider> {
    let environment = AwsEnvironment::read(variable);
    let (http_client, proxies) = environment.http_client();
    let credentials = Credentials::new(AwsIdentity::default(), &environment, &http_client, &proxies).map_err(failed)?;
    Ok(Arc::new(Provider { credentials, region: region.to_owned() }))
}

#[async_trait::async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let found = self.credentials.current(&self.region).await.map_err(failed)?;
        let key_id = found.access_key_id;
        let secret_key = found.secret_access_key;
        let token = found.session_token;
        Ok(Arc::new(AwsCredential { key_id, secret_key, token }))
    }
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: Box::new(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_bucket_has_the_keys_of_the_environment() {
        let variable = |name: &str| match name {
            "AWS_EC2_METADATA_DISABLED" => Some("true".to_owned()),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" | "AWS_SESSION_TOKEN" => Some(name.to_owned()),
            _ => None,
        };
        let found = provider("us-east-1", &variable).unwrap().get_credential().await.unwrap();
        let expected = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", Some("AWS_SESSION_TOKEN"));
        assert_eq!((&*found.key_id, &*found.secret_key, found.token.as_deref()), expected);
    }
}
