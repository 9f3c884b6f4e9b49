//! What the binary reads from environment variables.

use config::Mask;
use discovery::{ConsulEnvironment, ServiceAccount};
use httpclient::EnvironmentProxy;
use parking_lot::RwLock;
use process::{Process, Timers};

/// The value of an environment variable.
#[expect(clippy::disallowed_methods, reason = "the binary alone reads the environment")]
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The variables that configurations have used. It is global, like the logger and the environment.
static EXPANDED: RwLock<Mask> = RwLock::new(Mask::new());

/// The value for a `%{NAME}` in the configuration. From now on, [`masked`] hides it.
pub(crate) fn expanded_variable(name: &str) -> Option<String> {
    variable(name).inspect(|value| EXPANDED.write().add(name, value))
}

/// Masks the values of [`expanded_variable`] in a log line or a problem's text.
pub(crate) fn masked(text: &str) -> String {
    EXPANDED.read().apply(text)
}

/// Creates the [`Process`]. End-to-end tests shorten its timers by a variable, which released versions ignore.
pub(crate) fn process(memory: limits::Memory) -> Process {
    let timers = if variable("NARTHEX_SHORT_TIMERS").is_some() { Timers::SHORT } else { Timers::default() };
    let process = Process { timers, ..Process::new(memory) };
    process.health.mask_with(masked);
    process.health.add_source(process::task::problems);
    process
}

/// End-to-end tests fix the time of day by a variable.
pub(crate) fn set_clock() {
    if let Some(by_ms) = variable("NARTHEX_CLOCK_BEHIND_MS").and_then(|text| text.parse().ok()) {
        process::clock::set_back(by_ms);
    }
}

/// The proxies that environment variables name.
pub(crate) fn proxies() -> EnvironmentProxy {
    EnvironmentProxy::read(&variable)
}

/// The header `User-Agent` of all HTTP requests.
pub(crate) fn user_agent() -> String {
    format!("Narthex/{}", env!("CARGO_PKG_VERSION"))
}

/// What discovery needs from the process.
pub(crate) fn discovery() -> discovery::Dependencies {
    let service = |part: &str| variable(&format!("KUBERNETES_SERVICE_{part}")).unwrap_or_default();
    discovery::Dependencies {
        environment: proxies(),
        user_agent: user_agent(),
        host_name: server::host_name(),
        service_account: ServiceAccount {
            host: service("HOST"),
            port: service("PORT"),
            folder: ServiceAccount::FOLDER.into(),
        },
        aws: Some(cloud_login::aws::AwsEnvironment::read(&variable)),
        logins: cloud_login::LoginEnvironment::read(&variable),
        openstack: config::discovery::KeystoneLogin::read(&variable),
        consul: ConsulEnvironment::read(&variable),
        ..discovery::Dependencies::default()
    }
}

/// The version and the commit, as in `0.4.0+1a2b3c4d`.
pub(crate) const BUILD: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("COMMIT"));

/// What a node reports about its binary.
pub(crate) fn binary() -> cluster::NodeBinary {
    cluster::NodeBinary { version: cluster::BinaryVersion::new(BUILD), ..cluster::NodeBinary::this() }
}
