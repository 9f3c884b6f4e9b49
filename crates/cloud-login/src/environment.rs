//! The environment variables that the SDKs of the clouds read.

use std::collections::HashMap;

use config::cloud_login::AzureCloud;

const VARIABLES: [&str; 21] = [
    "AZURE_AUTHORITY_HOST",
    "AZURE_CLIENT_CERTIFICATE_PASSWORD",
    "AZURE_CLIENT_CERTIFICATE_PATH",
    "AZURE_CLIENT_ID",
    "AZURE_CLIENT_SECRET",
    "AZURE_CLIENT_SEND_CERTIFICATE_CHAIN",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_RESOURCE_MANAGER_ENDPOINT",
    "AZURE_TENANT_ID",
    "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE",
    "GCE_METADATA_HOST",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "HOME",
    "IDENTITY_ENDPOINT",
    "OCI_DEFAULT_REALM",
    "OCI_METADATA_BASE_URL",
    "OCI_SDK_AUTH_CLIENT_REGION_URL",
    "STACKIT_CREDENTIALS_PATH",
    "STACKIT_PRIVATE_KEY",
    "STACKIT_PRIVATE_KEY_PATH",
    "STACKIT_TOKEN_BASEURL",
];

/// The environment variables that concern cloud logins. Empty variables count as unset. The default has no variables
/// and no metadata service.
#[derive(Clone, Default)]
pub struct LoginEnvironment {
    pub(crate) aws: crate::aws::AwsEnvironment,
    variables: HashMap<&'static str, String>,
    /// Whether requests may be sent to the metadata service at its usual address.
    pub(crate) has_metadata_service: bool,
}

impl LoginEnvironment {
    /// `variable` reads an environment variable.
    pub fn read(variable: &dyn Fn(&str) -> Option<String>) -> LoginEnvironment {
        let pair = |name| Some((name, variable(name).filter(|value| !value.is_empty())?));
        LoginEnvironment {
            aws: crate::aws::AwsEnvironment::read(variable),
            variables: VARIABLES.into_iter().filter_map(pair).collect(),
            has_metadata_service: true,
        }
    }

    /// The URL of Azure Resource Manager, without a slash at its end.
    pub fn resource_manager_url(&self, cloud: AzureCloud) -> String {
        self.url("AZURE_RESOURCE_MANAGER_ENDPOINT", crate::azure::resource_manager(cloud))
    }

    /// The URL of Google's Compute Engine API, without a slash at its end.
    pub fn compute_engine_url(&self) -> String {
        self.url("CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE", "https://compute.googleapis.com/compute/v1")
    }

    /// The URL of Oracle Cloud's instance metadata, if requests may be sent there.
    pub fn oci_metadata_url(&self) -> Option<String> {
        self.has_metadata_service.then(|| self.url("OCI_METADATA_BASE_URL", "http://169.254.169.254/opc/v2"))
    }

    fn url(&self, variable: &str, default: &str) -> String {
        self.get(variable).as_deref().unwrap_or(default).trim_end_matches('/').to_owned()
    }

    /// `name` must be a variable that [`LoginEnvironment::read`] reads.
    pub fn get(&self, name: &str) -> Option<String> {
        debug_assert!(VARIABLES.contains(&name), "{name} is not read");
        self.variables.get(name).cloned()
    }
}
