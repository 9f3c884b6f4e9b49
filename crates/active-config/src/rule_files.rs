//! Reports entries of `rule_files` that match no file. Prometheus ignores them, so a typo silently turns alerts off.

use std::path::Path;

use config::Config;
use tracing::info;

use crate::files;

#[derive(Debug, thiserror::Error)]
#[error("rule_files: {0} matches no file")]
pub(crate) struct UnmatchedPattern(String);

/// Returns the unmatched entries that look like mistakes. A wildcard in an existing folder may match files later, so it
/// is only logged.
pub(crate) fn unmatched(config: &Config) -> Vec<UnmatchedPattern> {
    let mut mistakes = Vec::new();
    for pattern in config.rule_files.iter().filter(|pattern| files(pattern).is_empty()) {
        let fixed = pattern.find(['*', '?', '[']).map(|wildcard| &pattern[..wildcard]);
        let folder = fixed.map(|fixed| fixed.rfind('/').map_or(".", |slash| &fixed[..=slash]));
        if folder.is_some_and(|folder| Path::new(folder).is_dir()) {
            info!(pattern, "this entry of rule_files matches no file");
        } else {
            mistakes.push(UnmatchedPattern(pattern.clone()));
        }
    }
    mistakes
}
