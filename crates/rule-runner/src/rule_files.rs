//! Reads the rule files of `prometheus.yml` and of tenants.
//!
//! A file that a named tenant's pattern matches is not the default tenant's, even if `prometheus.yml` matches it. A file
//! that several tenants match is evaluated for each of them.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use health::Problem;
use model::TenantId;
use rules::{GroupDefinition, LoadOptions};
use tenants::TenantsFile;
use tracing::{info, warn};

use crate::problems;

/// The groups of all rule files.
#[derive(Clone, Default)]
pub(crate) struct RuleFiles {
    /// What `rule_files` of `prometheus.yml` matched at its last reload.
    configured: Vec<String>,
    /// The loaded files. Those of `prometheus.yml` come first, in its order.
    loaded: Vec<LoadedFile>,
    /// The problems of tenants' files that could not be loaded.
    pub(crate) problems: Vec<Problem>,
}

#[derive(Clone)]
struct LoadedFile {
    tenant: TenantId,
    file: String,
    groups: Vec<GroupDefinition>,
}

/// Why files are read.
#[derive(Clone, Copy)]
enum Occasion {
    /// An error in a file of `prometheus.yml` rejects the reload.
    Reload,
    /// The files of `prometheus.yml` stay as they were loaded.
    TenantsChanged,
}

impl RuleFiles {
    pub(crate) fn groups(&self) -> impl Iterator<Item = &GroupDefinition> {
        self.loaded.iter().flat_map(|file| &file.groups)
    }

    /// Reads all files again. `patterns` are those of `prometheus.yml`, and `Err` lists the errors in its files. An
    /// invalid file of a tenant keeps its previous groups.
    pub(crate) fn reloaded(
        &self,
        patterns: &[String],
        tenants: &TenantsFile,
        options: &LoadOptions,
    ) -> Result<RuleFiles, Vec<String>> {
        let configured = patterns.iter().flat_map(|pattern| active_config::files(pattern)).collect();
        let (files, rejections) = self.read(configured, tenants, options, Occasion::Reload);
        if rejections.is_empty() { Ok(files) } else { Err(rejections) }
    }

    /// Reads the files of tenants again.
    pub(crate) fn with_tenants(&self, tenants: &TenantsFile, options: &LoadOptions) -> RuleFiles {
        self.read(self.configured.clone(), tenants, options, Occasion::TenantsChanged).0
    }

    /// Reads the files. Also returns the errors that reject a reload.
    fn read(
        &self,
        configured: Vec<String>,
        tenants: &TenantsFile,
        options: &LoadOptions,
        occasion: Occasion,
    ) -> (RuleFiles, Vec<String>) {
        let mut new = RuleFiles::default();
        let of_tenants = new.find(tenants);
        let named = of_tenants.iter().filter(|(tenant, _)| !tenant.is_anonymous());
        let taken: HashSet<PathBuf> = named.map(|(_, file)| resolved(file)).collect();
        let is_taken = |file: &str| !taken.is_empty() && taken.contains(&resolved(file));
        let of_config =
            configured.iter().filter(|file| !is_taken(file)).map(|file| (TenantId::anonymous(), file, true));
        let before: HashMap<_, _> = self.loaded.iter().map(|old| ((old.tenant.clone(), &old.file), old)).collect();
        let mut seen = HashSet::new();
        let mut seen_resolved = HashSet::new();
        let mut rejections = Vec::new();
        for (tenant, file, is_configured) in
            of_config.chain(of_tenants.iter().map(|(of, file)| (of.clone(), file, false)))
        {
            let is_new = seen.insert((tenant.clone(), file));
            // Prometheus evaluates a file twice that it finds under two names.
            let is_alias = !seen_resolved.insert((tenant.clone(), resolved(file))) && !is_configured;
            if !is_new || is_alias || !tenants.runs(&tenant) {
                continue;
            }
            let old = before.get(&(tenant.clone(), file)).map(|old| old.groups.clone());
            let groups = match (occasion, is_configured, old) {
                (Occasion::TenantsChanged, true, Some(old)) => old,
                (_, _, old) => {
                    load(file, &LoadOptions { tenant: tenant.clone(), ..options.clone() }).unwrap_or_else(|errors| {
                        match (occasion, is_configured) {
                            (Occasion::Reload, true) => rejections.extend(errors),
                            _ => new.problems.push(problems::not_loaded(tenants.name(&tenant), errors.join("; "))),
                        }
                        old.unwrap_or_default()
                    })
                }
            };
            new.loaded.push(LoadedFile { tenant, file: file.clone(), groups });
        }
        (RuleFiles { configured: configured.clone(), ..new }, rejections)
    }

    /// The files that the patterns of tenants match. A wildcard may match nothing yet; a plain name must match a file.
    fn find(&mut self, tenants: &TenantsFile) -> Vec<(TenantId, String)> {
        let mut found = Vec::new();
        for (id, pattern) in tenants.owners().flat_map(|(id, of)| of.rule_files.iter().map(move |one| (id, one))) {
            let files = active_config::files(pattern);
            let tenant = tenants.name(id);
            if files.is_empty() && pattern.contains(['*', '?', '[']) {
                info!(tenant, pattern, "this entry of rule_files matches no file");
            } else if files.is_empty() {
                self.problems.push(problems::not_loaded(tenant, format_args!("rule_files: {pattern} matches no file")));
            }
            found.extend(files.into_iter().map(|file| (id.clone(), file)));
        }
        found
    }
}

/// The canonical path of a file.
fn resolved(file: &str) -> PathBuf {
    std::fs::canonicalize(file).unwrap_or_else(|_| file.into())
}

fn load(file: &str, options: &LoadOptions) -> Result<Vec<GroupDefinition>, Vec<String>> {
    let text = std::fs::read(file).and_then(config::text_of).map_err(|e| vec![format!("{file}: {e}")])?;
    let loaded = rules::load(file, &text, options).map_err(|mistakes| messages(&mistakes))?;
    if loaded.has_ignored_documents {
        warn!(file, "only the first YAML document of a rule file counts; the others do nothing");
    }
    Ok(loaded.groups)
}

pub(crate) fn messages(errors: &[impl ToString]) -> Vec<String> {
    let mut messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.dedup();
    messages
}

#[cfg(test)]
mod tests {
    use tenants::{TenancyPause, TenantConfig};

    use super::*;

    #[test]
    fn a_file_of_a_tenant_is_never_the_default_tenants_and_its_mistakes_stop_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| format!("{}/{name}", folder.path().display());
        let write = |name: &str, group: &str, expr: &str| {
            let text = format!("groups: [{{name: {group}, rules: [{{record: r, expr: '{expr}'}}]}}]");
            std::fs::write(path(name), text).unwrap();
        };
        [("main.yml", "main"), ("a.yml", "a1"), ("both.yml", "both")]
            .iter()
            .for_each(|(file, group)| write(file, group, "1"));
        std::os::unix::fs::symlink(path("a.yml"), path("link")).unwrap();
        let tenant = |name, files: &[&str]| {
            let rule_files = files.iter().map(|file| path(file)).collect();
            (TenantId::new(name).unwrap(), TenantConfig { rule_files, ..TenantConfig::default() })
        };
        let tenants = [tenant("a", &["link", "both.yml"]), tenant("b", &["both.yml", "bo*"])].into();
        let on = TenantsFile { enabled: true, tenants, ..TenantsFile::default() };
        let patterns = [path("*.yml")];
        let options = LoadOptions::default();
        let shown =
            |files: &RuleFiles| Vec::from_iter(files.groups().map(|g| format!("{}:{}", g.tenant, g.name))).join(" ");

        let waiting = TenantsFile { enabled: false, pause: Some(TenancyPause::Waiting), ..on.clone() };
        let files = RuleFiles::default().reloaded(&patterns, &waiting, &options).unwrap();
        assert_eq!(shown(&files), "anonymous:main");
        write("main.yml", "edited", "1");
        let files = files.with_tenants(&on, &options);
        assert_eq!(shown(&files), "anonymous:main a:a1 a:both b:both");

        write("a.yml", "a2", "(");
        write("both.yml", "new", "1");
        let files = files.reloaded(&patterns, &on, &options).unwrap();
        assert_eq!(shown(&files), "anonymous:edited a:a1 a:new b:new");
        assert_eq!(Vec::from_iter(files.problems.iter().map(|problem| problem.subject.as_str())), ["a"]);

        write("main.yml", "main", "(");
        assert!(files.reloaded(&patterns, &on, &options).is_err());
        let missing = TenantsFile { pause: Some(TenancyPause::FileMissing), ..TenantsFile::default() };
        assert_eq!(shown(&files.with_tenants(&missing, &options)), "");
    }
}
