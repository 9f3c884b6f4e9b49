//! Finds settings by which a job uses files or credentials of the Narthex process. With these, the author of an object
//! could have them sent to any address.

use serde_json::Value;

/// Settings whose keys the user chooses, and whose values are only text.
const WITH_OWN_KEYS: [&str; 5] = ["endpoint_params", "labels", "node_meta", "params", "proxy_connect_header"];

/// The credentials of the process that jobs can use without naming them.
#[derive(Clone, Debug, Default)]
pub(super) struct AmbientAccess {
    /// The file by which the jobs of all objects reach the API server.
    pub(super) kubeconfig: Option<String>,
    pub(super) has_consul_token: bool,
}

/// The first such setting of a job, for a message. The job is checked in its final form, so that no way of writing an
/// object gets around the check.
pub(super) fn local_access(job: &Value, process: &AmbientAccess) -> Option<String> {
    find("", job, process)
}

fn find(parent: &str, value: &Value, process: &AmbientAccess) -> Option<String> {
    let settings = match value {
        Value::Array(items) => return items.iter().find_map(|item| find(parent, item, process)),
        Value::Object(settings) => settings,
        _ => return None,
    };
    // A Secret can have an empty text, which is like no setting.
    let has = |name: &str| settings.get(name).is_some_and(|value| *value != "");
    if parent == "openstack_sd_configs" && !has("identity_endpoint") {
        return Some("openstackSDConfigs without identityEndpoint, which uses the login of Narthex".to_owned());
    }
    let has_own_account = has("access_key") && has("secret_key") && has("region") && !has("profile");
    let mechanism = parent.strip_suffix("_sd_configs").unwrap_or_default();
    if matches!(mechanism, "aws" | "ecs" | "elasticache" | "lightsail" | "msk" | "rds") && !has_own_account {
        return Some(format!("{parent} with a profile or without keys and region, which uses those of Narthex"));
    }
    if matches!(mechanism, "oci" | "stackit") {
        return Some(format!("{parent}, which can use keys of Narthex"));
    }
    if parent == "consul_sd_configs" && process.has_consul_token && !has("token") {
        return Some("consulSDConfigs without tokenRef, which sends the Consul token of Narthex".to_owned());
    }
    if parent == "ec2_sd_configs" && !(has("access_key") && has("secret_key")) && (has("endpoint") || has("profile")) {
        return Some("ec2SDConfigs with endpoint or profile, which uses the AWS credentials of Narthex".to_owned());
    }
    // The author's proxy would see the token.
    let has_own_secret = settings.get("authentication_method").is_none_or(|method| method == "OAuth");
    if parent == "azure_sd_configs" && !has_own_secret && (has("proxy_url") || has("tls_config")) {
        return Some("azureSDConfigs with proxyUrl or tlsConfig, which sends the Azure token of Narthex".to_owned());
    }
    settings.iter().find_map(|(name, value)| {
        let is_socket = || value.as_str().is_some_and(|address| address.to_lowercase().starts_with("unix:"));
        match name.as_str() {
            _ if parent == "http_headers" => find("", value, process),
            "kubeconfig_file" if value.as_str() == process.kubeconfig.as_deref() => None,
            name if WITH_OWN_KEYS.contains(&name) => None,
            name if name == "files" || name.ends_with("_file") => Some(format!("the local file {value} ({name})")),
            "host" | "server" if is_socket() => Some(format!("the local socket {value}")),
            name => find(name, value, process),
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_sockets_and_credentials_of_the_process_are_found() {
        let process = AmbientAccess { kubeconfig: Some("/own".to_owned()), has_consul_token: true };
        for (job, expected) in [
            (json!({"bearer_token_file": "/a"}), r#"the local file "/a" (bearer_token_file)"#),
            (json!({"oauth2": {"tls_config": {"key_file": "/a"}}}), r#"the local file "/a" (key_file)"#),
            (json!({"file_sd_configs": [{"files": ["/a"]}]}), r#"the local file ["/a"] (files)"#),
            (json!({"http_headers": {"labels": {"files": ["/a"]}}}), r#"the local file ["/a"] (files)"#),
            (json!({"kubernetes_sd_configs": [{"kubeconfig_file": "/a"}]}), "the local file"),
            (json!({"docker_sd_configs": [{"host": "unix:///a"}]}), "the local socket"),
            (json!({"consul_sd_configs": [{"server": "c"}]}), "consulSDConfigs without tokenRef"),
            (json!({"openstack_sd_configs": [{"role": "instance"}]}), "openstackSDConfigs without"),
            (json!({"openstack_sd_configs": [{"identity_endpoint": "e"}]}), "none"),
            (json!({"lightsail_sd_configs": [{"access_key": "a", "secret_key": "", "region": "r"}]}), "lightsail_sd"),
            (json!({"lightsail_sd_configs": [{"access_key": "a", "secret_key": "s", "region": "r"}]}), "none"),
            (json!({"rds_sd_configs": [{"endpoint": "e"}]}), "rds_sd"),
            (json!({"oci_sd_configs": [{"auth": "instance_principal"}]}), "oci_sd"),
            (json!({"stackit_sd_configs": [{"private_key_path": "/a"}]}), "stackit_sd"),
            (json!({"scaleway_sd_configs": [{"secret_key_file": "/a"}]}), "the local file"),
            (json!({"ec2_sd_configs": [{"endpoint": "e"}]}), "ec2SDConfigs with endpoint"),
            (json!({"azure_sd_configs": [{"authentication_method": "SDK", "proxy_url": "p"}]}), "azureSDConfigs with"),
            (json!({"azure_sd_configs": [{"authentication_method": "SDK"}, {"proxy_url": "p"}]}), "none"),
            (json!({"kubernetes_sd_configs": [{"kubeconfig_file": "/own"}]}), "none"),
            (json!({"consul_sd_configs": [{"server": "c", "token": "t"}], "ec2_sd_configs": [{}]}), "none"),
            (json!({"params": {"files": ["a"]}, "static_configs": [{"labels": {"log_file": "a"}}]}), "none"),
        ] {
            let found = local_access(&job, &process).unwrap_or_else(|| "none".to_owned());
            assert!(found.starts_with(expected), "{job}: {found}");
        }
    }
}
