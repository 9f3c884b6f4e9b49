//! One foreign bucket, and its folders with blocks. With `by_name`, the folders of Mimir follow the tenants file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bucket::{PageCache, ReadOnlyBucket};
use config::foreign_buckets::{ForeignBucket, ForeignBucketLayout};
use health::{Problem, ProblemName};
use parking_lot::Mutex;
use process::task;
use storage::chain;
use tenants::Tenants;
use tokio::sync::{Notify, Semaphore, mpsc};

use super::labels::Mapping;
use super::readers::{self, Reader, entry_of};
use super::source::{BucketSource, LISTING_ADVICE, not_listed};
use super::{BucketMetrics, OpenError, Variables};

/// Maximum number of folders of one bucket that are listed at once.
const LISTINGS_MAX: usize = 64;

/// Held until a first listing has ended.
pub(crate) type FirstListing = mpsc::Sender<()>;

/// What all buckets of a process share.
#[derive(Clone)]
pub(crate) struct FolderDependencies {
    pub(crate) variable: Variables,
    pub(crate) cache: Option<PageCache>,
    pub(crate) metrics: BucketMetrics,
    pub(crate) tenants: Tenants,
}

pub(crate) struct BucketFolders {
    config: Arc<ForeignBucket>,
    store_file: PathBuf,
    dependencies: FolderDependencies,
    listings: Arc<Semaphore>,
    /// The top of Thanos' bucket, or the folders of Mimir that `tenants` names.
    configured: Vec<Arc<BucketSource>>,
    /// The top of Mimir's bucket.
    top: Option<ReadOnlyBucket>,
    /// The lock is held only briefly.
    state: Mutex<FoldersState>,
}

#[derive(Default)]
struct FoldersState {
    /// The names at the top of Mimir's bucket, at its last successful listing.
    names: Option<BTreeSet<String>>,
    /// Why the last listing of the top failed, if it did.
    error: Option<String>,
    /// The folders that tenants read by their name, or why they cannot be opened.
    by_name: BTreeMap<String, Result<FollowedFolder, FolderError>>,
}

/// Why a folder is not open.
#[derive(Debug, thiserror::Error)]
enum FolderError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Panicked(#[from] tokio::task::JoinError),
}

struct FollowedFolder {
    source: Arc<BucketSource>,
    _listing: task::Owned,
}

impl BucketFolders {
    /// Sends no request yet.
    pub(crate) fn open(
        config: ForeignBucket,
        store_file: PathBuf,
        dependencies: FolderDependencies,
    ) -> Result<BucketFolders, OpenError> {
        let mut folders = BucketFolders {
            config: Arc::new(config),
            store_file,
            dependencies,
            listings: Arc::new(Semaphore::new(LISTINGS_MAX)),
            configured: Vec::new(),
            top: None,
            state: Mutex::default(),
        };
        if folders.config.layout == ForeignBucketLayout::Thanos {
            folders.configured = vec![folders.open_source(None)?];
        } else {
            let sources = folders.config.tenants.iter().map(|entry| folders.open_source(Some(&entry.source)));
            folders.configured = sources.collect::<Result<_, _>>()?;
            folders.top = Some(folders.open_folder(None)?);
        }
        Ok(folders)
    }

    fn name_of(&self, folder: Option<&str>) -> String {
        folder.map_or_else(|| self.config.name.clone(), |folder| format!("{}/{folder}", self.config.name))
    }

    fn open_folder(&self, folder: Option<&str>) -> Result<ReadOnlyBucket, OpenError> {
        ReadOnlyBucket::from_file(&self.store_file, folder.unwrap_or_default(), self.dependencies.variable)
            .map_err(|e| OpenError::Bucket(self.name_of(folder), e.into()))
    }

    fn open_source(&self, folder: Option<&str>) -> Result<Arc<BucketSource>, OpenError> {
        Ok(Arc::new(BucketSource {
            bucket: self.dependencies.cache.iter().fold(self.open_folder(folder)?, ReadOnlyBucket::with_cache),
            name: self.name_of(folder),
            mapping: Mapping { bucket: self.config.clone(), folder: folder.map(str::to_owned) },
            listings: self.listings.clone(),
            metrics: self.dependencies.metrics.clone(),
            state: Mutex::default(),
            known: tokio::sync::Mutex::default(),
            outdated: Notify::new(),
        }))
    }

    /// Starts the tasks that list the bucket.
    pub(crate) fn start(self: &Arc<Self>, first: &FirstListing) -> Vec<task::Owned> {
        let mut tasks = Vec::from_iter(self.configured.iter().map(|source| source.start(Some(first.clone()))));
        if self.top.is_some() {
            let this = self.clone();
            let mut first = Some(first.clone());
            tasks.push(task::spawn_owned("foreign bucket", async move {
                while task::survive("listing of a foreign bucket", this.follow_top(first.take())).await.is_none() {
                    tokio::time::sleep(bucket::RETRY_INTERVAL).await;
                }
            }));
        }
        tasks
    }

    /// Lists the top of Mimir's bucket regularly, and after each change of the tenants.
    async fn follow_top(self: &Arc<Self>, mut first: Option<FirstListing>) {
        let mut changes = self.dependencies.tenants.changes();
        loop {
            self.refresh_top(first.take()).await;
            let interval = self.config.sync_interval.to_std();
            let pause = if self.lacks_folders() { bucket::RETRY_INTERVAL.min(interval) } else { interval };
            drop(tokio::time::timeout(pause, changes.changed()).await);
        }
    }

    fn lacks_folders(&self) -> bool {
        let state = self.state.lock();
        self.config.by_name && (state.error.is_some() || state.by_name.values().any(Result::is_err))
    }

    pub(crate) async fn refresh_top(self: &Arc<Self>, first: Option<FirstListing>) {
        // Without `by_name`, the names only show which tenants lack their source.
        let is_needed = self.config.by_name || self.dependencies.tenants.are_enabled();
        let Some(top) = self.top.as_ref().filter(|_| is_needed) else { return };
        let listed = top.folders().await;
        for name in self.record_top(listed) {
            let this = self.clone();
            let folder = name.clone();
            // Opening reads files, and a folder may be on a network file system.
            let opened = match tokio::task::spawn_blocking(move || this.open_source(Some(&folder))).await {
                Ok(opened) => opened.map_err(FolderError::from),
                Err(panic) => Err(panic.into()),
            };
            let followed = opened.map(|source| FollowedFolder { _listing: source.start(first.clone()), source });
            self.state.lock().by_name.insert(name, followed);
        }
    }

    /// Closes the folders that no tenant reads any more. Returns those to open.
    fn record_top(&self, listed: Result<BTreeSet<String>, bucket::Error>) -> Vec<String> {
        let file = self.dependencies.tenants.current();
        let mut state = self.state.lock();
        state.error = listed.as_ref().err().map(|e| chain(e));
        if let Ok(names) = listed {
            state.names = Some(names);
        }
        let readers = Reader::all(&file).filter(|reader| self.is_read_by_name(reader.name));
        let wanted: BTreeSet<&str> = readers.map(|reader| reader.name).filter(|name| state.has(name)).collect();
        state.by_name.retain(|name, _| wanted.contains(name.as_str()));
        wanted.into_iter().filter(|name| state.followed(name).is_none()).map(str::to_owned).collect()
    }

    fn is_read_by_name(&self, folder: &str) -> bool {
        self.top.is_some() && self.config.by_name && entry_of(&self.config, folder).is_none()
    }

    /// The folders in which a tenant may have blocks. Adds a warning if its folder is not open yet.
    pub(crate) fn sources_of(&self, reader: Reader<'_>, warnings: &mut Vec<String>) -> Vec<Arc<BucketSource>> {
        let mut sources = Vec::from_iter(self.configured.iter().filter(|one| one.mapping.is_for(reader)).cloned());
        if self.is_read_by_name(reader.name) {
            let state = self.state.lock();
            match state.followed(reader.name) {
                Some(source) => sources.push(source.clone()),
                None if state.names.is_some() && !state.has(reader.name) => {}
                None => warnings.push(not_listed(&self.name_of(Some(reader.name)))),
            }
        }
        sources
    }

    /// All folders that are open.
    pub(crate) fn sources(&self) -> Vec<Arc<BucketSource>> {
        let state = self.state.lock();
        let by_name = state.by_name.values().flatten().map(|folder| &folder.source);
        self.configured.iter().chain(by_name).cloned().collect()
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let file = self.dependencies.tenants.current();
        let sources = self.sources();
        let mut problems = Vec::from_iter(sources.iter().filter_map(|source| source.problem()));
        let state = self.state.lock();
        let has_source = |name: &str| match self.top {
            Some(_) => state.has(name),
            None => sources.iter().any(|source| source.has_blocks_of(name)),
        };
        problems.extend(readers::unmapped(&self.config, &file, has_source));
        let mut add = |folder: Option<&str>, fault: String, advice: &'static str| {
            let name = self.name_of(folder);
            let description = format!("The foreign bucket {name} {fault}.");
            problems.push(Problem::warning(ProblemName::ForeignBucketUnreadable, &name, description, advice));
        };
        for (folder, opened) in &state.by_name {
            if let Err(error) = opened {
                add(Some(folder), format!("cannot be opened: {}", chain(error)), LISTING_ADVICE);
            }
        }
        // Without `by_name`, the credentials need to allow only the configured folders.
        if self.config.by_name {
            let is_read = || !self.configured.is_empty() || file.tenants.keys().any(|id| state.has(file.name(id)));
            if let Some(error) = &state.error {
                add(None, format!("cannot be listed: {error}"), LISTING_ADVICE);
            } else if state.names.is_some() && state.by_name.is_empty() && !is_read() {
                let advice = "Check the prefix of the object store, and list the tenants in --tenants.file.";
                add(None, "has no folder with the name of a tenant".to_owned(), advice);
            }
        }
        problems
    }
}

impl FoldersState {
    fn has(&self, folder: &str) -> bool {
        self.names.as_ref().is_some_and(|names| names.contains(folder))
    }

    fn followed(&self, folder: &str) -> Option<&Arc<BucketSource>> {
        Some(&self.by_name.get(folder)?.as_ref().ok()?.source)
    }
}
