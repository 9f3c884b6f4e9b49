//! `file_sd_configs`: reads files when their folders change, and at each refresh interval.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use config::glob::GlobPattern;
use config::{FileDiscovery, TargetFormat, TextError, parse_target_groups};
use notify::event::ModifyKind;
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use process::task;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior};
use tracing::{debug, error, warn};

use crate::group::{DiscoveredGroup, OriginGroups, groups_of};
use crate::problems::ProblemSlot;
use crate::publisher::Publisher;

/// The label with the name of the file.
const FILEPATH_LABEL: &str = "__meta_filepath";

/// Maximum length of a file. Protects memory from a pattern that matches other files.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Minimum time between two reads caused by changes. A log file among the files changes all the time.
const CHANGE_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Maximum number of files and patterns whose errors a job shows.
const SHOWN_ERRORS_MAX: usize = 5;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Rejected(#[from] TextError),
    #[error("the file has more than {FILE_BYTES_MAX} bytes")]
    TooLong,
    #[error("the name ends neither in .json nor in .yml nor in .yaml")]
    Extension,
}

/// The files that match the patterns, and their content.
#[derive(Default)]
struct Scan {
    /// Groups by file name.
    files: BTreeMap<String, Result<Vec<DiscoveredGroup>, ReadError>>,
    /// Patterns that match no file, with the reason.
    without_files: BTreeMap<String, String>,
}

/// Why files are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Refresh,
    /// A file or folder changed. This can be our own log file, so errors that were already logged are not logged again.
    Change,
}

/// State from previous reads.
#[derive(Default)]
struct Files {
    known: BTreeSet<String>,
    /// Errors of the last read, by file or pattern.
    errors: BTreeMap<String, String>,
}

impl Files {
    /// Whether to log this error. Otherwise our own log file could match the pattern and grow forever.
    fn must_log(&self, file: &str, why: &str, cause: Cause) -> bool {
        cause == Cause::Refresh || self.errors.get(file).is_none_or(|logged| logged != why)
    }

    fn show_errors(&self, problem: &ProblemSlot) {
        // With `[*.json, *.yml]`, one pattern without files is usual.
        let is_spare =
            |name: &String| !self.known.is_empty() && !self.known.contains(name) && name.contains(['*', '?', '[']);
        let errors = Vec::from_iter(self.errors.iter().filter(|(name, _)| !is_spare(name)));
        if errors.is_empty() {
            return problem.clear();
        }
        let shown = errors.iter().take(SHOWN_ERRORS_MAX).map(|(file, why)| format!("{file}: {why}"));
        let mut text = Vec::from_iter(shown).join("; ");
        if errors.len() > SHOWN_ERRORS_MAX {
            text += &format!("; and {} more", errors.len() - SHOWN_ERRORS_MAX);
        }
        problem.fail(text);
    }

    /// Converts the result of reading all files into updates. If a file cannot be read, its last groups stay; if it was
    /// deleted, they are removed.
    fn updates(&mut self, scan: Scan, cause: Cause) -> Vec<OriginGroups> {
        let gone = self.known.iter().filter(|file| !scan.files.contains_key(*file));
        let mut out: Vec<OriginGroups> =
            gone.map(|file| OriginGroups { origin: file.clone(), groups: Vec::new() }).collect();
        self.known = scan.files.keys().cloned().collect();
        let mut errors = BTreeMap::new();
        for (pattern, why) in scan.without_files {
            if self.errors.get(&pattern) != Some(&why) {
                warn!(pattern, error = why, "no file matches this pattern of file_sd_configs");
            }
            errors.insert(pattern, why);
        }
        for (file, groups) in scan.files {
            match groups {
                Ok(groups) => out.push(OriginGroups { origin: file, groups }),
                Err(e) => {
                    let why = e.to_string();
                    if self.must_log(&file, &why, cause) {
                        error!(file, error = why, "read target groups failed; the last good ones stay");
                    }
                    errors.insert(file, why);
                }
            }
        }
        self.errors = errors;
        out
    }
}

pub(crate) async fn run(config: FileDiscovery, problem: ProblemSlot, publisher: Arc<Publisher>) {
    let mut files = Files::default();
    while task::survive("file discovery", follow(&config, &mut files, &problem, &publisher)).await.is_none() {}
}

async fn follow(config: &FileDiscovery, files: &mut Files, problem: &ProblemSlot, publisher: &Publisher) {
    // One event is enough: any event causes a read of all files.
    let (wake, mut woken) = mpsc::channel::<()>(1);
    let mut watcher = watch(wake, &config.files);
    let mut refresh = tokio::time::interval(config.refresh_interval.to_std().max(Duration::from_millis(1)));
    refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut next_change = Instant::now();
    loop {
        let cause = tokio::select! {
            // Cancel-safe because both branches are: a tick or an event that is not taken stays available.
            _ = refresh.tick() => Cause::Refresh,
            event = woken.recv(), if watcher.is_some() => {
                if event.is_none() {
                    warn!("file watcher ended; files are read at each refresh interval");
                    watcher = None;
                }
                tokio::time::sleep_until(next_change).await;
                Cause::Change
            }
        };
        next_change = Instant::now() + CHANGE_INTERVAL_MIN;
        if let Some(watcher) = &mut watcher {
            // Watch before reading, so that no later change is missed.
            watch_directories(watcher, &config.files);
        }
        let patterns = config.files.clone();
        let Ok(scan) = tokio::task::spawn_blocking(move || read_all(&patterns)).await else { continue };
        let found = files.updates(scan, cause);
        files.show_errors(problem);
        for update in found {
            publisher.replace(update);
        }
        publisher.complete();
    }
}

fn watch(wake: mpsc::Sender<()>, patterns: &[String]) -> Option<RecommendedWatcher> {
    let names: Vec<GlobPattern> =
        patterns.iter().filter_map(|pattern| GlobPattern::parse(pattern.rsplit('/').next()?).ok()).collect();
    let on_event = move |event: notify::Result<notify::Event>| match event {
        // If the channel is full, the files will be read anyway.
        Ok(event) if concerns(&event, &names) => drop(wake.try_send(())),
        Ok(_) => {}
        Err(e) => warn!(error = %e, "watch files failed"),
    };
    match notify::recommended_watcher(on_event) {
        Ok(watcher) => Some(watcher),
        Err(e) => {
            warn!(error = %e, "start file watcher failed; files are read at each refresh interval");
            None
        }
    }
}

/// Whether files must be read again after an event in one of their folders. Writes count only for files that match a
/// pattern. Created, removed and renamed files always count, because Kubernetes updates files by replacing a symbolic
/// link beside them.
fn concerns(event: &notify::Event, names: &[GlobPattern]) -> bool {
    match event.kind {
        // Our own reads cause these events.
        EventKind::Access(_) => false,
        EventKind::Modify(ModifyKind::Data(_) | ModifyKind::Metadata(_)) => event.paths.iter().any(|path| {
            let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
            names.iter().any(|pattern| pattern.matches(&name))
        }),
        _ => true,
    }
}

fn directory_of(pattern: &str) -> &str {
    pattern.rsplit_once('/').map_or("./", |(dir, _)| if dir.is_empty() { "/" } else { dir })
}

fn watch_directories(watcher: &mut RecommendedWatcher, patterns: &[String]) {
    let directories: BTreeSet<&str> = patterns.iter().map(|pattern| directory_of(pattern)).collect();
    for directory in directories {
        if let Err(e) = watcher.watch(Path::new(directory), RecursiveMode::NonRecursive) {
            // The next refresh tries again. `Files::updates` logs that the folder is missing.
            debug!(directory, error = %e, "watch directory failed");
        }
    }
}

fn read_all(patterns: &[String]) -> Scan {
    let names = |directory: &str| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries.filter_map(|e| e.file_name().into_string().ok()).collect()
    };
    let exists = |file: &str| Path::new(file).symlink_metadata().is_ok();
    let mut scan = Scan::default();
    for pattern in patterns {
        let why = match config::glob::expand(pattern, &names, &exists) {
            Ok(files) if files.is_empty() => why_no_files(pattern),
            Ok(files) => {
                scan.files.extend(files.into_iter().map(|file| {
                    let groups = read(&file);
                    (file, groups)
                }));
                continue;
            }
            Err(e) => e.to_string(),
        };
        scan.without_files.insert(pattern.clone(), why);
    }
    scan
}

/// Explains why a pattern matches no file, with the error of the folder if it cannot be read.
fn why_no_files(pattern: &str) -> String {
    let directory = directory_of(pattern);
    match std::fs::read_dir(directory) {
        Err(e) if !directory.contains(['*', '?', '[']) => format!("folder {directory}: {e}"),
        _ => "no file of that name".to_owned(),
    }
}

fn read(file: &str) -> Result<Vec<DiscoveredGroup>, ReadError> {
    let format = TargetFormat::from_file_name(file).ok_or(ReadError::Extension)?;
    let length = std::fs::metadata(file)?.len();
    if length > FILE_BYTES_MAX {
        return Err(ReadError::TooLong);
    }
    groups_in(file, &config::text_of(std::fs::read(file)?)?, format)
}

/// Parses the groups in a file.
pub(crate) fn groups_in(file: &str, text: &str, format: TargetFormat) -> Result<Vec<DiscoveredGroup>, ReadError> {
    Ok(groups_of(file, parse_target_groups(text, format)?, Some((FILEPATH_LABEL, file))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_file_keeps_its_groups_and_a_missing_one_loses_them() {
        let mut files = Files::default();
        let good = |target: &str| {
            Ok(vec![DiscoveredGroup {
                source: "x".into(),
                targets: vec![crate::target(target)],
                ..DiscoveredGroup::default()
            }])
        };
        let mut look = |read: Vec<(&str, Result<Vec<DiscoveredGroup>, ReadError>)>| {
            let read = read.into_iter().map(|(file, groups)| (file.to_owned(), groups)).collect();
            let scan = Scan { files: read, ..Scan::default() };
            let updates = files.updates(scan, Cause::Refresh).into_iter();
            let shown = updates.map(|OriginGroups { origin, groups }| format!("{origin}:{}", groups.len()));
            shown.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(look(vec![("a", good("1")), ("b", good("2"))]), "a:1 b:1");
        assert_eq!(look(vec![("a", Err(ReadError::Extension)), ("b", good("2"))]), "b:1");
        assert_eq!(look(vec![("b", Ok(vec![]))]), "a:0 b:0");
        assert_eq!(look(vec![]), "b:0");
    }

    #[test]
    fn a_wildcard_without_files_is_shown_only_if_no_pattern_has_any() {
        for (file, pattern, is_shown) in
            [(None, "*.yml", true), (Some("a.json"), "*.yml", false), (Some("a.json"), "b.yml", true)]
        {
            let scan = Scan {
                files: file.map(|file: &str| (file.to_owned(), Ok(Vec::new()))).into_iter().collect(),
                without_files: [(pattern.to_owned(), "none".to_owned())].into(),
            };
            let mut files = Files::default();
            files.updates(scan, Cause::Refresh);
            let problems = crate::problems::Problems::default();
            let problem = problems.own_slot(String::new());
            files.show_errors(&problem);
            assert_eq!(problems.current().len(), usize::from(is_shown), "{file:?} {pattern}");
        }
    }

    #[test]
    fn files_are_found_and_read_by_pattern() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        std::fs::write(path("a.json"), r#"[{"targets": ["x:1"], "labels": {"l": "v"}}]"#).unwrap();
        std::fs::write(path("b.yml"), "- targets: ['y:1', 'y:2']\n").unwrap();
        std::fs::write(path("c.yml"), "targets: }").unwrap();
        let patterns = [path("*.json"), path("*.yml"), path("d.yml"), path("none/*.yml")];
        let Scan { files: read, without_files } = read_all(&patterns);
        assert_eq!(without_files[&path("d.yml")], "no file of that name");
        let missing = format!("folder {}: No such file or directory (os error 2)", path("none"));
        assert_eq!(without_files[&path("none/*.yml")], missing);
        let shown: Vec<String> = read
            .values()
            .map(|groups| match groups {
                Ok(groups) => {
                    let addresses = groups.iter().flat_map(|group| &group.targets).filter_map(|t| t.get("__address__"));
                    addresses.collect::<Vec<_>>().join(",")
                }
                Err(_) => "error".to_owned(),
            })
            .collect();
        assert_eq!(shown, ["x:1", "y:1,y:2", "error"]);
        let first = &read[&path("a.json")].as_ref().unwrap()[0];
        assert_eq!(first.source, format!("{}:0", path("a.json")));
        assert_eq!(first.labels["__meta_filepath"], path("a.json"));
        assert_eq!(first.labels["l"], "v");
    }

    #[test]
    fn writes_to_other_files_are_ignored() {
        let names = ["*.yml", "a.json"].map(|name| GlobPattern::parse(name).unwrap());
        let written = EventKind::Modify(ModifyKind::Data(notify::event::DataChange::Any));
        let renamed = EventKind::Modify(ModifyKind::Name(notify::event::RenameMode::To));
        for (kind, name, expected) in [
            (written, "narthex.log", false),
            (written, "b.json", false),
            (written, "a.json", true),
            (written, "x.yml", true),
            (EventKind::Access(notify::event::AccessKind::Any), "x.yml", false),
            // Kubernetes changes files like this.
            (renamed, "..data", true),
            (EventKind::Create(notify::event::CreateKind::File), "b.txt", true),
        ] {
            let event = notify::Event::new(kind).add_path(Path::new("/sd").join(name));
            assert_eq!(concerns(&event, &names), expected, "{kind:?} {name}");
        }
    }

    /// The process's log file matches the pattern.
    #[test]
    fn a_log_that_matches_the_pattern_does_not_grow_forever() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log.json");
        let mut lines = "{}\n".to_owned();
        let patterns = [dir.path().join("*.json").to_str().unwrap().to_owned()];
        let mut files = Files::default();
        let logged = [Cause::Refresh, Cause::Change, Cause::Change, Cause::Refresh, Cause::Change].map(|cause| {
            std::fs::write(&log, &lines).unwrap();
            let scan = read_all(&patterns);
            let (file, groups) = scan.files.first_key_value().unwrap();
            let is_logged = files.must_log(file, &groups.as_ref().unwrap_err().to_string(), cause);
            if is_logged {
                lines.push_str("{\"level\": \"ERROR\"}\n");
            }
            drop(files.updates(scan, cause));
            is_logged
        });
        // The second logged line changes the error once. Later lines do not.
        assert_eq!(logged, [true, true, false, true, false]);
    }
}
