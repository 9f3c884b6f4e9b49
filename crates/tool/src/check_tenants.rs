//! `check tenants`: checks tenants files.

mod preview;

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::sync::Arc;

use config::tenants::{OmittedDefaults, TenantsFile};
use promql::ParseOptions;
use rules::LoadOptions;
use sample_transfer::Connection;

use crate::console::{CommandOutcome, Console};
use crate::files;

/// Checks tenants files and their rule files. `load` reads one as a server does.
/// `server` reports what their retentions would remove.
pub fn run<E: Display>(
    paths: &[String],
    load: fn(&Path) -> Result<Arc<TenantsFile>, E>,
    promql: ParseOptions,
    server: Option<&Connection>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let mut outcome = CommandOutcome::Good;
    for path in paths {
        match load(Path::new(path)) {
            Ok(file) => {
                let tokens: usize = file.tenants.values().map(|tenant| tenant.tokens.len()).sum();
                let errors = rule_file_errors(&file, promql);
                if errors.is_empty() {
                    writeln!(console.out, "{path} SUCCESS: tenants: {}, tokens: {tokens}", file.tenants.len())?;
                }
                for error in errors {
                    outcome = console.fail(format!("{path} FAILED: {error}"))?;
                }
                for warning in warnings(&file) {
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

/// What keeps a ruler from loading the tenants' rule files, and each source of a rule group that has no grant.
fn rule_file_errors(file: &TenantsFile, promql: ParseOptions) -> Vec<String> {
    let mut errors = Vec::new();
    for (owner, tenant) in file.owners() {
        let options = LoadOptions { tenant: owner.clone(), promql, ..LoadOptions::default() };
        for pattern in &tenant.rule_files {
            // A wildcard may match nothing yet, whereas a plain name must be a file.
            let paths = match pattern.contains(['*', '?', '[']) {
                true => files::matching(pattern).unwrap_or_default(),
                false => vec![pattern.clone()],
            };
            errors.extend(paths.iter().flat_map(|path| errors_in(path, file, &options)));
        }
    }
    errors.dedup();
    errors
}

fn errors_in(path: &str, file: &TenantsFile, options: &LoadOptions) -> Vec<String> {
    let groups = match files::read(path).map(|text| rules::load(path, &text, options)) {
        Ok(Ok(loaded)) => loaded.groups,
        Ok(Err(errors)) => return errors.iter().map(ToString::to_string).collect(),
        Err(error) => return vec![error],
    };
    let mut errors = Vec::new();
    for group in groups {
        let missing = group.source_tenants.chunks(1).filter_map(|one| file.granted_sources(&options.tenant, one).err());
        errors.extend(missing.map(|error| format!("{path}: group {}: {error}", group.name)));
    }
    errors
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
        warnings.push("with `trust_header: true`, X-Scope-OrgID gives all permissions without a token".to_owned());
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
        for OmittedDefaults { key, lines } in &tenant.omitted_defaults {
            let lines = Vec::from_iter(lines.iter().map(|line| format!("line {line}"))).join(", ");
            let name = file.name(id);
            warnings.push(format!(
                "{key} of {name} replaces that of defaults, and lacks the entries in {lines}: use extra_{key} to keep them"
            ));
        }
        let unmatched =
            tenant.rule_files.iter().filter(|pattern| files::matching(pattern).is_ok_and(|all| all.is_empty()));
        warnings
            .extend(unmatched.map(|pattern| format!("no file matches {pattern} in rule_files of {}", file.name(id))));
    }
    warnings
}
