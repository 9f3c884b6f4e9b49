//! Tokens of Microsoft Entra ID.

use config::Secret;
use config::cloud_login::{AZURE_TOKEN_FILE, AzureCertificate, AzureCloud, AzureIdentity};
use object_store::azure::{AzureCredentialProvider, MicrosoftAzureBuilder, authority_hosts};

use crate::requests::{LoginTransport, RequestOverride};
use crate::{Error, LoginEnvironment};

/// The tokens of an identity for `scope`. Sends no request yet.
pub fn azure_tokens(
    identity: &AzureIdentity,
    cloud: AzureCloud,
    scope: &str,
    environment: &LoginEnvironment,
) -> Result<AzureCredentialProvider, Error> {
    let authority = environment.get("AZURE_AUTHORITY_HOST").unwrap_or_else(|| authority(cloud).to_owned());
    let change = match identity {
        AzureIdentity::Certificate(certificate) => {
            RequestOverride::AzureCertificate(scope.to_owned(), certificate.clone())
        }
        _ => RequestOverride::AzureScope(scope.to_owned()),
    };
    // `object_store` creates credential providers only as part of a store. The store itself is never used.
    let builder = MicrosoftAzureBuilder::new()
        .with_account("unused")
        .with_container_name("unused")
        .with_authority_host(authority.trim_end_matches('/'))
        .with_http_connector(LoginTransport::new(environment, change)?)
        .with_retry(LoginTransport::retry());
    let builder = match identity {
        AzureIdentity::Environment { tenant_id } => {
            return azure_tokens(
                &identity_from_environment(tenant_id.clone(), environment)?,
                cloud,
                scope,
                environment,
            );
        }
        AzureIdentity::WorkloadOfEnvironment => {
            let ids = environment.get("AZURE_CLIENT_ID").zip(environment.get("AZURE_TENANT_ID"));
            let (client_id, tenant_id) = ids.ok_or(Error::Incomplete("a workload identity"))?;
            let identity = AzureIdentity::Workload { client_id, tenant_id, token_file: None };
            return azure_tokens(&identity, cloud, scope, environment);
        }
        AzureIdentity::Application { client_id, tenant_id, secret } => {
            builder.with_client_secret_authorization(client_id, secret.reveal(), tenant_id)
        }
        AzureIdentity::Certificate(certificate) => {
            builder.with_client_secret_authorization(&certificate.client_id, "unused", &certificate.tenant_id)
        }
        AzureIdentity::Workload { client_id, tenant_id, token_file } => {
            let file = token_file.clone().or_else(|| environment.get("AZURE_FEDERATED_TOKEN_FILE"));
            let builder = builder.with_client_id(client_id).with_tenant_id(tenant_id);
            builder.with_federated_token_file(file.as_deref().unwrap_or(AZURE_TOKEN_FILE))
        }
        AzureIdentity::Managed { client_id } => {
            let builder = client_id.iter().fold(builder, MicrosoftAzureBuilder::with_client_id);
            match environment.get("IDENTITY_ENDPOINT") {
                Some(endpoint) => builder.with_msi_endpoint(endpoint),
                None if environment.has_metadata_service => builder,
                None => return Err(Error::NoCredentials),
            }
        }
    };
    Ok(builder.build()?.credentials().clone())
}

/// The scope of Azure Monitor. Source: `storage/remote/azuread` of Prometheus.
pub(crate) fn monitor_scope(cloud: AzureCloud) -> &'static str {
    match cloud {
        AzureCloud::Public => "https://monitor.azure.com//.default",
        AzureCloud::China => "https://monitor.azure.cn//.default",
        AzureCloud::Government => "https://monitor.azure.us//.default",
    }
}

/// The scope of Azure Resource Manager.
pub fn resource_manager_scope(cloud: AzureCloud) -> String {
    format!("{}//.default", resource_manager(cloud))
}

pub(crate) fn resource_manager(cloud: AzureCloud) -> &'static str {
    match cloud {
        AzureCloud::Public => "https://management.azure.com",
        AzureCloud::China => "https://management.chinacloudapi.cn",
        AzureCloud::Government => "https://management.usgovcloudapi.net",
    }
}

fn authority(cloud: AzureCloud) -> &'static str {
    match cloud {
        AzureCloud::Public => authority_hosts::AZURE_PUBLIC_CLOUD,
        AzureCloud::China => authority_hosts::AZURE_CHINA,
        AzureCloud::Government => authority_hosts::AZURE_GOVERNMENT,
    }
}

/// Selects the identity in the order of Azure's SDKs: an application's secret, its certificate, a pod's service
/// account, the managed identity.
fn identity_from_environment(
    tenant_id: Option<String>,
    environment: &LoginEnvironment,
) -> Result<AzureIdentity, Error> {
    let client_id = environment.get("AZURE_CLIENT_ID");
    let ids = client_id.clone().zip(tenant_id.or_else(|| environment.get("AZURE_TENANT_ID")));
    if let Some(secret) = environment.get("AZURE_CLIENT_SECRET") {
        let (client_id, tenant_id) = ids.ok_or(Error::Incomplete("AZURE_CLIENT_SECRET"))?;
        return Ok(AzureIdentity::Application { client_id, tenant_id, secret: Secret::new(secret) });
    }
    if let Some(file) = environment.get("AZURE_CLIENT_CERTIFICATE_PATH") {
        let (client_id, tenant_id) = ids.ok_or(Error::Incomplete("AZURE_CLIENT_CERTIFICATE_PATH"))?;
        let password = Secret::new(environment.get("AZURE_CLIENT_CERTIFICATE_PASSWORD").unwrap_or_default());
        let chain = environment.get("AZURE_CLIENT_SEND_CERTIFICATE_CHAIN");
        let sends_chain = chain.is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
        let certificate = AzureCertificate { client_id, tenant_id, file, key_file: None, password, sends_chain };
        return Ok(AzureIdentity::Certificate(Box::new(certificate)));
    }
    if environment.get("AZURE_FEDERATED_TOKEN_FILE").is_some() {
        let (client_id, tenant_id) = ids.ok_or(Error::Incomplete("AZURE_FEDERATED_TOKEN_FILE"))?;
        return Ok(AzureIdentity::Workload { client_id, tenant_id, token_file: None });
    }
    Ok(AzureIdentity::Managed { client_id })
}
