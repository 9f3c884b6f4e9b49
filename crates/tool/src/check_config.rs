//! `check config`: validates a configuration and the files that it names.

use std::io;
use std::path::Path;

use config::http_client::{Authentication, HttpClientConfig, TlsConfig, ValueSource};
use config::{
    AlertmanagerConfig, Config, Defaults, EnvironmentLookup, FileAccess, LoadError, ScrapeConfig, ServiceDiscovery,
    TargetFormat, TargetGroup, parse_target_groups,
};
use model::quote::Quoted;
use model::{DurationMs, LabelsBuilder};
use relabel::Verdict;

use crate::check_rules::{RuleFindings, RuleLint, check_files};
use crate::console::{CommandOutcome, Console};
use crate::files;

/// Checks that depend on other parts of the binary.
#[derive(Clone, Copy)]
pub struct TargetChecks<'a> {
    /// Returns an error if the job cannot use a group from this source.
    pub scrape: &'a dyn Fn(&TargetGroup, &str, &ScrapeConfig) -> Result<(), String>,
    /// Returns an error if the server rejects a configuration that is valid for Prometheus.
    pub supported: &'a dyn Fn(&Config) -> Result<(), String>,
    /// The blocks of a configuration that are valid, and that the server does not act on.
    pub without_effect: &'a dyn Fn(&Config) -> Vec<&'static str>,
    /// The name in the first `%{NAME}` of a configuration file.
    pub first_variable: &'a dyn Fn(&str) -> Option<String>,
    /// Reads an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
}

/// Options of the check.
#[derive(Clone, Debug)]
pub struct ConfigChecks {
    /// Whether to skip the files that the configuration names.
    pub syntax_only: bool,
    /// Whether the configuration is for Prometheus' agent mode.
    pub for_agent: bool,
    /// Whether `%{NAME}` is replaced.
    pub expands_variables: bool,
    /// Scrape intervals of this length or more are reported, because samples become stale before the next scrape.
    pub interval_max: Option<DurationMs>,
    /// Options for rule files.
    pub rules: RuleLint,
}

/// Checks configurations and the files that they name.
pub fn run(
    files: &[String],
    checks: &ConfigChecks,
    targets: TargetChecks<'_>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let mut findings = RuleFindings::default();
    for file in files {
        writeln!(console.out, "Checking {file}")?;
        let mut warnings = Vec::new();
        let expanded_variable = checks.expands_variables.then_some(targets.variable);
        let checked = load(file, checks.syntax_only, targets.variable, expanded_variable).and_then(|config| {
            let checked = check(&config, checks, targets, &mut warnings);
            for warning in &mut warnings {
                *warning = config.mask.apply(warning);
            }
            checked.map_err(|error| config.mask.apply(&error))
        });
        if checked.is_ok()
            && !checks.expands_variables
            && let Some(name) = (targets.first_variable)(file)
        {
            warnings.push(format!("%{{{name}}} is not replaced without --config.expand-env"));
        }
        warnings.iter().try_for_each(|warning| writeln!(console.out, "  WARNING: {warning}"))?;
        let named = match checked {
            Ok(named) => {
                if !named.rule_files.is_empty() {
                    writeln!(console.out, "  SUCCESS: {} rule files found", named.rule_files.len())?;
                }
                writeln!(console.out, " SUCCESS: {file} is valid prometheus config file syntax")?;
                named
            }
            Err(error) => {
                writeln!(console.err, "  FAILED: {error}")?;
                // The error hides a variable in the place of a password.
                let may_be_hidden =
                    error.contains(":xxxxx@") && files::read(file).is_ok_and(|text| text.contains("%{"));
                if !checks.expands_variables && (error.contains("%{") || may_be_hidden) {
                    writeln!(
                        console.err,
                        "  To replace %{{NAME}} with an environment variable, add --config.expand-env"
                    )?;
                }
                findings = RuleFindings { any: true, errors: true, ..findings };
                ConfigReferences::default()
            }
        };
        writeln!(console.out)?;
        if !checks.syntax_only {
            findings.any |= report_long_interval(&named.jobs, checks.interval_max, console)?;
            check_files(&named.rule_files, &checks.rules, &mut findings, console)?;
        }
    }
    Ok(findings.outcome(checks.rules.is_fatal))
}

/// Files and jobs of a valid configuration.
#[derive(Debug, Default)]
struct ConfigReferences {
    rule_files: Vec<String>,
    jobs: Vec<ScrapeConfig>,
}

fn report_long_interval(
    jobs: &[ScrapeConfig],
    interval_max: Option<DurationMs>,
    console: &mut Console<'_>,
) -> io::Result<bool> {
    let Some(max) = interval_max.filter(|max| *max > DurationMs::ZERO) else { return Ok(false) };
    let Some(job) = jobs.iter().find(|job| job.scrape_interval >= max) else { return Ok(false) };
    writeln!(
        console.err,
        "  FAILED: too long scrape interval found, data point will be marked as stale - job: {}, interval: {}",
        job.job_name, job.scrape_interval
    )?;
    Ok(true)
}

fn check(
    config: &Config,
    checks: &ConfigChecks,
    targets: TargetChecks<'_>,
    warnings: &mut Vec<String>,
) -> Result<ConfigReferences, String> {
    if checks.for_agent {
        config.check_for_agent().map_err(|e| e.to_string())?;
    }
    let rule_files = if checks.syntax_only { Vec::new() } else { rule_files(config)? };
    for job in &config.scrape_configs {
        check_client(&job.http_client, checks.syntax_only)?;
        let named = format!("file_sd in scrape job {}", Quoted(job.job_name.as_bytes()));
        let mut check = |group: &TargetGroup, source: &str| (targets.scrape)(group, source, job);
        check_discoveries(&job.service_discoveries, checks.syntax_only, &named, &mut check, warnings)?;
    }
    for alertmanager in &config.alerting.alertmanagers {
        let mut check = |group: &TargetGroup, _: &str| check_alertmanagers(group, alertmanager);
        let named = "file_sd in alertmanager config";
        check_discoveries(&alertmanager.service_discoveries, checks.syntax_only, named, &mut check, warnings)?;
    }
    (targets.supported)(config)?;
    for block in (targets.without_effect)(config) {
        warnings.push(format!("{block} is not supported by Narthex and has no effect"));
    }
    Ok(ConfigReferences { rule_files, jobs: config.scrape_configs.clone() })
}

pub(crate) fn load(
    file: &str,
    syntax_only: bool,
    variable: EnvironmentLookup<'_>,
    expanded_variable: Option<EnvironmentLookup<'_>>,
) -> Result<Config, String> {
    let directory = std::env::current_dir().unwrap_or_default();
    let outside = FileAccess {
        read: &|path| config::text_of(std::fs::read(path)?),
        glob: &|pattern| if syntax_only { Vec::new() } else { files::matching(pattern).unwrap_or_default() },
        variable,
        expanded_variable,
        working_directory: &directory.to_string_lossy(),
    };
    config::load(file, &Defaults::default(), &outside).map_err(|e| match &e {
        LoadError::Read { file, source } => format!("open {file}: {}", files::reason(source)),
        _ => e.prometheus_text(),
    })
}

/// The rule files that exist. A name without a pattern must exist.
fn rule_files(config: &Config) -> Result<Vec<String>, String> {
    let mut found = Vec::new();
    for pattern in &config.rule_files {
        let matching = files::matching(pattern).map_err(|e| e.to_string())?;
        if !pattern.contains('*') {
            let Some(first) = matching.first() else {
                return Err(format!("{} does not point to an existing file", Quoted(pattern.as_bytes())));
            };
            let quoted = Quoted(first.as_bytes());
            files::exists(first).map_err(|e| format!("error checking rule file {quoted}: {e}"))?;
        }
        found.extend(matching);
    }
    Ok(found)
}

/// The file that contains a secret or certificate. `None` if the configuration contains it.
fn file_of<T>(source: Option<&ValueSource<T>>) -> Option<&str> {
    match source {
        Some(ValueSource::File(file)) => Some(file),
        Some(_) | None => None,
    }
}

fn check_client(client: &HttpClientConfig, syntax_only: bool) -> Result<(), String> {
    if let Some(Authentication::Header(authorization)) = &client.authentication
        && let Some(file) = file_of(authorization.credentials.as_ref()).filter(|_| !syntax_only)
    {
        let quoted = Quoted(file.as_bytes());
        let what = "error checking authorization credentials or bearer token file";
        files::exists(file).map_err(|e| format!("{what} {quoted}: {e}"))?;
    }
    check_tls(&client.tls, syntax_only)
}

fn check_tls(tls: &TlsConfig, syntax_only: bool) -> Result<(), String> {
    let cert = ("cert", file_of(tls.cert.as_ref()));
    let key = ("key", file_of(tls.key.as_ref()));
    for ((named, file), (other, other_file)) in [(cert, key), (key, cert)] {
        if let (Some(file), None) = (file, other_file) {
            let quoted = Quoted(file.as_bytes());
            return Err(format!("client {named} file {quoted} specified without client {other} file"));
        }
    }
    for (named, file) in [cert, key] {
        if let Some(file) = file.filter(|_| !syntax_only) {
            let quoted = Quoted(file.as_bytes());
            files::exists(file).map_err(|e| format!("error checking client {named} file {quoted}: {e}"))?;
        }
    }
    Ok(())
}

fn check_discoveries(
    discoveries: &[ServiceDiscovery],
    syntax_only: bool,
    named: &str,
    check: &mut dyn FnMut(&TargetGroup, &str) -> Result<(), String>,
    warnings: &mut Vec<String>,
) -> Result<(), String> {
    for discovery in discoveries {
        match discovery {
            ServiceDiscovery::Static(groups) => {
                let mut groups = groups.iter().enumerate();
                groups.try_for_each(|(index, group)| check(group, &index.to_string()))?;
            }
            ServiceDiscovery::File(files) if !syntax_only => {
                for pattern in &files.files {
                    let quoted = Quoted(pattern.as_bytes());
                    let matching = files::matching(pattern).map_err(|e| e.to_string())?;
                    if matching.is_empty() {
                        warnings.push(format!("file {quoted} for {named} does not exist"));
                    }
                    for file in matching {
                        let groups = target_groups(&file).map_err(|e| format!("checking SD file {quoted}: {e}"))?;
                        groups.iter().try_for_each(|group| check(group, ""))?;
                    }
                }
            }
            // The targets of the remaining mechanisms are unknown until discovery runs.
            _ => {}
        }
    }
    Ok(())
}

/// Checks that the addresses of a group are valid for Alertmanagers after relabelling. Source: `AlertmanagerFromGroup`.
fn check_alertmanagers(group: &TargetGroup, config: &AlertmanagerConfig) -> Result<(), String> {
    let rules = relabel::compile(&config.relabel_configs)?;
    for address in &group.targets {
        let mut labels = LabelsBuilder::default();
        labels.set("__scheme__", &config.scheme);
        labels.set("__alerts_path__", &format!("{}/api/v2/alerts", config.path_prefix.trim_end_matches('/')));
        for (name, value) in &group.labels {
            labels.set(name, value);
        }
        labels.set("__address__", address);
        let is_dropped = relabel::process(&rules, &mut labels) == Verdict::Drop;
        let address = labels.get("__address__");
        if !is_dropped && address.contains('/') {
            return Err(format!("{} is not a valid hostname", Quoted(address.as_bytes())));
        }
    }
    Ok(())
}

fn target_groups(file: &str) -> Result<Vec<TargetGroup>, String> {
    let text = files::read(file)?;
    let Some(format) = TargetFormat::from_file_name(file) else {
        let extension = Path::new(file).extension().map(|e| format!(".{}", e.to_string_lossy())).unwrap_or_default();
        return Err(format!("invalid file extension: {}", Quoted(extension.as_bytes())));
    };
    parse_target_groups(&text, format).map_err(|e| e.to_string())
}
