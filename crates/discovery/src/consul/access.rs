//! The address of Consul and the token for it. Source: `NewClient` of `github.com/hashicorp/consul/api`.

use config::{ConsulDiscovery, Secret};

/// The environment variables of Consul's clients. The configuration takes precedence over them.
#[derive(Clone, Debug, Default)]
pub struct ConsulEnvironment {
    token: Option<Secret>,
    token_file: Option<String>,
    pub(super) namespace: String,
    pub(super) partition: String,
}

#[derive(Debug, thiserror::Error)]
#[error("read CONSUL_HTTP_TOKEN_FILE {file}: {source}")]
pub(super) struct TokenFileError {
    file: String,
    source: std::io::Error,
}

impl ConsulEnvironment {
    /// `variable` reads an environment variable.
    pub fn read(variable: &dyn Fn(&str) -> Option<String>) -> ConsulEnvironment {
        let value = |name: &str| variable(name).filter(|value| !value.is_empty());
        ConsulEnvironment {
            token: value("CONSUL_HTTP_TOKEN").map(Secret::new),
            token_file: value("CONSUL_HTTP_TOKEN_FILE"),
            namespace: value("CONSUL_NAMESPACE").unwrap_or_default(),
            partition: value("CONSUL_PARTITION").unwrap_or_default(),
        }
    }

    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some() || self.token_file.is_some()
    }

    /// The token of a request; empty for none. The file is read each time, because its token may be renewed.
    pub(super) async fn token(&self, configured: &Secret) -> Result<Secret, TokenFileError> {
        match &self.token_file {
            _ if !configured.is_empty() => Ok(configured.clone()),
            Some(file) => match tokio::fs::read_to_string(file).await {
                Ok(text) => Ok(Secret::new(text.trim())),
                Err(source) => Err(TokenFileError { file: file.clone(), source }),
            },
            None => Ok(self.token.clone().unwrap_or_else(|| configured.clone())),
        }
    }
}

/// The path of the Unix socket that `server` names.
pub(super) fn socket(discovery: &ConsulDiscovery) -> Option<&str> {
    discovery.server.strip_prefix("unix://")
}

/// The URL prefix of the API's paths. `server` may have a scheme and a path; it never turns `scheme: https` off.
pub(super) fn base_url(discovery: &ConsulDiscovery) -> String {
    let ConsulDiscovery { server, scheme, path_prefix, .. } = discovery;
    let (scheme, address) = match server.split_once("://") {
        Some(("unix", _)) => ("http", "localhost"),
        Some(("http", address)) => (scheme.as_str(), address),
        Some(parts) => parts,
        None => (scheme.as_str(), server.as_str()),
    };
    let (host, prefix) = address.split_once('/').unwrap_or((address, path_prefix));
    format!("{scheme}://{host}/{}", prefix.trim_matches('/')).trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use config::{Defaults, ServiceDiscovery};

    use super::*;

    #[test]
    fn the_server_may_have_a_scheme_and_a_path() {
        for (settings, expected) in [
            ("server: 'c:8500'", "http://c:8500"),
            ("server: 'c:8500', scheme: https, path_prefix: /a/", "https://c:8500/a"),
            ("server: 'http://c:8500', path_prefix: a", "http://c:8500/a"),
            ("server: 'http://c:8500/', scheme: https", "https://c:8500"),
            ("server: 'https://c/b/', path_prefix: a", "https://c/b"),
            ("server: 'unix:///run/consul.sock'", "http://localhost"),
        ] {
            let yaml = format!("scrape_configs: [{{job_name: j, consul_sd_configs: [{{{settings}}}]}}]");
            let parsed = config::parse(&yaml, "/", &Defaults::default(), &|_| None).unwrap();
            let ServiceDiscovery::Consul(consul) = &parsed.scrape_configs[0].service_discoveries[0] else { panic!() };
            assert_eq!(base_url(consul), expected, "{settings}");
        }
    }

    #[tokio::test]
    async fn the_token_comes_from_configuration_file_or_variable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "of file\n").unwrap();
        let path = file.path().to_str().unwrap();
        for (configured, token_file, expected) in [
            ("own", path, "own"),
            ("", path, "of file"),
            ("", "", "of variable"),
            ("", "/nowhere", "read CONSUL_HTTP_TOKEN_FILE /nowhere"),
        ] {
            let variable =
                |name: &str| Some(if name.ends_with("FILE") { token_file } else { "of variable" }.to_owned());
            let token = ConsulEnvironment::read(&variable).token(&Secret::new(configured)).await;
            let token = token.map_or_else(|error| error.to_string(), |token| token.reveal().to_owned());
            assert!(token.starts_with(expected), "{token}");
        }
    }
}
