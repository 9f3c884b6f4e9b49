//! Rule groups as a server has them after some evaluations.

use std::path::Path;
use std::sync::Arc;

use model::{DurationMs, Labels, TimestampMs};
use rules::simulation::{Settings, Simulation, StoredSample};
use rules::{GroupStatus, LoadOptions, RuleGroupState, TimeNs, load};

/// Enough for rules that read what others have written.
const EVALUATIONS: i64 = 3;

/// Loads rule files and evaluates them over `series`, a script of `load` commands. The last evaluation is at `now`.
/// Returns the groups, and the samples of the last evaluation.
pub(crate) fn evaluate(
    folder: &Path,
    files: &[&str],
    interval: DurationMs,
    series: &str,
    now: TimestampMs,
) -> (Vec<Arc<GroupStatus>>, Vec<StoredSample>) {
    let external_labels = Labels::from_pairs([("cluster", "golden"), ("replica", "a")]).unwrap();
    let options = LoadOptions { interval, external_labels, ..LoadOptions::default() };
    let text = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap();
    let loaded = files.iter().flat_map(|file| load(file, &text(file), &options).unwrap().groups);
    let mut groups: Vec<RuleGroupState> = loaded.map(|definition| RuleGroupState::new(Arc::new(definition))).collect();
    groups.sort_by_key(|group| (group.definition().file.clone(), group.definition().name.clone()));
    let at = |evaluation: i64| TimestampMs(now.0 - (EVALUATIONS - evaluation) * interval.0);
    let mut simulation = Simulation::new(Settings::default(), series, at(0)).unwrap();
    let mut written = Vec::new();
    for evaluation in 1..=EVALUATIONS {
        written.clear();
        for group in &mut groups {
            written.extend(simulation.evaluate(group, TimeNs::from(at(evaluation))).written);
        }
    }
    (groups.iter().map(|group| Arc::new(group.status())).collect(), written)
}
