//! `sigv4`, `azuread` and `google_iam`: how a client logs in to the services of a cloud.

use crate::raw::remote::{RawRemoteWrite, RawSigV4};
use crate::scrape_config::given;
use crate::secret::Secret;

/// The service that requests are signed for by default: Amazon Managed Service for Prometheus.
const AWS_SERVICE: &str = "aps";
/// The default file into which Azure's webhook writes the token of a service account.
pub const AZURE_TOKEN_FILE: &str = "/var/run/secrets/azure/tokens/azure-identity-token";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloudLogin {
    SigV4(SigV4),
    AzureAd(AzureAd),
    /// Without the key of a service account, the default credentials of the machine are used.
    GoogleIam {
        credentials_file: Option<String>,
    },
}

/// Settings for AWS Signature Version 4. Fields that are `None` come from the environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigV4 {
    pub region: Option<String>,
    /// Access key and secret key.
    pub keys: Option<(String, Secret)>,
    pub profile: Option<String>,
    pub role_arn: Option<String>,
    pub external_id: Option<String>,
    pub use_fips_sts_endpoint: bool,
    pub service: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AzureAd {
    pub identity: AzureIdentity,
    pub cloud: AzureCloud,
    /// `None` means Azure Monitor in `cloud`.
    pub scope: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AzureCloud {
    Public,
    China,
    Government,
}

/// The identity that requests tokens from Microsoft Entra ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AzureIdentity {
    /// A managed identity of the machine. Without `client_id`, the system-assigned identity is used.
    Managed { client_id: Option<String> },
    /// A Kubernetes service account. Without `token_file`, the environment names the file.
    Workload { client_id: String, tenant_id: String, token_file: Option<String> },
    /// A Kubernetes service account that only environment variables describe.
    WorkloadOfEnvironment,
    /// An application with its secret.
    Application { client_id: String, tenant_id: String, secret: Secret },
    /// An application with its certificate.
    Certificate(Box<AzureCertificate>),
    /// The identity that environment variables describe, as in Azure's SDKs.
    Environment { tenant_id: Option<String> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AzureCertificate {
    pub client_id: String,
    pub tenant_id: String,
    /// In the format PEM or PKCS #12.
    pub file: String,
    /// The private key as PEM, if `file` lacks it.
    pub key_file: Option<String>,
    pub password: Secret,
    /// Whether requests include the certificates, for authentication by subject name and issuer.
    pub sends_chain: bool,
}

impl CloudLogin {
    pub(crate) fn from_remote_write(raw: &RawRemoteWrite) -> Option<CloudLogin> {
        let sigv4 = raw.sigv4.as_ref().map(SigV4::from_raw).map(CloudLogin::SigV4);
        let azure = raw.azuread.as_ref().and_then(|raw| raw.login()).map(CloudLogin::AzureAd);
        let google =
            raw.google_iam.as_ref().map(|raw| CloudLogin::GoogleIam { credentials_file: given(&raw.credentials_file) });
        sigv4.or(azure).or(google)
    }
}

impl SigV4 {
    pub(crate) fn from_raw(raw: &RawSigV4) -> SigV4 {
        SigV4 {
            region: given(&raw.region),
            keys: given(&raw.access_key).map(|key| (key, raw.secret_key.clone())),
            profile: given(&raw.profile),
            role_arn: given(&raw.role_arn),
            external_id: given(&raw.external_id),
            use_fips_sts_endpoint: raw.use_fips_sts_endpoint,
            service: given(&raw.service_name).unwrap_or_else(|| AWS_SERVICE.to_owned()),
        }
    }
}
