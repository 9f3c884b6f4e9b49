//! Merges the three sources of rule groups: files, monitoring objects, and groups that users store over the API.

use std::collections::HashSet;

use cluster::RuleGroups;
use discovery::{Contribution, MonitoringObject, Refusal};
use rules::{GroupDefinition, LoadOptions, load_group};
use tracing::{error, warn};

/// Why the rule files of a configuration are refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// All mistakes, with file, group, rule and position.
    #[error("loading rules failed: {}", .0.join("; "))]
    Invalid(Vec<String>),
    #[error("rule_files have {0} groups, and a cluster evaluates at most {max}: join some of them", max = RuleGroups::GROUPS_MAX)]
    TooManyGroups(usize),
    #[error("internal error: loading rules panicked, see the log")]
    Panicked,
}

/// The groups of rule files and of monitoring objects.
#[derive(Clone)]
pub(crate) struct Sources {
    files: Vec<GroupDefinition>,
    /// The name of each object, which takes the place of the file's, and its text.
    objects: Vec<(String, String)>,
    options: LoadOptions,
}

impl Sources {
    /// Reads the files that `patterns` match.
    pub(crate) fn read_files(patterns: &[String], options: LoadOptions) -> Result<Sources, LoadError> {
        let (mut groups, mut errors, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
        let files = patterns.iter().flat_map(|pattern| active_config::files(pattern));
        for file in files.filter(|file| seen.insert(file.clone())) {
            let text = match std::fs::read(&file).and_then(config::text_of) {
                Ok(text) => text,
                Err(e) => {
                    errors.push(format!("{file}: {e}"));
                    continue;
                }
            };
            match rules::load(&file, &text, &options) {
                Ok(loaded) => {
                    if loaded.has_ignored_documents {
                        warn!(file, "only the first YAML document of a rule file counts; the others do nothing");
                    }
                    groups.extend(loaded.groups);
                }
                Err(mistakes) => errors.extend(messages(&mistakes)),
            }
        }
        if !errors.is_empty() {
            return Err(LoadError::Invalid(errors));
        }
        Ok(Sources { files: groups, objects: Vec::new(), options })
    }

    pub(crate) fn file_groups(&self) -> usize {
        self.files.len()
    }

    pub(crate) fn set_objects(&mut self, objects: &[MonitoringObject]) {
        let rules = |object: &MonitoringObject| match &object.wants {
            Contribution::Rules(text) => Some((object.name.clone(), text.clone())),
            Contribution::Jobs(_) | Contribution::Nothing(_) => None,
        };
        self.objects = objects.iter().filter_map(rules).collect();
    }

    /// All groups, and why some monitoring objects are left out. A stored group is its namespace, name and definition.
    /// A group of a file hides a stored one of the same name.
    pub(crate) fn merge<'a>(
        &self,
        stored: impl Iterator<Item = (&'a str, &'a str, &'a str)>,
    ) -> (Vec<GroupDefinition>, Vec<Refusal>) {
        let (mut groups, mut refused) = (self.files.clone(), Vec::new());
        for (object, text) in &self.objects {
            match rules::load(object, text, &self.options) {
                Ok(loaded) => groups.extend(loaded.groups),
                Err(errors) => {
                    let reason = format!("makes no rules: {}", messages(&errors).join("; "));
                    refused.push(Refusal { object: object.clone(), reason });
                }
            }
        }
        for (namespace, name, definition) in stored {
            if groups.iter().any(|group| group.file == namespace && group.name == name) {
                warn!(
                    namespace,
                    group = name,
                    "a rule file has a group of this name, so the stored one is not evaluated"
                );
                continue;
            }
            match load_group(namespace, definition, &self.options) {
                Ok((group, _)) => groups.push(group),
                Err(errors) => {
                    let errors = messages(&errors).join("; ");
                    error!(namespace, group = name, errors, "a stored rule group is not evaluated");
                }
            }
        }
        (groups, refused)
    }
}

fn messages(errors: &[impl ToString]) -> Vec<String> {
    let mut messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    messages.dedup();
    messages
}

#[cfg(test)]
mod tests {
    use config::rule_files::UnknownKeys;
    use config::scheme::NameValidation;
    use model::{DurationMs, Labels};

    use super::*;

    #[test]
    fn a_file_hides_a_stored_group_and_a_bad_object_costs_only_its_own_rules() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("a.yml").to_string_lossy().into_owned();
        let group = |name: &str, expr: &str| format!("{{name: {name}, rules: [{{record: r, expr: '{expr}'}}]}}");
        let groups = |name: &str, expr: &str| format!("groups: [{}]", group(name, expr));
        std::fs::write(&file, groups("file", "1")).unwrap();
        let options = LoadOptions {
            names: NameValidation::Utf8,
            unknown_keys: UnknownKeys::Refuse,
            promql: promql::ParseOptions::default(),
            interval: DurationMs::mins(1),
            external_labels: Labels::default(),
        };
        let mut sources = Sources::read_files(&[file.clone(), file.clone()], options).unwrap();
        let object = |name: &str, expr| MonitoringObject {
            name: name.to_owned(),
            wants: Contribution::Rules(groups(name, expr)),
        };
        sources.set_objects(&[object("bad", "("), object("good", "1")]);
        let (hidden, own) = (group("file", "2"), group("stored", "3"));
        let stored = [(file.as_str(), "file", hidden.as_str()), ("api", "stored", own.as_str())];
        let (merged, refused) = sources.merge(stored.into_iter());
        assert_eq!(Vec::from_iter(merged.iter().map(|group| group.name.as_str())), ["file", "good", "stored"]);
        assert_eq!(Vec::from_iter(refused.iter().map(|refusal| refusal.object.as_str())), ["bad"]);
    }
}
