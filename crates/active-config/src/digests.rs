//! Digests of the files of a configuration, by which nodes find out whether they have the same.

use std::path::Path;

use config::Config;
use proto::v1::FileDigest;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::files;

/// Which files count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    WithoutRules,
    WithRules,
}

#[derive(Clone, Debug)]
pub(crate) struct Digests {
    /// The configuration file, then the files of `scrape_config_files`.
    of_config: Vec<FileDigest>,
    of_rules: Vec<FileDigest>,
}

impl Digests {
    /// Reads the files of `config`, which was just loaded from `main`.
    pub(crate) fn read(main: &Path, config: &Config) -> Digests {
        let mut of_config = vec![read(main, main)];
        of_config.extend(read_matches(main, &config.scrape_config_files));
        Digests { of_config, of_rules: read_matches(main, &config.rule_files) }
    }

    /// Rule files are loaded later than the others.
    pub(crate) fn read_rules_again(&mut self, main: &Path, config: &Config) {
        self.of_rules = read_matches(main, &config.rule_files);
    }

    pub(crate) fn files(&self, scope: Scope) -> impl Iterator<Item = &FileDigest> {
        self.of_config.iter().chain(self.of_rules.iter().filter(move |_| scope == Scope::WithRules))
    }

    /// One digest for all files. The name of the configuration file does not count.
    pub(crate) fn total(&self, scope: Scope) -> u64 {
        let mut hash = Xxh3::new();
        self.files(scope).skip(1).for_each(|file| hash.update(file.name.as_bytes()));
        self.files(scope).for_each(|file| hash.update(&file.digest.to_le_bytes()));
        hash.digest()
    }
}

/// Of the entries of `rule_files`, as they are resolved from the path of the configuration file.
pub(crate) fn of_rule_paths(config: &Config) -> u64 {
    if config.rule_files.is_empty() { 0 } else { xxh3_64(config.rule_files.join("\n").as_bytes()) }
}

fn read_matches(main: &Path, patterns: &[String]) -> Vec<FileDigest> {
    patterns.iter().flat_map(|pattern| files(pattern)).map(|file| read(main, Path::new(&file))).collect()
}

/// Nodes may keep their files in different folders, so the name is relative to that of `main`.
fn read(main: &Path, file: &Path) -> FileDigest {
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let main = std::path::absolute(main).unwrap_or_default();
    let name = main.parent().and_then(|folder| file.strip_prefix(folder).ok()).unwrap_or(&file);
    FileDigest { name: name.display().to_string(), digest: xxh3_64(&std::fs::read(&file).unwrap_or_default()) }
}
