//! `check tenants`: checks tenants files.

mod preview;

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::Arc;

use config::rule_files::{RuleChecks, parse_rules};
use config::tenants::TenantsFile;
use sample_transfer::Connection;

use crate::console::{CommandOutcome, Console};
use crate::files;

/// Checks tenants files. `load` reads one as a server does. `server` reports what their retentions would remove.
pub fn run<E: Display>(
    paths: &[String],
    load: fn(&Path) -> Result<Arc<TenantsFile>, E>,
    server: Option<&Connection>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let mut outcome = CommandOutcome::Good;
    for path in paths {
        match load(Path::new(path)) {
            Ok(file) => {
                let tokens: usize = file.tenants.values().map(|tenant| tenant.tokens.len()).sum();
                let GrantFindings { missing, unchecked } = check_grants(&file);
                if missing.is_empty() {
                    writeln!(console.out, "{path} SUCCESS: tenants: {}, tokens: {tokens}", file.tenants.len())?;
                }
                for error in missing {
                    outcome = console.fail(format!("{path} FAILED: {error}"))?;
                }
                for warning in warnings(&file).into_iter().chain(unchecked) {
                    writeln!(console.err, "  WARNING: {warning}")?;
                }
                if let Some(server) = server
                    && preview::run(&file, server, console)? == CommandOutcome::Failed
                {
                    outcome = CommandOutcome::Failed;
                }
            }
            Err(error) => outcome = console.fail(format!("{path} FAILED: {error}"))?,
        }
    }
    Ok(outcome)
}

#[derive(Default)]
struct GrantFindings {
    /// Each source of a rule group that has no grant.
    missing: Vec<String>,
    /// Each rule file that cannot be read.
    unchecked: Vec<String>,
}

/// Checks the `source_tenants` in the tenants' rule files. Expressions are not parsed, because they depend on flags.
fn check_grants(file: &TenantsFile) -> GrantFindings {
    let mut findings = GrantFindings::default();
    for (owner, tenant) in file.tenants.iter().filter(|_| file.enabled) {
        for path in tenant.rule_files.iter().flat_map(|pattern| files::matching(pattern).unwrap_or_default()) {
            let rules = files::read(&path).ok().and_then(|text| parse_rules(&path, &text, &RuleChecks::NONE).ok());
            let Some(rules) = rules else {
                findings.unchecked.push(format!("cannot check the source_tenants of {path}: run `check rules` on it"));
                continue;
            };
            for group in rules.groups {
                let errors = group.source_tenants.chunks(1).filter_map(|one| file.granted_sources(owner, one).err());
                findings.missing.extend(errors.map(|error| format!("{path}: group {}: {error}", group.name)));
            }
        }
    }
    findings
}

/// Warnings about settings that are valid, but probably unintended.
fn warnings(file: &TenantsFile) -> Vec<String> {
    let mut warnings = Vec::new();
    let has_access_rules = file.require_tenant || file.tenants.values().any(|tenant| !tenant.tokens.is_empty());
    if !file.enabled && (file.tenants.len() > 1 || has_access_rules) {
        warnings.push("without `enabled: true`, tenants, tokens and limits have no effect".to_owned());
    }
    if let Some(retention) = file.ignored_retention() {
        warnings.push(format!("without `enabled: true`, `retention: {retention}` has no effect"));
    }
    if file.trust_header && file.tenants.values().any(|tenant| !tenant.tokens.is_empty()) {
        warnings.push("with `trust_header: true`, X-Scope-OrgID gives all rights without a token".to_owned());
    }
    if file.exposes_source_tenants() {
        let warning = "the default tenant has allowed_source_tenants: without `require_tenant: true` or \
                       basic_auth_users, anyone can read what its rules copy";
        warnings.push(warning.to_owned());
    }
    warnings.extend(file.hidden_retentions().into_values());
    warnings.extend(tenants::unlikely_pair_labels(file).into_values());
    for name in file.tenants_named_like_keys() {
        warnings.push(format!("the tenant {name} is named like a key: check its indentation"));
    }
    for (id, tenant) in &file.tenants {
        let rules = relabel::compile(&tenant.metric_relabel_configs).unwrap_or_default();
        warnings.extend(relabel::drops_all_pushed(&rules, file.name(id)));
        let unmatched =
            tenant.rule_files.iter().filter(|pattern| files::matching(pattern).is_ok_and(|all| all.is_empty()));
        warnings
            .extend(unmatched.map(|pattern| format!("no file matches {pattern} in rule_files of {}", file.name(id))));
    }
    warnings
}
