//! The data directory of a node: its lock, its incarnation, its settled clock, and the marker files that show whether
//! its WAL can be trusted. This crate knows the names of an ingester's folders, but none of their formats.

mod ballast;
mod capacity;
mod lock;
mod owner;
mod quarantine;
mod settled_time;
pub mod unsynced;

use std::io;
use std::path::{Path, PathBuf};

pub use ballast::allocate_ballast;
pub use capacity::scarce_capacity_bytes;
pub use lock::DataDir;
pub use owner::{NODE_FOLDER, claim_for_cluster, claim_for_node, claim_for_role};
pub use quarantine::{quarantine, retire};
pub use settled_time::SettledTime;

const INCARNATION_ADVICE: &str = "put back a copy of the file; `log-begun` beside it is one. Without a copy, the start needs \
    the file, log/ and chunks/ moved away, which loses the samples that are neither in blocks nor on other ingesters";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Another process holds the lock. Prometheus locks the same file.
    #[error("data directory {} is in use by another Narthex or Prometheus; stop it first", .0.display())]
    InUse(PathBuf),
    #[error("{} is corrupt ({INCARNATION_ADVICE})", .0.display())]
    BadIncarnation(PathBuf, #[source] std::num::ParseIntError),
    #[error("{} is missing beside a WAL: the directory is corrupt ({INCARNATION_ADVICE})", .0.display())]
    NoIncarnation(PathBuf),
    #[error(
        "data directory {} belongs to `narthex {owner}`, and `narthex {role}` cannot take it over; give another \
         --storage.path. `narthex tool backup` and `restore` move blocks between servers",
        path.display()
    )]
    OtherRole { path: PathBuf, owner: String, role: String },
    #[error(
        "data directory {} belongs to `narthex all --cluster.control-plane`, which keeps its files in `node/`; start that \
         command, or give another --storage.path",
        .0.display()
    )]
    OfNode(PathBuf),
    #[error(
        "data directory {} has samples of cluster {owner}, not of {cluster}; check --storage.path and \
         --cluster.control-plane. If its `raft/` or `map` is lost for good, delete its file `owner`",
        path.display()
    )]
    OtherCluster { path: PathBuf, owner: String, cluster: cluster::ClusterId },
    #[error(
        "data directory {} has the data of a Prometheus, which a node of a cluster does not read; give another \
         --storage.path, and move its blocks with `narthex tool import`",
        .0.display()
    )]
    OfPrometheus(PathBuf),
    #[error("{action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    /// For `map_err`: `action` on `path` failed.
    pub fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }

    /// For `map_err`: reading a small file failed. See [`disk::with_advice`].
    pub fn read(path: &Path, advice: &'static str) -> impl FnOnce(io::Error) -> Error + use<> {
        let error = Error::io("read", path);
        move |source| error(disk::with_advice(source, advice))
    }
}
