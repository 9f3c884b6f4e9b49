use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use discovery::MonitoringObject;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};

use super::*;
use crate::{ReloadCommit, ReloadReport, Reloader};

/// Rejects configurations with rule files.
struct WithoutRules;

impl Reloader for WithoutRules {
    fn prepare<'a>(
        &'a self,
        config: &'a Arc<Config>,
        _: &'a [MonitoringObject],
    ) -> BoxFuture<'a, Result<ReloadCommit<'a>, ReloadCause>> {
        let commit = ready(ReloadReport::default()).boxed();
        ready(if config.rule_files.is_empty() { Ok(commit) } else { Err("no rules".into()) }).boxed()
    }
}

/// A reloader that counts the configurations that it has applied.
fn counting() -> (Reloaders, watch::Receiver<u32>) {
    let (count, counted) = watch::channel(0);
    (Reloaders::default().with_fn("count", move |_| count.send_modify(|count| *count += 1)), counted)
}

async fn start(source: ConfigSource, text: &str, reloaders: Reloaders) -> (Arc<ActiveConfig>, watch::Sender<bool>) {
    std::fs::write(&source.file, text).unwrap();
    let active = ActiveConfig::load(source, SupportedParts::default(), &Process::default()).unwrap();
    let (stop, stopped) = watch::channel(false);
    active.start(reloaders, stopped).await.unwrap();
    (active, stop)
}

fn source(folder: &Path) -> ConfigSource {
    ConfigSource::new(&folder.join("prometheus.yml"))
}

#[tokio::test]
async fn no_reloader_applies_a_configuration_that_a_later_one_rejects() {
    let folder = tempfile::tempdir().unwrap();
    let (reloaders, applied) = counting();
    let reloaders = reloaders.with("rules", Arc::new(WithoutRules));
    let (active, _stop) = start(source(folder.path()), "global: {}", reloaders).await;
    std::fs::write(&active.source.file, "rule_files: [a]").unwrap();
    let error = active.reload().await.unwrap_err();
    assert!(matches!(error, ReloadError::Rejected { reloader: "rules", .. }), "{error:?}");
    assert_eq!((*applied.borrow(), active.config().rule_files.len(), active.metrics.successful.get()), (1, 0, 0));
}

#[tokio::test]
async fn a_reload_that_panics_counts_as_failed() {
    let folder = tempfile::tempdir().unwrap();
    let reloaders =
        Reloaders::default().with_fn("faulty", |config| assert!(config.rule_files.is_empty(), "on purpose"));
    let (active, _stop) = start(source(folder.path()), "global: {}", reloaders).await;
    std::fs::write(&active.source.file, "rule_files: [a]").unwrap();
    assert!(matches!(active.reload().await, Err(ReloadError::Panicked)));
    assert_eq!((active.last_reload().success, active.metrics.successful.get()), (false, 0));
}

#[tokio::test]
async fn a_change_that_needs_a_restart_is_reported_until_it_is_reverted() {
    let folder = tempfile::tempdir().unwrap();
    let (active, _stop) = start(source(folder.path()), "global: {}", Reloaders::default()).await;
    for (text, expected) in [("storage: {exemplars: {max_exemplars: 5}}", 1), ("global: {}", 0)] {
        std::fs::write(&active.source.file, text).unwrap();
        active.reload().await.unwrap();
        let notices = active.last_reload().notices;
        let reports = notices.iter().filter(|n| n.text.contains("max_exemplars is in force after a restart"));
        assert_eq!(reports.count(), expected, "{text}: {notices:?}");
    }
}

#[tokio::test]
async fn a_variable_without_its_flag_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let text = "# %{COMMENT}\nglobal: {external_labels: {site: '%{SITE}'}}";
    let (active, _stop) = start(source(folder.path()), text, Reloaders::default()).await;
    assert_eq!(active.last_reload().notices[0].text, "%{SITE} is not replaced without --config.expand-env.");
    let expanding = ConfigSource { expanded_variable: Some(|_| Some("eu".to_owned())), ..source(folder.path()) };
    let (active, _stop) = start(expanding, text, Reloaders::default()).await;
    assert!(active.last_reload().notices.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_changed_file_is_reloaded() {
    let folder = tempfile::tempdir().unwrap();
    let source = ConfigSource { auto_reload: Some(Duration::from_secs(30)), ..source(folder.path()) };
    let file = source.file.clone();
    let rules = folder.path().join("a.rules");
    let (reloaders, mut applied) = counting();
    let _running = start(source, "rule_files: ['*.rules']", reloaders).await;
    applied.mark_unchanged();
    for (changed, text) in [(&file, "rule_files: ['*.rules'] # a"), (&rules, "groups: []"), (&rules, "groups: [] ")] {
        // The task notes the state of the files before its first sleep.
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert!(!applied.has_changed().unwrap(), "nothing changed before {text}");
        std::fs::write(changed, text).unwrap();
        applied.changed().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_newly_named_file_that_is_broken_is_loaded_once_it_is_mended() {
    let folder = tempfile::tempdir().unwrap();
    let source = ConfigSource { auto_reload: Some(Duration::from_secs(30)), ..source(folder.path()) };
    let (active, _stop) = start(source, "", Reloaders::default()).await;
    std::fs::write(&active.source.file, "scrape_config_files: [jobs.yml]").unwrap();
    for (text, jobs) in [("scrape_configs: [{job: a}]", 0), ("scrape_configs: [{job_name: a}]", 1)] {
        std::fs::write(folder.path().join("jobs.yml"), text).unwrap();
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert_eq!((active.last_reload().success, active.config().scrape_configs.len()), (jobs == 1, jobs));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_while_the_process_starts_is_reloaded() {
    let folder = tempfile::tempdir().unwrap();
    let source = ConfigSource { auto_reload: Some(Duration::from_secs(30)), ..source(folder.path()) };
    std::fs::write(&source.file, "").unwrap();
    let active = ActiveConfig::load(source, SupportedParts::default(), &Process::default()).unwrap();
    std::fs::write(&active.source.file, "scrape_configs: [{job_name: a}]").unwrap();
    let (_stop, stopped) = watch::channel(false);
    active.start(Reloaders::default(), stopped).await.unwrap();
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(active.config().scrape_configs.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_failed_with_the_tenants_file_is_repeated_once_that_is_corrected() {
    let folder = tempfile::tempdir().unwrap();
    let (reloaders, applied) = counting();
    let (active, _stop) = start(source(folder.path()), "", reloaders).await;
    let is_broken = Arc::new(AtomicBool::new(true));
    let is_rejected = {
        let is_broken = is_broken.clone();
        move || is_broken.load(Ordering::Relaxed)
    };
    let fails = is_rejected.clone();
    active
        .reload_tenants_first(move || ready(if fails() { Err("broken".into()) } else { Ok(()) }).boxed(), is_rejected);
    std::fs::write(&active.source.file, "scrape_configs: [{job_name: a}]").unwrap();
    active.reload().await.unwrap_err();
    // The gauge, the problems, the jobs, and how often a configuration was applied.
    for expected in [(0, 1, 0, 1), (1, 0, 1, 2)] {
        tokio::time::sleep(Duration::from_secs(100)).await;
        let problems = problems(active.last_reload()).len();
        let jobs = active.config().scrape_configs.len();
        assert_eq!((active.metrics.successful.get(), problems, jobs, *applied.borrow()), expected);
        is_broken.store(false, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn rule_files_that_match_nothing_are_pointed_out() {
    let folder = tempfile::tempdir().unwrap();
    let source = source(folder.path());
    std::fs::write(folder.path().join("a.yml"), "").unwrap();
    std::fs::write(&source.file, "rule_files: [a.yml, a.yaml, '*.rules', 'missing/*.yml']").unwrap();
    let supported = SupportedParts { rules: true, ..SupportedParts::default() };
    let active = ActiveConfig::load(source, supported, &Process::default()).unwrap();
    active.reload().await.unwrap();
    let text =
        |name| format!("rule_files: {}/{name} matches no file. This entry does nothing.", folder.path().display());
    let notices = active.last_reload().notices.into_iter().map(|notice| notice.text);
    assert_eq!(Vec::from_iter(notices), ["a.yaml", "missing/*.yml"].map(text));
}
