//! Digests of the configuration files. Nodes compare them to detect differing configurations.

use std::path::Path;

use config::Config;
use proto::v1::FileDigest;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use crate::files;

/// Which files a digest includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DigestScope {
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

    /// Updates the digests of the rule files, which are loaded later than the other files.
    pub(crate) fn read_rules_again(&mut self, main: &Path, config: &Config) {
        self.of_rules = read_matches(main, &config.rule_files);
    }

    pub(crate) fn files(&self, scope: DigestScope) -> impl Iterator<Item = &FileDigest> {
        self.of_config.iter().chain(self.of_rules.iter().filter(move |_| scope == DigestScope::WithRules))
    }

    /// One digest for all files. It excludes the name of the configuration file.
    pub(crate) fn total(&self, scope: DigestScope) -> u64 {
        let mut hash = Xxh3::new();
        self.files(scope).skip(1).for_each(|file| hash.update(file.name.as_bytes()));
        self.files(scope).for_each(|file| hash.update(&file.digest.to_le_bytes()));
        hash.digest()
    }
}

/// Digest of the entries of `rule_files`, after they are resolved relative to the configuration file.
pub(crate) fn hash_rule_paths(config: &Config) -> u64 {
    if config.rule_files.is_empty() { 0 } else { xxh3_64(config.rule_files.join("\n").as_bytes()) }
}

fn read_matches(main: &Path, patterns: &[String]) -> Vec<FileDigest> {
    patterns.iter().flat_map(|pattern| files(pattern)).map(|file| read(main, Path::new(&file))).collect()
}

/// Computes the digest of `file`. Its name is relative to the folder of `main`, because nodes may keep their files in
/// different folders.
fn read(main: &Path, file: &Path) -> FileDigest {
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let main = std::path::absolute(main).unwrap_or_default();
    let name = main.parent().and_then(|folder| file.strip_prefix(folder).ok()).unwrap_or(&file);
    FileDigest { name: name.display().to_string(), digest: xxh3_64(&std::fs::read(&file).unwrap_or_default()) }
}
