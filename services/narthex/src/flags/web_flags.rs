//! Flags of the HTTP listener, of every role.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use proto::v1::UnusedFlag;
use regexp::Regexp;

use super::duration;

const ANY_ORIGIN: &str = ".*";

#[derive(Args, Debug, Clone)]
pub(crate) struct WebFlags {
    /// Address to listen on for HTTP. Repeatable.
    #[arg(long = "web.listen-address", value_name = "HOST:PORT", default_value = "0.0.0.0:9090")]
    #[arg(value_parser = super::listen_address::listen_address)]
    pub(crate) listen_addresses: Vec<String>,
    /// TLS, basic authentication and HTTP headers, in Prometheus' format.
    #[arg(long = "web.config.file", value_name = "FILE")]
    pub(crate) web_config_file: Option<PathBuf>,
    /// Serve the status codes of /-/healthy and /-/ready without authentication.
    #[arg(long = "web.public-probes")]
    pub(crate) public_probes: bool,
    /// Timeout for reading a request's headers, and separately for reading its body.
    #[arg(long = "web.read-timeout", value_name = "DURATION", default_value = "5m", value_parser = duration)]
    pub(crate) read_timeout: Duration,
    /// Maximum concurrent connections per listen address; 0 derives it from the open file and memory limits.
    #[arg(long = "web.max-connections", value_name = "N", default_value_t = 0)]
    pub(crate) max_connections: usize,
    /// The URL under which users reach this server, for links. If it has a path, everything is also served below that path.
    #[arg(long = "web.external-url", value_name = "URL")]
    pub(crate) external_url: Option<String>,
    /// Path prefix for all routes. Nothing is served outside it.
    #[arg(long = "web.route-prefix", value_name = "PATH")]
    pub(crate) route_prefix: Option<String>,
    /// Title of the web UI.
    #[arg(long = "web.page-title", value_name = "TEXT", default_value = web_ui::TITLE)]
    pub(crate) page_title: String,
    /// Regular expression for the origins of web pages that may read the API. Unless it is the default, they may also write.
    #[arg(long = "web.cors.origin", value_name = "REGEX", default_value = ANY_ORIGIN)]
    cors_origin: String,
    /// Comma-separated origins that may embed the web UI in a frame; * for all.
    #[arg(long = "web.frame-ancestors", value_name = "ORIGINS", value_delimiter = ',')]
    frame_ancestors: Vec<web_ui::FrameAncestor>,
    /// Serve CPU and memory profiles to operators under /debug/pprof.
    #[arg(long = "web.enable-pprof")]
    pub(crate) enable_pprof: bool,
    /// For the status pages.
    #[arg(skip)]
    pub(crate) given: GivenFlags,
}

/// The flags that are on the command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct GivenFlags {
    /// The flags with an effect, by their names in `/api/v1/status/flags`.
    pub(crate) names: Vec<String>,
    pub(crate) without_effect: Vec<UnusedFlag>,
}

impl GivenFlags {
    /// The report for the leader, which knows whether another node uses a flag.
    pub(crate) fn report(&self) -> proto::v1::GivenFlags {
        proto::v1::GivenFlags { used: self.names.clone(), unused: self.without_effect.clone() }
    }
}

impl WebFlags {
    pub(crate) fn page(&self) -> web_ui::PageSettings {
        web_ui::PageSettings { title: self.page_title.clone(), frame_ancestors: self.frame_ancestors.clone() }
    }

    pub(crate) fn cors_origin(&self) -> anyhow::Result<Regexp> {
        Regexp::matcher(&self.cors_origin).context("parse --web.cors.origin")
    }

    /// Whether pages of an origin may change something: those of the external URL, and those that the user has named.
    pub(crate) fn trusted_origins(&self) -> anyhow::Result<impl Fn(&str) -> bool + Send + Sync + use<>> {
        let named = (self.cors_origin != ANY_ORIGIN).then_some(self.cors_origin()?);
        let own = format!("{}/", self.external_url());
        Ok(move |origin: &str| {
            own.starts_with(&format!("{origin}/")) || named.as_ref().is_some_and(|named| named.is_match(origin))
        })
    }

    /// The URL for links to this server. By default it has the host's name, as in Prometheus.
    pub(crate) fn external_url(&self) -> String {
        match self.external_url.as_deref().filter(|url| !url.is_empty()) {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => {
                let listen = self.listen_addresses.first().map_or("", String::as_str);
                format!("http://{}", server::reachable_address(listen))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::command_line::{Command, CommandLine};

    fn check(flags: &[&str], expected: &str) {
        let line = CommandLine::try_parse_from(["narthex", "all"].iter().chain(flags)).unwrap();
        let Command::All(all) = line.command else { panic!("not `all`") };
        assert_eq!(all.web.external_url(), expected, "{flags:?}");
    }

    #[test]
    fn links_lead_to_the_external_url_or_to_the_host() {
        let host = server::host_name();
        check(&[], &format!("http://{}:9090", host.trim()));
        check(&["--web.listen-address=:7", "--web.listen-address=:8"], &format!("http://{}:7", host.trim()));
        check(&["--web.listen-address=127.0.0.1:7", "--web.external-url="], "http://127.0.0.1:7");
        check(&["--web.external-url=https://a.example/prometheus/"], "https://a.example/prometheus");
    }
}
