//! The role and the cluster that a data directory belongs to. Another role would ignore some of the directory's data,
//! such as deletions, and another cluster would hide its long-term storage.

use std::path::{Path, PathBuf};

use cluster::ClusterId;
use disk::{Disk, RealDisk};

use crate::Error;

/// The file that contains the subcommand, a space, and the cluster that the samples belong to.
const FILE: &str = "owner";
const ADVICE: &str = "It may be deleted. The next start then cannot check that the directory is of this cluster";

/// An all-in-one node keeps everything in this folder. The entries beside the folder belong to a single process.
pub const NODE_FOLDER: &str = "node";

/// Returns the folder of an all-in-one node in the locked directory. Fails if the node would ignore samples beside that
/// folder.
pub fn claim_for_node(storage: &Path) -> Result<PathBuf, Error> {
    let has = |name: &str| storage.join(name).exists();
    if has("raft") || has("log") || has("map") {
        let (recorded, _) = read(storage)?;
        let owner = if recorded.is_empty() { "all".to_owned() } else { recorded };
        return Err(Error::OtherRole { path: storage.into(), owner, role: "all --cluster.control-plane".to_owned() });
    }
    if has("wal") {
        return Err(Error::OfPrometheus(storage.into()));
    }
    Ok(storage.join(NODE_FOLDER))
}

/// Records that the subcommand `role` uses the locked directory. Fails if the directory has the data of another role.
pub fn claim_for_role(storage: &Path, role: &str) -> Result<(), Error> {
    // A node that was replaced has no incarnation until its next start.
    if ["lock", "incarnation"].iter().any(|name| storage.join(NODE_FOLDER).join(name).exists()) {
        return Err(Error::OfNode(storage.into()));
    }
    let (recorded, _) = read(storage)?;
    let has = |name: &str| storage.join(name).exists();
    let owners = match (has("raft"), has("log"), has("map")) {
        _ if recorded == role => return Ok(()),
        (false, false, false) => &[role][..],
        _ if !recorded.is_empty() => &[recorded.as_str()],
        // Earlier versions recorded no role.
        (true, true, false) => &["all"],
        (true, false, false) => &["ruler", "all"],
        (false, true, false) => &["ingester", "all"],
        (false, true, true) => &["ingester"],
        (false, false, true) => &["store", "compactor", "ingester"],
        // Several roles have used the directory.
        (true, _, true) => &[role],
    };
    if !owners.contains(&role) {
        return Err(Error::OtherRole { path: storage.into(), owner: owners[0].to_owned(), role: role.to_owned() });
    }
    write(storage, role)
}

/// Records the cluster of the directory's samples. Fails if the directory has the WAL of another cluster.
pub fn claim_for_cluster(storage: &Path, cluster: ClusterId) -> Result<(), Error> {
    let (role, owner) = read(storage)?;
    if owner == cluster.to_string() {
        return Ok(());
    }
    if !owner.is_empty() && storage.join("log").exists() {
        return Err(Error::OtherCluster { path: storage.into(), owner, cluster });
    }
    write(storage, &format!("{role} {cluster}"))
}

/// The role and the cluster; each is empty if it is not recorded.
fn read(storage: &Path) -> Result<(String, String), Error> {
    let file = storage.join(FILE);
    let text = match std::fs::read_to_string(&file) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.and_then(printable).map_err(Error::read(&file, ADVICE))?,
    };
    let (role, cluster) = text.split_once(' ').unwrap_or((&text, ""));
    Ok((role.trim().to_owned(), cluster.trim().to_owned()))
}

fn printable(text: String) -> std::io::Result<String> {
    let is_printable = text.trim().bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
    if is_printable { Ok(text) } else { Err(std::io::ErrorKind::InvalidData.into()) }
}

fn write(storage: &Path, line: &str) -> Result<(), Error> {
    let file = storage.join(FILE);
    RealDisk.replace(&file, format!("{line}\n").as_bytes()).map_err(Error::io("write", &file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_data_rejects_other_roles() {
        for (recorded, names, role, is_accepted) in [
            (None, "raft log", "all", true),
            (None, "raft log", "ingester", false),
            (None, "raft log", "ruler", false),
            (None, "log map", "ingester", true),
            (None, "log map", "all", false),
            (None, "raft log map", "ingester", true),
            (Some("ruler"), "raft", "ruler", true),
            (Some("ruler"), "raft", "all", false),
            (Some("store"), "wal", "all", true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            if let Some(recorded) = recorded {
                claim_for_role(dir.path(), recorded).unwrap();
            }
            names.split(' ').for_each(|name| std::fs::create_dir(dir.path().join(name)).unwrap());
            assert_eq!(claim_for_role(dir.path(), role).is_ok(), is_accepted, "{recorded:?} {names} {role}");
        }
    }

    #[test]
    fn a_node_with_all_roles_shares_its_directory_with_nobody() {
        for (name, rejection) in [("log", "belongs to `narthex all`,"), ("wal", "has the data of a Prometheus")] {
            let dir = tempfile::tempdir().unwrap();
            std::fs::create_dir(dir.path().join(name)).unwrap();
            assert!(claim_for_node(dir.path()).unwrap_err().to_string().contains(rejection), "{name}");
        }
        let dir = tempfile::tempdir().unwrap();
        crate::DataDir::open(&claim_for_node(dir.path()).unwrap()).unwrap();
        crate::retire(&claim_for_node(dir.path()).unwrap()).unwrap();
        let rejected = claim_for_role(dir.path(), "all").unwrap_err().to_string();
        assert!(rejected.contains("belongs to `narthex all --cluster.control-plane`"), "{rejected}");
    }

    #[test]
    fn a_directory_with_a_log_rejects_other_clusters() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("log")).unwrap();
        for (cluster, is_accepted) in [(1, true), (2, false), (1, true)] {
            claim_for_role(dir.path(), "all").unwrap();
            assert_eq!(claim_for_cluster(dir.path(), ClusterId(cluster)).is_ok(), is_accepted);
        }
    }
}
