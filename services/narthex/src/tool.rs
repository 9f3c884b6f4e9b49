//! `narthex tool`: the command line of promtool's commands. The crate `tool` implements them.

mod accept_bucket;
mod backfill;
mod backup;
mod canary;
mod certificate;
mod changes;
mod compare;
mod connection;
mod edit_promql;
mod export;
mod help;
mod import;
mod manual;
mod preview;
mod probes;
mod push;
mod query;
mod removals;
pub(crate) mod senders;
mod sql_view;
mod token;
mod tsdb;
mod usage;

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::process::ExitCode;

use active_config::SupportedParts;
use clap::{Args, Subcommand, ValueEnum};
use config::rule_files::UnknownKeys;
use model::DurationMs;
use process::clock;
use promql::ParseOptions;
use rules::LoadOptions;
use server::WebError;
use tool::check_config::{self, ConfigChecks, TargetChecks};
use tool::check_metrics::{self, MetricChecks};
use tool::check_rules::{self, RuleLint};
use tool::check_server::Probe;
use tool::test_rules::{self, TestOptions};
use tool::{CommandOutcome, Console};
use tool::{check_tenants, check_web_config};

use crate::environment;
use crate::flags::model_duration;

#[derive(Args, Debug, Clone)]
#[command(help_template = help::template())]
pub(crate) struct Tool {
    #[command(subcommand)]
    task: Task,
    /// Comma-separated PromQL features to enable.
    #[arg(long = "enable-feature", value_name = "NAME,…", value_delimiter = ',', global = true)]
    enable_feature: Vec<String>,
    /// Accepted for compatibility: all commands work without it.
    #[arg(long = "experimental", global = true)]
    experimental: bool,
}

#[derive(Subcommand, Debug, Clone)]
enum Task {
    /// Lets a cluster continue with a bucket that lacks some or all of its blocks.
    AcceptBucket(accept_bucket::AcceptBucketFlags),
    /// Lets a cluster compact and expire unowned imported blocks, or those of a lost cluster.
    Adopt(import::AdoptFlags),
    /// Backfills recording rules into a running server.
    Backfill(backfill::BackfillFlags),
    /// Incrementally backs up samples, deletions and rule groups to a directory or bucket.
    Backup(backup::BackupFlags),
    /// Restores a backup into an empty server or a running one.
    Restore(backup::RestoreFlags),
    /// Writes known samples to a server, and checks that none is lost or changed.
    Canary(canary::CanaryFlags),
    /// Generates the files for mTLS between cluster nodes.
    Certificate(certificate::CertificateFlags),
    /// Lists the metrics of an instance, a pod or a job that behave differently than before.
    Changes(changes::ChangesFlags),
    /// Checks files, servers and service discovery.
    #[command(subcommand)]
    Check(Check),
    /// Runs your dashboards and rules on Narthex and on Prometheus, and compares the results.
    Compare(Box<compare::CompareFlags>),
    /// Exports the samples of a server as Parquet, CSV, OpenMetrics or blocks.
    Export(export::ExportFlags),
    #[command(flatten)]
    Manual(manual::Manual),
    /// Imports data from Prometheus, Mimir or VictoriaMetrics, from blocks or from text.
    Import(Box<import::ImportFlags>),
    /// Backtests alerting rules on stored data.
    #[command(subcommand)]
    Preview(preview::Preview),
    /// Formats and edits expressions.
    #[command(subcommand)]
    Promql(edit_promql::Promql),
    /// Sends samples to a server.
    Push(push::Push),
    /// Queries a server.
    Query(query::Query),
    /// Lists pending and past removals by retention, and the progress of deletions.
    Removals(removals::RemovalsFlags),
    /// Prints a view for DuckDB over the Parquet blocks of a bucket.
    SqlView(sql_view::SqlViewFlags),
    /// Runs unit tests for rules.
    Test(Test),
    /// Generates a token, and prints its entry for the tenants file.
    Token(token::NewToken),
    /// Inspects and creates TSDB blocks.
    #[command(subcommand)]
    Tsdb(tsdb::Tsdb),
    /// Shows unused metrics and labels, and the configuration that would drop them.
    Usage(usage::UsageFlags),
}

#[derive(Subcommand, Debug, Clone)]
enum Check {
    /// Validates configuration files and the files that they reference.
    Config(CheckConfig),
    /// Validates rule files.
    Rules(CheckRules),
    /// Validates web configuration files (TLS, basic authentication, headers).
    WebConfig(CheckWebConfig),
    /// Validates tenants files.
    Tenants(CheckTenants),
    /// Lints metrics from standard input.
    Metrics(CheckMetrics),
    /// Checks a server's liveness.
    Healthy(probes::CheckServer),
    /// Checks a server's readiness.
    Ready(probes::CheckServer),
    /// Shows a job's discovered targets, before and after relabelling.
    ServiceDiscovery(probes::CheckDiscovery),
}

#[derive(Args, Debug, Clone)]
struct Lint {
    /// Lint checks to run: all, duplicate-rules, none; in configurations also too-long-scrape-interval.
    #[arg(long = "lint", value_name = "NAME,…", default_value = "duplicate-rules")]
    lint: String,
    /// Exit with code 3 on lint findings.
    #[arg(long = "lint-fatal")]
    lint_fatal: bool,
    /// Ignore unknown keys in rule files, which a server would reject.
    #[arg(long = "ignore-unknown-fields")]
    ignore_unknown_fields: bool,
}

#[derive(Args, Debug, Clone)]
struct CheckConfig {
    /// The configurations.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Do not check referenced files.
    #[arg(long = "syntax-only")]
    syntax_only: bool,
    /// Validate for Prometheus' agent mode.
    #[arg(long = "agent")]
    agent: bool,
    /// Replace %{NAME} in the values of the configuration with the environment variable NAME.
    #[arg(long = "config.expand-env")]
    expand_env: bool,
    /// How far back the server looks for samples, for too-long-scrape-interval.
    #[arg(long = "query.lookback-delta", value_name = "DURATION", default_value = "5m", value_parser = model_duration)]
    lookback_delta: DurationMs,
    #[command(flatten)]
    lint: Lint,
}

#[derive(Args, Debug, Clone)]
struct CheckRules {
    /// Rule files, manifests, Grafana's alert provisioning files, or folders. Default: standard input.
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    /// Exit with code 3 if an aggregation or join drops this label, and print the corrected expression. May be repeated.
    #[arg(long = "require-label", value_name = "NAME", value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    required_labels: Vec<String>,
    #[command(flatten)]
    lint: Lint,
}

#[derive(Args, Debug, Clone)]
struct CheckWebConfig {
    /// The web configurations.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
}

#[derive(Args, Debug, Clone)]
struct CheckTenants {
    /// The tenants files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Also query this server for what the file's retention settings would delete.
    #[arg(long = "url", value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    connection: connection::ConnectionFlags,
}

impl CheckTenants {
    fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        match self.url.as_ref().map(|url| self.connection.connect(url)).transpose() {
            Ok(server) => check_tenants::run(&self.files, tenant_access::check_file, promql, server.as_ref(), console),
            Err(problem) => console.fail(format!("{problem:#}")),
        }
    }
}

#[derive(Args, Debug, Clone)]
struct CheckMetrics {
    /// Also print the cardinality of each metric.
    #[arg(long = "extended")]
    extended: bool,
    /// Whether conventions are checked.
    #[arg(long = "lint", value_name = "WHAT", default_value = "all")]
    lint: MetricLint,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum MetricLint {
    All,
    None,
}

#[derive(Args, Debug, Clone)]
struct Test {
    /// File to write JUnit XML results to.
    #[arg(long = "junit", value_name = "FILE")]
    junit: Option<String>,
    #[command(subcommand)]
    kind: TestKind,
}

#[derive(Subcommand, Debug, Clone)]
enum TestKind {
    /// Runs unit test files in the format of `promtool test rules`.
    Rules(TestRules),
}

#[derive(Args, Debug, Clone)]
struct TestRules {
    /// The test files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<String>,
    /// Run only tests whose names match this regular expression. May be repeated.
    #[arg(long = "run", value_name = "REGEXP")]
    run: Vec<String>,
    /// Show mismatched alerts as a coloured diff.
    #[arg(long = "diff")]
    diff: bool,
    /// Print all data of each test.
    #[arg(long = "debug")]
    debug: bool,
    /// Ignore unknown keys in rule files, which a server would reject.
    #[arg(long = "ignore-unknown-fields")]
    ignore_unknown_fields: bool,
}

/// Runs the command, and returns promtool's exit code.
pub(crate) fn run(tool: &Tool, binary: fn() -> clap::Command) -> anyhow::Result<ExitCode> {
    let moved = match &tool.task {
        Task::AcceptBucket(accept) => Some(accept.run()),
        Task::Adopt(adopt) => Some(adopt.run()),
        Task::Backup(backup) => Some(backup.run()),
        Task::Canary(canary) => return canary.run(),
        Task::Certificate(certificate) => Some(certificate.run()),
        Task::Compare(compare) => return compare.run(),
        Task::Export(export) => Some(export.run()),
        Task::Import(import) => Some(import.run()),
        Task::Removals(removals) => Some(removals.run()),
        Task::Restore(restore) => Some(restore.run()),
        Task::SqlView(view) => Some(view.run()),
        Task::Usage(usage) => Some(usage.run()),
        _ => None,
    };
    if let Some(result) = moved {
        return result.map(|()| ExitCode::SUCCESS);
    }
    let mut out = io::stdout().lock();
    let mut err = io::stderr().lock();
    let mut console = Console { out: &mut out, err: &mut err };
    match tool.run(binary, &mut io::stdin().lock(), &mut console) {
        Ok(outcome) => Ok(outcome.exit_code().into()),
        // The reader has closed standard output, as in `narthex tool … | head`.
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => match tool.task.only_prints() {
            true => Ok(ExitCode::SUCCESS),
            false => Err(anyhow::anyhow!("the command was cut short, because its output was closed")),
        },
        Err(e) => Err(e.into()),
    }
}

impl Task {
    /// Whether the command neither writes nor checks anything, so that nothing is lost if it ends early.
    fn only_prints(&self) -> bool {
        use tsdb::Tsdb::{Analyze, Dump, DumpOpenmetrics, List};
        matches!(
            self,
            Task::Changes(_)
                | Task::Query(_)
                | Task::Promql(_)
                | Task::Manual(manual::Manual::Completions { .. })
                | Task::Tsdb(List(_) | Analyze(_) | Dump(_) | DumpOpenmetrics(_))
        )
    }
}

impl Tool {
    fn run(
        &self,
        binary: fn() -> clap::Command,
        stdin: &mut dyn Read,
        console: &mut Console<'_>,
    ) -> io::Result<CommandOutcome> {
        let promql = self.promql(console)?;
        match &self.task {
            Task::Backfill(backfill) => backfill.run(promql, console),
            Task::Changes(changes) => changes.run(console),
            Task::Check(Check::Config(check)) => check.run(promql, console),
            Task::Check(Check::Rules(check)) => {
                let mut lint = check.lint.rules(&check.lint.lint, promql, console)?;
                lint.required_labels.clone_from(&check.required_labels);
                check_rules::run(&check.files, stdin, &lint, console)
            }
            Task::Check(Check::WebConfig(check)) => check_web_config::run(&check.files, &load_web, console),
            Task::Check(Check::Tenants(check)) => check.run(promql, console),
            Task::Check(Check::Metrics(check)) => {
                let checks = MetricChecks { lint: check.lint == MetricLint::All, extended: check.extended };
                check_metrics::run(stdin, checks, console)
            }
            Task::Check(Check::Healthy(check)) => check.run(Probe::Healthy, console),
            Task::Check(Check::Ready(check)) => check.run(Probe::Ready, console),
            Task::Check(Check::ServiceDiscovery(check)) => check.run(console),
            Task::AcceptBucket(_)
            | Task::Adopt(_)
            | Task::Backup(_)
            | Task::Canary(_)
            | Task::Certificate(_)
            | Task::Compare(_)
            | Task::Export(_)
            | Task::Import(_)
            | Task::Removals(_)
            | Task::Restore(_)
            | Task::SqlView(_)
            | Task::Usage(_) => {
                unreachable!("`run` handles it, because its errors are not promtool's")
            }
            Task::Manual(manual) => manual.run(binary(), console.out).map(|()| CommandOutcome::Good),
            Task::Preview(preview) => preview.run(promql, console),
            Task::Promql(edit) => edit.run(&promql, console),
            Task::Push(push) => push.run(stdin, console),
            Task::Query(query) => query.run(console),
            Task::Test(test) => test.run(promql, console),
            Task::Token(token) => token.run(console),
            Task::Tsdb(tsdb) => tsdb.run(promql, console),
        }
    }

    fn promql(&self, console: &mut Console<'_>) -> io::Result<ParseOptions> {
        let mut options = ParseOptions::STABLE;
        for feature in &self.enable_feature {
            match feature.as_str() {
                "promql-experimental-functions" => options.experimental_functions = true,
                "promql-extended-range-selectors" => options.extended_range_selectors = true,
                "promql-binop-fill-modifiers" => options.binop_fill_modifiers = true,
                // These features are always on.
                "promql-duration-expr" | "promql-delayed-name-removal" | "" => {}
                other => write!(console.out, "  WARNING: Unknown feature passed to --enable-feature: {other}")?,
            }
        }
        Ok(options)
    }
}

/// Loads a web configuration as a server does. The error has promtool's text.
fn load_web(file: &Path) -> Result<(), String> {
    server::Web::open(file).map(drop).map_err(|e| match &e {
        WebError::Tls { why, .. } => format!("failed to load X509KeyPair: {why}"),
        other => other.to_string(),
    })
}

fn unknown_keys(ignore: bool) -> UnknownKeys {
    if ignore { UnknownKeys::Ignore } else { UnknownKeys::Reject }
}

impl Lint {
    fn rules(&self, options: &str, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<RuleLint> {
        let load = LoadOptions { promql, ..LoadOptions::default() };
        RuleLint::new(options, self.lint_fatal, unknown_keys(self.ignore_unknown_fields), load, console)
    }
}

impl CheckConfig {
    fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let options: Vec<&str> = self.lint.lint.split(',').collect();
        let is_off = options.contains(&"none");
        let checks_interval = !is_off && options.iter().any(|o| matches!(*o, "all" | "too-long-scrape-interval"));
        let of_rules = options.into_iter().filter(|o| !is_off && *o != "too-long-scrape-interval").collect::<Vec<_>>();
        let checks = ConfigChecks {
            syntax_only: self.syntax_only,
            for_agent: self.agent,
            expands_variables: self.expand_env,
            interval_max: checks_interval.then_some(self.lookback_delta),
            rules: self.lint.rules(&of_rules.join(","), promql, console)?,
        };
        let targets = TargetChecks {
            scrape: &scraper::check_group,
            supported: &|config| {
                let proxies = environment::proxies();
                let checked = active_config::check_clients(config, &proxies);
                checked.and_then(|()| active_config::check_supported(config, &proxies)).map_err(|e| e.to_string())
            },
            without_effect: &|config| {
                active_config::unsupported(
                    config,
                    SupportedParts { rules: true, retention: true, retention_by_disk: true },
                )
                .into_iter()
                .filter(|block| *block != "remote_write")
                .collect()
            },
            first_variable: &|file| active_config::ConfigSource::new(file.as_ref()).unexpanded_variable(),
            variable: &environment::variable,
        };
        check_config::run(&self.files, &checks, targets, console)
    }
}

impl Test {
    fn run(&self, promql: ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let TestKind::Rules(test) = &self.kind;
        let options = TestOptions {
            run: test.run.clone(),
            diff: test.diff,
            debug: test.debug,
            unknown_keys: unknown_keys(test.ignore_unknown_fields),
            promql,
            now: clock::now(),
        };
        let tested = test_rules::run(&test.files, &options, console)?;
        if let Some(file) = &self.junit {
            fs::write(file, tested.junit)?;
        }
        Ok(tested.outcome)
    }
}
