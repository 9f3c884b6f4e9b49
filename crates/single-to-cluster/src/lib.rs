//! Gives a cluster the data of a single process, whose directory starts as one of its nodes
//! (`docs/internals/takeover.md`).
//!
//! Before the node starts, [`Takeover::prepare`] puts all samples into the bucket. While it runs, [`Takeover::run`] gives
//! the rest to the control plane. Every step can be repeated, and each start repeats all until the last one is done. The
//! files of the process are only read.

mod finishing;
mod preparing;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bucket::{Bucket, ClusterState, ManifestId};
use cluster::{ClusterMap, Features};
use membership::Reporter;
use model::{TimeRange, TimestampMs};
use parking_lot::Mutex;
use rule_runner::{Manager, SavedStates};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// The [`Record`], in the folder of the node. It exists once the takeover has ended.
const RECORD_FILE: &str = "takeover.json";

pub type TakeoverCause = Box<dyn std::error::Error + Send + Sync>;

/// Why a node does not take its directory over.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Directory(#[from] data_dir::Error),
    #[error("read the control plane of the process")]
    ControlPlane(#[from] control_plane::single::Error),
    #[error(transparent)]
    Alerts(#[from] rule_runner::AlertLogError),
    #[error(transparent)]
    Samples(TakeoverCause),
    #[error("put the blocks into the bucket of --objstore.config-file")]
    Bucket(#[from] bucket::Error),
    #[error(
        "the directory is older than the state in the bucket, as after a snapshot of the disk was put back. Start it as one \
         process first, which takes the newer deletions and rule groups from there"
    )]
    PutBack,
}

/// A copy of the WAL and the head of the single process, whose samples are to be cut into blocks.
pub struct CopiedWal {
    pub storage: PathBuf,
    /// The cluster map of the single process.
    pub map: Arc<ClusterMap>,
    /// The folder for the blocks.
    pub blocks: PathBuf,
}

/// What the copied WAL has shown.
pub struct WalSummary {
    pub newest_manifest: Option<ManifestId>,
    /// The time range in which the WAL has lost samples.
    pub lost: Option<TimeRange>,
}

/// What a takeover needs from its running node.
pub struct TakeoverNode {
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub reporter: Reporter,
    pub rules: Arc<Manager>,
    pub health: health::ProblemRegistry,
}

/// The takeover of a directory, in progress or ended.
///
/// An all-in-one node creates one at startup if [`Takeover::concerns`] its directory. [`Takeover::prepare`] marks the
/// directory and puts all samples into the bucket. The takeover is then unfinished, and the node helps to form no
/// group. [`Takeover::run`] retries until the control plane has the deletions, rule groups and alerts; it gives up the
/// alerts after `ALERT_ATTEMPTS_MAX` attempts, and leaves rejected rule groups to the compactor. It then records the
/// adoption in the bucket, and writes `takeover.json`. A restart before that repeats all steps. After it,
/// [`Takeover::ended`] loads the record, and `run` only lists the old folders as a problem while they exist.
pub struct Takeover {
    storage: PathBuf,
    bucket: Bucket,
    record: Record,
    /// What the control plane has yet to get. `None` once it has everything.
    remainder: Mutex<Option<Arc<Remainder>>>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// The cluster id of the single process.
    cluster: String,
    /// The folders of the process that nothing needs afterwards.
    removable: Vec<String>,
    /// The end of the single process's WAL. It changes if a version that does not know the marker runs on the
    /// directory.
    log_end: Option<WalEnd>,
}

/// The name and the size in bytes of the last segment of a WAL.
#[derive(PartialEq, Serialize, Deserialize)]
struct WalEnd(String, u64);

/// What the control plane has yet to get.
struct Remainder {
    /// The state of the single process, as it is stored in the bucket.
    state: ClusterState,
    alerts: SavedStates,
    features: Features,
    stored_at: TimestampMs,
}

impl Takeover {
    /// Whether a single process has used the directory.
    pub fn concerns(storage: &Path) -> bool {
        let has = |name: &str| storage.join(name).exists();
        has("raft") && has("log") && !has("map") || record_file(storage).exists()
    }

    /// Loads the record of a finished takeover. `None` if the takeover has not ended.
    pub fn ended(storage: &Path, bucket: &Bucket) -> Result<Option<Takeover>, Error> {
        let file = record_file(storage);
        let record = match fs::read(&file) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let advice =
            "Put back a copy. If it is deleted while raft/ and log/ lie beside node/, the takeover begins again";
        let record = record.map_err(data_dir::Error::read(&file, advice))?;
        Ok(Some(Takeover { storage: storage.to_owned(), bucket: bucket.clone(), record, remainder: Mutex::default() }))
    }

    /// While this is true, the node must not help to form a group. So the cluster serves no query before it has the old
    /// data.
    pub fn is_unfinished(&self) -> bool {
        self.remainder.lock().is_some()
    }

    /// The features that the node requests.
    pub fn wanted_features(&self) -> Features {
        self.remainder.lock().as_ref().map(|remainder| remainder.features).unwrap_or_default()
    }
}

fn wal_end(storage: &Path) -> Option<WalEnd> {
    let is_segment = |file: &fs::DirEntry| file.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit);
    let segments = fs::read_dir(storage.join("log")).ok()?.flatten().filter(is_segment);
    let last = segments.max_by_key(fs::DirEntry::file_name)?;
    Some(WalEnd(last.file_name().to_string_lossy().into_owned(), last.metadata().ok()?.len()))
}

fn record_file(storage: &Path) -> PathBuf {
    storage.join(data_dir::NODE_FOLDER).join(RECORD_FILE)
}
