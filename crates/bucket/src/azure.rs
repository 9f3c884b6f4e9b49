//! Creates the client of a container of Azure Blob Storage.

use std::sync::Arc;

use cloud_login::LoginEnvironment;
use config::cloud_login::AzureCloud;
use config::object_store::{AzureAccess, AzureConfig};
use object_store::StaticCredentialProvider;
use object_store::azure::{AzureAccessKey, AzureCredential, AzureCredentialProvider, MicrosoftAzureBuilder, split_sas};

use crate::client::{BucketClientSettings, BucketClients, ClientError, STALLED_AFTER, USUAL_PART_BYTES, check_url};

/// The scope of tokens for storage accounts, in all clouds.
const SCOPE: &str = "https://storage.azure.com/.default";

/// `variable` reads an environment variable.
pub(crate) fn stores(
    azure: &AzureConfig,
    prefix: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<BucketClients, ClientError> {
    check_url(&azure.url)?;
    let credentials = credentials(&azure.access, variable)?;
    let settings = BucketClientSettings {
        variable,
        url: &azure.url,
        prefix,
        http: &azure.http,
        retries_max: azure.retries_max,
        part_bytes: USUAL_PART_BYTES,
        stalled_after: STALLED_AFTER,
    };
    settings.stores(|requests, retry| {
        let builder = MicrosoftAzureBuilder::new()
            .with_account(&azure.account)
            .with_container_name(&azure.container)
            .with_endpoint(azure.url.clone())
            .with_credentials(credentials.clone())
            .with_http_connector(requests)
            .with_retry(retry);
        Ok(builder.build()?)
    })
}

fn credentials(
    access: &AzureAccess,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<AzureCredentialProvider, ClientError> {
    let credential = match access {
        AzureAccess::Key(key) => {
            AzureCredential::AccessKey(AzureAccessKey::try_new(key.reveal()).map_err(object_store::Error::from)?)
        }
        AzureAccess::Signature(signature) => AzureCredential::SASToken(split_sas(signature.reveal())?),
        AzureAccess::Token(identity) => {
            return Ok(cloud_login::azure_tokens(
                identity,
                AzureCloud::Public,
                SCOPE,
                &LoginEnvironment::read(variable),
            )?);
        }
    };
    Ok(Arc::new(StaticCredentialProvider::new(credential)))
}
