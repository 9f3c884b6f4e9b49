//! Announces what `retention_by_series` is going to remove, and names entries without an effect.

use std::collections::{BTreeMap, BTreeSet};

use health::{Advice, Problem, ProblemName};
use model::{TenantId, TimestampMs, date};

use crate::Compactor;
use crate::compactor::BucketView;
use crate::preview::Holdings;
use crate::retention::Ages;
use crate::series_expiry::COUNTING_TIME;

const SUSPENDED: ProblemName = ProblemName::RetentionSuspended;
const KEY: &str = "retention_by_series";

impl Compactor {
    /// Reports the problems of `retention_by_series`. Only the compactor that deletes blocks calls it.
    pub(crate) async fn announce_series(&mut self, view: &BucketView, ages: &Ages, holdings: &Holdings) {
        let mut problems = Vec::from_iter(suspension(view));
        // Without the feature, only the list of an earlier cluster can be ending.
        if view.policy.expires_series || !view.tenants.has_retention_by_series() {
            self.series.censuses.allow(COUNTING_TIME);
            problems.extend(self.shortened(view, ages, holdings).await);
            problems.extend(self.unused(view, holdings).await);
            problems.extend(self.not_adopted(view, holdings));
        }
        self.config.progress.set_series_problems(problems);
    }

    async fn shortened(&mut self, view: &BucketView, ages: &Ages, holdings: &Holdings) -> Vec<Problem> {
        let mut problems = Vec::new();
        for tenant in view.series.lists.tenants.keys() {
            let ends = view.grace_ends(ages, tenant);
            let (Some(first), Some(last)) = (ends.iter().min(), ends.iter().max()) else { continue };
            let (Some(change), Some(id)) = (view.series.changes.get(tenant), TenantId::new(tenant)) else { continue };
            let blocks = holdings.blocks_of(tenant);
            if blocks.is_empty() {
                continue;
            }
            let loss = self.series.censuses.loss(&holdings.bucket, blocks, change, TimestampMs(*last)).await;
            let name = view.tenants.name(&id);
            let from = date::format(TimestampMs(first - first % 1000));
            let description = format!(
                "The per-series retention of tenant {name} changes, and may get shorter at {from}. {}",
                loss.text()
            );
            let advice = "If that is a mistake, correct --tenants.file or the retention of the process before then.";
            let problem = if loss.blocks + loss.uncounted_blocks == 0 { Problem::info } else { Problem::warning };
            problems.push(problem(ProblemName::SeriesRetentionShortened, name, description, advice));
        }
        problems
    }

    /// Reports the entries that apply to no series. An entry of `defaults` is in use if any tenant uses it.
    async fn unused(&mut self, view: &BucketView, holdings: &Holdings) -> Vec<Problem> {
        let mut is_unused = BTreeMap::new();
        for (id, tenant) in &view.tenants.tenants {
            let blocks = holdings.blocks_of(id.as_str());
            let Some(change) = view.series.changes.get(id.as_str()) else { continue };
            if blocks.is_empty() || view.tenants.retention_by_series(id).is_none() {
                continue;
            }
            let entries = &tenant.retention_by_series;
            let unused = self.series.censuses.unused_entries(&holdings.bucket, blocks, change, entries.len()).await;
            for (index, entry) in entries.iter().enumerate().filter(|(_, entry)| entry.hidden_by.is_none()) {
                *is_unused.entry((entry.line, &entry.selector)).or_insert(true) &=
                    unused.as_ref().is_some_and(|unused| unused.contains(&index));
            }
        }
        let problem = |(line, selector): (usize, &String)| {
            let description =
                format!("The entry in line {line} of --tenants.file applies to no stored series: {selector}");
            let advice =
                "Check its selector, and the entries before it. Series from the last few hours are not counted yet.";
            Problem::warning(
                ProblemName::SeriesRetentionUnused,
                format!("line {line}: {selector}"),
                description,
                advice,
            )
        };
        is_unused.into_iter().filter(|(_, is_unused)| *is_unused).map(|(entry, _)| problem(entry)).collect()
    }

    /// In the folder of `narthex all`, the blocks of an earlier data directory expire, but are not rewritten.
    fn not_adopted(&self, view: &BucketView, holdings: &Holdings) -> Vec<Problem> {
        let has_list = |id: &&TenantId| view.tenants.retention_by_series(id).is_some_and(|list| !list.is_empty());
        let blocks = view.tenants.tenants.keys().filter(has_list).flat_map(|id| holdings.blocks_of(id.as_str()));
        let of_others = blocks.filter(|block| !self.is_own(&block.meta));
        let clusters: BTreeSet<&str> = of_others.filter_map(|block| bucket::written_by(&block.meta)).collect();
        let problem = |other: &str| {
            let description = format!("The blocks of the cluster {other} keep all series for the longest retention.");
            let advice = Advice::from("Run ")
                .command(format!(
                    "narthex tool adopt --from-cluster={other} --cluster={} --objstore.config-file=FILE",
                    self.config.cluster
                ))
                .then(". FILE names the directory `bucket` of the data directory, with the type FILESYSTEM.");
            Problem::warning(SUSPENDED, other, description, advice)
        };
        clusters.into_iter().map(problem).collect()
    }
}

fn suspension(view: &BucketView) -> Option<Problem> {
    let (description, advice) = if view.series.lacks_file {
        (
            "No block expires by age: the cluster uses retention_by_series, and this process has no --tenants.file.",
            "Give it the cluster's tenants file. If you no longer need retention_by_series, a file with `enabled: \
             false` is enough.",
        )
    } else if !view.tenants.has_retention_by_series() {
        return None;
    } else if !view.policy.expires_series {
        (
            "All series are kept for the longest retention, until the feature retention-by-series is enabled.",
            "See features in /api/v1/status/cluster for what blocks it.",
        )
    } else if !view.policy.merges {
        (
            "All series are kept for the longest retention, because this process rewrites no blocks.",
            "Set --objstore.compact, unless another compactor compacts the bucket.",
        )
    } else {
        return None;
    };
    Some(Problem::warning(SUSPENDED, KEY, description, advice))
}
