//! `type: AZURE`. Source: `providers/azure` of thanos-io/objstore.

use model::DurationMs;

use super::{RawHttp, StoreHttp, at_least_zero};
use crate::cloud_login::AzureIdentity;
use crate::scrape_config::given;
use crate::secret::Secret;
use crate::yaml::record;

/// The domain of storage accounts in the public cloud.
const DOMAIN: &str = "core.windows.net";

/// A container of Azure Blob Storage.
#[derive(Clone, Debug, PartialEq)]
pub struct AzureConfig {
    /// Neither `account` nor `container` is empty.
    pub account: String,
    pub container: String,
    /// The URL of the account, without `/` at its end.
    pub url: String,
    pub access: AzureAccess,
    /// Maximum number of retries. 0 uses the default of the client.
    pub retries_max: u64,
    pub http: StoreHttp,
    /// Keys that are set but have no effect, for a warning.
    pub ignored: Vec<&'static str>,
}

/// How requests to a storage account are authorized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AzureAccess {
    /// A key of the account, in base64.
    Key(Secret),
    /// A shared access signature, as a query string.
    Signature(Secret),
    Token(AzureIdentity),
}

record! {
    pub(super) struct RawAzure as "azure.Config" in "azure.Config" [] {
        az_tenant_id: String = "az_tenant_id" [];
        client_id: String = "client_id" [];
        client_secret: Secret = "client_secret" [];
        storage_account: String = "storage_account" [];
        storage_account_key: Secret = "storage_account_key" [];
        storage_connection_string: Secret = "storage_connection_string" [];
        storage_create_container: bool = "storage_create_container" [];
        container: String = "container" [];
        endpoint: String = "endpoint" [];
        user_assigned_id: String = "user_assigned_id" [];
        max_retries: i64 = "max_retries" [];
        reader_config: RawReader = "reader_config" [];
        pipeline_config: RawPipeline = "pipeline_config" [];
        http_config: RawHttp = "http_config" [];
        msi_resource: String = "msi_resource" [];
    }
}

record! {
    pub(crate) struct RawReader as "azure.ReaderConfig" in "azure.ReaderConfig" [] {
        max_retry_requests: i64 = "max_retry_requests" [];
    }
}

record! {
    pub(crate) struct RawPipeline as "azure.PipelineConfig" in "azure.PipelineConfig" [] {
        max_tries: i64 = "max_tries" [];
        try_timeout: DurationMs = "try_timeout" [];
        retry_delay: DurationMs = "retry_delay" [];
        max_retry_delay: DurationMs = "max_retry_delay" [];
    }
}

impl RawAzure {
    pub(super) fn defaults() -> RawAzure {
        RawAzure { http_config: RawHttp::defaults(), ..RawAzure::default() }
    }

    pub(super) fn validate(&self) -> Result<AzureConfig, String> {
        self.check()?;
        let (account, url, access) = if self.storage_connection_string.is_empty() {
            let domain = given(&self.endpoint).unwrap_or_else(|| format!("blob.{DOMAIN}"));
            (self.storage_account.clone(), format!("https://{}.{domain}", self.storage_account), self.access())
        } else {
            self.connection()?
        };
        if url.contains('@') {
            return Err("endpoint must not contain a user or password; use storage_account_key".to_owned());
        }
        let pipeline = &self.pipeline_config;
        let set = [
            ("storage_create_container", self.storage_create_container),
            ("msi_resource", !self.msi_resource.is_empty()),
            ("reader_config.max_retry_requests", self.reader_config.max_retry_requests != 0),
            ("pipeline_config.try_timeout", pipeline.try_timeout != DurationMs::ZERO),
            ("pipeline_config.retry_delay", pipeline.retry_delay != DurationMs::ZERO),
            ("pipeline_config.max_retry_delay", pipeline.max_retry_delay != DurationMs::ZERO),
        ];
        Ok(AzureConfig {
            account,
            container: self.container.clone(),
            url: url.trim_end_matches('/').to_owned(),
            access,
            retries_max: at_least_zero(if pipeline.max_tries == 0 { self.max_retries } else { pipeline.max_tries }),
            http: self.http_config.settings(),
            ignored: self.http_config.ignored_with(&set),
        })
    }

    fn check(&self) -> Result<(), String> {
        let application = [&*self.az_tenant_id, &*self.client_id, self.client_secret.reveal()].map(str::is_empty);
        let has_key = !self.storage_account_key.is_empty();
        let has_string = !self.storage_connection_string.is_empty();
        let has_other = has_key || has_string || !self.client_id.is_empty();
        let faults = [
            (self.storage_account.is_empty(), "storage_account is required but not configured"),
            (self.container.is_empty(), "no container specified"),
            (has_key && has_string, "storage_account_key and storage_connection_string cannot both be set"),
            (
                has_other && !self.user_assigned_id.is_empty(),
                "user_assigned_id cannot be set with storage_account_key, storage_connection_string or client_id",
            ),
            (
                application.contains(&true) && application.contains(&false),
                "az_tenant_id, client_id, and client_secret must be set together",
            ),
        ];
        faults.into_iter().find(|(is_fault, _)| *is_fault).map_or(Ok(()), |(_, text)| Err(text.to_owned()))
    }

    fn access(&self) -> AzureAccess {
        if !self.storage_account_key.is_empty() {
            return AzureAccess::Key(self.storage_account_key.clone());
        }
        AzureAccess::Token(match (given(&self.client_id), given(&self.user_assigned_id)) {
            (Some(client_id), _) => AzureIdentity::Application {
                client_id,
                tenant_id: self.az_tenant_id.clone(),
                secret: self.client_secret.clone(),
            },
            (None, Some(client_id)) => AzureIdentity::Managed { client_id: Some(client_id) },
            (None, None) => AzureIdentity::Environment { tenant_id: None },
        })
    }

    /// Account, URL and access of the connection string. The error does not show the string.
    fn connection(&self) -> Result<(String, String, AzureAccess), String> {
        let pairs = || self.storage_connection_string.reveal().split(';').filter_map(|pair| pair.split_once('='));
        let value = |name: &str| pairs().find(|(of, _)| of.trim() == name).and_then(|(_, value)| given(value.trim()));
        let account = value("AccountName").unwrap_or_else(|| self.storage_account.clone());
        let url = value("BlobEndpoint").unwrap_or_else(|| {
            let scheme = value("DefaultEndpointsProtocol").unwrap_or_else(|| "https".to_owned());
            format!("{scheme}://{account}.blob.{}", value("EndpointSuffix").as_deref().unwrap_or(DOMAIN))
        });
        let key = value("AccountKey").map(Secret::new).map(AzureAccess::Key);
        let access = key.or_else(|| value("SharedAccessSignature").map(Secret::new).map(AzureAccess::Signature));
        let access = access.ok_or("storage_connection_string has neither AccountKey nor SharedAccessSignature")?;
        Ok((account, url, access))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object_store::{BucketBackend, parse_object_store};

    #[test]
    fn url_and_access_are_those_that_thanos_chooses() {
        let public = "https://a.blob.core.windows.net";
        let key = || AzureAccess::Key(Secret::new("hunter2=="));
        let application =
            AzureIdentity::Application { client_id: "c".into(), tenant_id: "t".into(), secret: Secret::new("hunter2") };
        for (text, url, access) in [
            ("", public, AzureAccess::Token(AzureIdentity::Environment { tenant_id: None })),
            ("user_assigned_id: u", public, AzureAccess::Token(AzureIdentity::Managed { client_id: Some("u".into()) })),
            ("az_tenant_id: t, client_id: c, client_secret: hunter2", public, AzureAccess::Token(application)),
            ("storage_account_key: hunter2==, endpoint: blob.example", "https://a.blob.example", key()),
            (
                "storage_connection_string: 'AccountName=b;AccountKey=hunter2==;EndpointSuffix=example'",
                "https://b.blob.example",
                key(),
            ),
            (
                "storage_connection_string: 'BlobEndpoint=http://h:1/a/;SharedAccessSignature=sv=1&sig=hunter2'",
                "http://h:1/a",
                AzureAccess::Signature(Secret::new("sv=1&sig=hunter2")),
            ),
        ] {
            let text = format!("type: AZURE\nconfig: {{storage_account: a, container: c, {text}}}");
            let BucketBackend::Azure(azure) = parse_object_store(&text).unwrap().bucket else { panic!("{text}") };
            assert_eq!((azure.url.as_str(), &azure.access), (url, &access), "{text}");
            assert!(!format!("{azure:?}").contains("hunter2"));
        }
    }
}
