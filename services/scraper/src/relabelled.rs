//! What the rules of a job make of its groups. A change relabels only the groups that changed. Dropped targets take no
//! memory: they are relabelled again when they are listed.

use std::sync::Arc;

use discovery::DiscoveredGroup;
use relabel::MetaFilter;
use target_status::DroppedTarget;

use crate::settings::JobSettings;
use crate::target::{self, Relabeling, Target, TargetError};

/// The relabelled targets of a job. Valid for one configuration of the job.
#[derive(Default)]
pub(crate) struct Relabelled {
    groups: Arc<Vec<Arc<DiscoveredGroup>>>,
    /// In the order of the groups.
    kept: Vec<Kept>,
    found_count: usize,
}

/// A target that the rules do not drop.
struct Kept {
    group_index: usize,
    target_index: usize,
    result: Result<Box<Target>, Box<TargetError>>,
}

impl Relabelled {
    pub(crate) fn groups(&self) -> &[Arc<DiscoveredGroup>] {
        &self.groups
    }

    pub(crate) fn found_count(&self) -> usize {
        self.found_count
    }

    pub(crate) fn dropped_count(&self) -> usize {
        self.found_count - self.kept.len()
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.kept.iter().filter_map(|kept| kept.result.as_deref().ok())
    }

    /// The invalid targets, each with its group and its index there.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (&DiscoveredGroup, usize, &TargetError)> {
        self.kept.iter().filter_map(|kept| {
            Some((&*self.groups[kept.group_index], kept.target_index, &**kept.result.as_ref().err()?))
        })
    }

    /// Replaces the groups. Returns false if only dropped targets have changed.
    pub(crate) fn update(&mut self, groups: Arc<Vec<Arc<DiscoveredGroup>>>, settings: &JobSettings) -> bool {
        let old = std::mem::take(self);
        let old_count = old.kept.len();
        let mut new = Relabelled { groups: groups.clone(), kept: Vec::new(), found_count: old.found_count };
        let mut old_groups = old.groups.iter().enumerate().peekable();
        let mut old_kept = old.kept.into_iter().peekable();
        let mut filter = MetaFilter::new(&settings.relabel);
        let mut reused_count = 0;
        for (group_index, group) in groups.iter().enumerate() {
            // Both lists are mostly sorted by source. Where they are not, an unchanged group may be relabelled again.
            while let Some((_, gone)) =
                old_groups.next_if(|(_, old)| !Arc::ptr_eq(old, group) && old.source <= group.source)
            {
                new.found_count -= gone.targets.len();
                if gone.source == group.source {
                    break;
                }
            }
            let Some((old_index, _)) = old_groups.next_if(|(_, old)| Arc::ptr_eq(old, group)) else {
                new.relabel(group_index, &mut filter, settings);
                continue;
            };
            while let Some(kept) = old_kept.next_if(|kept| kept.group_index <= old_index) {
                if kept.group_index == old_index {
                    new.kept.push(Kept { group_index, ..kept });
                    reused_count += 1;
                }
            }
        }
        new.found_count -= old_groups.map(|(_, gone)| gone.targets.len()).sum::<usize>();
        *self = new;
        reused_count != old_count || reused_count != self.kept.len()
    }

    /// The first dropped targets, up to `keep_dropped_targets` and until their labels reach `bytes_max`.
    pub(crate) fn dropped(&self, settings: &JobSettings, bytes_max: usize) -> impl Iterator<Item = DroppedTarget> {
        let job = &settings.config;
        let mut kept = self.kept.iter().map(|kept| (kept.group_index, kept.target_index)).peekable();
        let all = self.groups.iter().enumerate().flat_map(|(group_index, group)| {
            group.targets.iter().enumerate().map(move |(at, found)| ((group_index, at), group, found))
        });
        let mut dropped =
            all.filter(move |(place, ..)| kept.next_if_eq(place).is_none()).filter_map(|(_, group, found)| {
                let Ok(Relabeling::Dropped(dropped)) = target::find(found, group, job, &settings.relabel) else {
                    return None;
                };
                let discovered_labels = target::with_defaults(&dropped.discovered, job).build();
                Some(DroppedTarget {
                    discovered_labels,
                    scrape_pool: job.job_name.clone(),
                    relabel_rule: Some(dropped.rule),
                })
            });
        let mut count = 0;
        let mut bytes = 0;
        std::iter::from_fn(move || {
            if count > 0 && (bytes >= bytes_max || count == job.limits.keep_dropped_targets) {
                return None;
            }
            let target = dropped.next()?;
            count += 1;
            bytes += target.discovered_labels.as_packed().len();
            Some(target)
        })
    }

    fn relabel(&mut self, group_index: usize, filter: &mut MetaFilter<'_>, settings: &JobSettings) {
        let group = &self.groups[group_index];
        self.found_count += group.targets.len();
        for (target_index, found) in group.targets.iter().enumerate() {
            if filter.drops(|name| found.get(name).or_else(|| group.labels.get(name).map(String::as_str)).unwrap_or(""))
            {
                continue;
            }
            let result = match target::find(found, group, &settings.config, &settings.relabel) {
                Ok(Relabeling::Dropped(_)) => continue,
                Ok(Relabeling::Target(target)) => Ok(target),
                Err(error) => Err(Box::new(error)),
            };
            self.kept.push(Kept { group_index, target_index, result });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEP: &str = "{source_labels: [__meta_app], regex: web, action: keep}";

    fn job(rules: &str) -> Arc<JobSettings> {
        let text = format!("scrape_configs: [{{job_name: j, relabel_configs: [{rules}]}}]");
        let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
        JobSettings::new(&config.scrape_configs[0], &crate::EnvironmentProxy::default(), "x", 1).unwrap()
    }

    fn pod(name: &str, app: &str) -> Arc<DiscoveredGroup> {
        let labels = [("__meta_app".to_owned(), app.to_owned())].into();
        Arc::new(DiscoveredGroup { source: name.to_owned(), targets: vec![discovery::target(name)], labels })
    }

    fn relabelled(groups: &[Arc<DiscoveredGroup>], settings: &JobSettings) -> Relabelled {
        let mut relabelled = Relabelled::default();
        relabelled.update(Arc::new(groups.to_vec()), settings);
        relabelled
    }

    #[test]
    fn a_change_relabels_only_the_groups_that_changed() {
        let [a, b, c, e] = ["a", "b", "c", "e"].map(|name| pod(name, "web"));
        let mut all = relabelled(&[a, b.clone(), c, e.clone()], &job(KEEP));
        let marking = job(&format!("{KEEP}, {{target_label: again, replacement: x}}"));
        let mut groups = vec![b, pod("c", "web"), pod("d", "web"), e];
        assert!(all.update(Arc::new(groups.clone()), &marking));
        let marked = all.targets().map(|target| target.labels.get("again").is_some());
        assert_eq!(Vec::from_iter(marked), [false, true, true, false]);
        groups.insert(0, pod("a", "db"));
        assert!(!all.update(Arc::new(groups), &marking));
    }

    #[test]
    fn an_update_equals_a_new_start_for_groups_in_any_order() {
        let settings = job(KEEP);
        let pods = [pod("a", "web"), pod("a", "db"), pod("b", "web"), pod("in/valid", "web")];
        let list = |n: usize| Vec::from_iter([n % 5, n / 5 % 5, n / 25].iter().filter_map(|at| pods.get(*at).cloned()));
        let summary = |all: &Relabelled| {
            let errors = Vec::from_iter(all.errors().map(|(group, ..)| group.source.clone()));
            (Vec::from_iter(all.targets().map(|target| target.hash)), errors, all.dropped_count())
        };
        for after in (0..125).map(list) {
            let expected = summary(&relabelled(&after, &settings));
            for before in (0..125).step_by(7).map(list) {
                let mut all = relabelled(&before, &settings);
                all.update(Arc::new(after.clone()), &settings);
                assert_eq!(summary(&all), expected, "{before:?} {after:?}");
            }
        }
    }

    #[test]
    fn a_rule_drops_early_unless_an_earlier_one_changes_its_labels() {
        for (first, drops_early) in [
            ("{source_labels: [job], target_label: __tmp}", true),
            ("{regex: other, action: labeldrop}", true),
            ("{target_label: __meta_app, replacement: web}", false),
            ("{target_label: '${1}', replacement: web}", false),
            ("{regex: job, replacement: __meta_app, action: labelmap}", false),
            ("{regex: __meta_.+, action: labeldrop}", false),
            ("{regex: job, action: labelkeep}", false),
        ] {
            let settings = job(&format!("{first}, {KEEP}, {{source_labels: [job], regex: j, action: keep}}"));
            let mut filter = MetaFilter::new(&settings.relabel);
            assert_eq!((filter.drops(|_| "db"), filter.drops(|_| "web")), (drops_early, false), "{first}");
        }
    }

    #[test]
    fn dropped_targets_are_listed_up_to_a_size() {
        let settings = job(KEEP);
        let all = relabelled(&[pod("a", "db"), pod("b", "web"), pod("c", "db")], &settings);
        assert_eq!([usize::MAX, 1].map(|bytes_max| all.dropped(&settings, bytes_max).count()), [2, 1]);
        assert_eq!((all.dropped_count(), all.kept.len()), (2, 1));
    }
}
