//! `narthex tool check healthy`, `ready` and `service-discovery`: the command line, and running the discovery.

use std::io;
use std::time::Duration;

use clap::Args;
use config::ScrapeConfig;
use discovery::{Discovery, TargetGroups};
use tool::check_discovery::{self, DiscoveredTarget};
use tool::check_server::{self, Probe};
use tool::{CommandOutcome, Console};

use super::connection::ConnectionFlags;
use crate::environment;
use crate::flags::duration;

/// The timeout of promtool.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args, Debug, Clone)]
pub(super) struct CheckServer {
    /// The server's URL.
    #[arg(long = "url", value_name = "URL", default_value = "http://localhost:9090")]
    url: String,
    #[command(flatten)]
    connection: ConnectionFlags,
}

#[derive(Args, Debug, Clone)]
pub(super) struct CheckDiscovery {
    /// The configuration.
    #[arg(value_name = "FILE")]
    file: String,
    /// The name of the job.
    #[arg(value_name = "JOB")]
    job: String,
    /// Maximum time to wait for the results of every service discovery mechanism.
    #[arg(long = "timeout", value_name = "DURATION", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// Replace %{NAME} in the values of the configuration with the environment variable NAME.
    #[arg(long = "config.expand-env")]
    expand_env: bool,
}

impl CheckServer {
    pub(super) fn run(&self, probe: Probe, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        self.connection.with(&[], PROBE_TIMEOUT, console, |connection, console| {
            check_server::run(&self.url, probe, &|call| connection.send(call), console)
        })
    }
}

impl CheckDiscovery {
    pub(super) fn run(&self, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let variable: config::EnvironmentLookup<'_> = &environment::variable;
        let Some(job) =
            check_discovery::job(&self.file, &self.job, variable, self.expand_env.then_some(variable), console)?
        else {
            return Ok(CommandOutcome::Failed);
        };
        let rules = match relabel::compile(&job.relabel_configs) {
            Ok(rules) => rules,
            Err(problem) => return console.fail(problem),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let known = match runtime.block_on(self.discover(&job)) {
            Ok(known) => known,
            Err(problem) => return console.fail(format!("Could not create new discoverer {problem}")),
        };
        runtime.shutdown_background();
        if !known.is_complete {
            writeln!(console.err, "  WARNING: service discovery has not finished in time, so targets may be missing")?;
        }
        let targets = known.groups.iter().flat_map(|group| group.targets.iter().map(move |target| (target, group)));
        let found = targets.map(|(target, group)| {
            let (discovered, relabeled) = scraper::relabel_target(target, group, &job, &rules);
            let error = relabeled.as_ref().err().map(ToString::to_string);
            DiscoveredTarget { discovered, relabeled: relabeled.unwrap_or_default(), error }
        });
        check_discovery::print(found.collect(), console)
    }

    async fn discover(&self, job: &ScrapeConfig) -> anyhow::Result<TargetGroups> {
        let discovery = Discovery::start(&job.service_discoveries, &environment::discovery())?;
        let mut known = discovery.known();
        // Cancel-safe because it only waits.
        drop(tokio::time::timeout(self.timeout, known.wait_for(|known| known.is_complete)).await);
        Ok(known.borrow().clone())
    }
}
