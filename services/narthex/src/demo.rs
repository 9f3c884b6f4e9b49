//! `narthex demo`: the command line. The crate `demo` implements it.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use config::HttpClientConfig;
use httpclient::{Client, EnvironmentProxy, HeaderMap};
use model::DurationMs;

use crate::flags::duration;
use crate::{environment, startup};

/// How long the canary waits for a paused node before it tries the next.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A chaos test breaks one node at a time, which must not stop the cluster. At the prompt, users may break more.
const CHAOS_DOWNTIME_MAX: Duration = Duration::from_secs(30);

#[derive(Args, Debug, Clone)]
pub(crate) struct DemoFlags {
    /// Run a chaos test instead of the prompt: break random nodes for this long, such as 2m, and exit with the canary's
    /// result.
    #[arg(long = "chaos", value_name = "DURATION", value_parser = duration)]
    chaos: Option<Duration>,
    /// Loopback address to listen on. The nodes use the free ports from this one upwards.
    #[arg(long = "web.listen-address", value_name = "IP:PORT", default_value = "127.0.0.1:9090")]
    address: SocketAddr,
}

pub(crate) fn run(&DemoFlags { chaos, address }: &DemoFlags) -> anyhow::Result<ExitCode> {
    ensure!(
        address.ip().is_loopback() && address.port() > 0,
        "--web.listen-address must be a loopback address with a port, because the demo has no passwords"
    );
    let binary = std::env::current_exe().context("find this binary")?;
    startup::block_on(async {
        let config = HttpClientConfig::parse("follow_redirects: false", "").expect("a valid configuration");
        let client = || Client::new(&config, &EnvironmentProxy::default(), &environment::user_agent());
        let canary = canary::Options {
            client: client()?,
            headers: HeaderMap::new(),
            grace: DurationMs::ZERO,
            timeout: TIMEOUT,
            downtime_max: chaos.map(|_| CHAOS_DOWNTIME_MAX),
        };
        let options = demo::Options { binary, address, chaos, client: client()?, canary };
        Ok(demo::run(options, startup::stop_signal()).await?.exit_code().into())
    })
}
