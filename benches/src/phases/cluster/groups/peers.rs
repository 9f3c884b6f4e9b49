//! The other binaries of the phase `groups`: MinIO as the bucket, and Thanos.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rig::node::Node;

use super::nodes::Nodes;

/// Name and password of a server that listens on loopback for minutes.
const CREDENTIAL: &str = "benchmark";

pub(super) struct Bucket {
    /// Its configuration, which Narthex and Thanos read alike.
    pub(super) file: PathBuf,
    /// `None` if the bucket is a folder.
    server: Option<Nodes>,
}

impl Bucket {
    pub(super) fn is_remote(&self) -> bool {
        self.server.is_some()
    }
}

/// Creates an empty bucket in MinIO, or in a folder if `NARTHEX_MINIO` names no binary.
pub(super) fn start_bucket(folder: &Path) -> Result<Bucket> {
    let file = folder.join("bucket.yml");
    let objects = folder.join("objects");
    // MinIO takes a folder for a bucket.
    std::fs::create_dir_all(objects.join("blocks")).context("create the bucket")?;
    let Some(minio) = harness::variable("NARTHEX_MINIO") else {
        eprintln!("queries over blocks are left out: NARTHEX_MINIO names no program");
        std::fs::write(&file, format!("type: FILESYSTEM\nconfig: {{directory: '{}'}}\n", objects.display()))?;
        return Ok(Bucket { file, server: None });
    };
    let mut nodes = Nodes::new(Path::new(&minio), folder)?;
    nodes.start("minio", |command, node| {
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CALLHOME_ENABLE", "off")]);
        command.envs([("MINIO_ROOT_USER", CREDENTIAL), ("MINIO_ROOT_PASSWORD", CREDENTIAL)]);
        command.args(["server", "--quiet", "--address", &node.http]).arg("--certs-dir").arg(&node.data).arg(&objects);
    })?;
    nodes.until_ready("/minio/health/cluster")?;
    let endpoint = &nodes.first("minio")?.http;
    let keys = format!("access_key: {CREDENTIAL}, secret_key: {CREDENTIAL}, region: us-east-1");
    std::fs::write(
        &file,
        format!("type: S3\nconfig: {{bucket: blocks, endpoint: '{endpoint}', insecure: true, {keys}}}\n"),
    )?;
    Ok(Bucket { file, server: Some(nodes) })
}

/// Starts a store gateway and a querier with default settings. Also returns their name with the version. Returns `None`
/// if `NARTHEX_THANOS` names no binary.
pub(super) fn start_thanos(folder: &Path, bucket: &Bucket) -> Result<Option<(Nodes, String)>> {
    let Some(thanos) = harness::variable("NARTHEX_THANOS").map(PathBuf::from) else {
        eprintln!("Thanos is left out: NARTHEX_THANOS names no program");
        return Ok(None);
    };
    let output = Command::new(&thanos).arg("--version").output().context("ask Thanos for its version")?;
    // "thanos, version 0.42.4 (branch: …"
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let name = format!("Thanos {}", text.split(' ').nth(2).context("the version of Thanos")?);
    let listen = |node: &Node| [format!("--http-address={}", node.http), format!("--grpc-address={}", node.grpc)];
    let mut nodes = Nodes::new(&thanos, folder)?;
    nodes.start("store", |command, node| {
        command.arg("store").args(listen(node)).arg(format!("--data-dir={}", node.data.display()));
        command.arg(format!("--objstore.config-file={}", bucket.file.display()));
    })?;
    nodes.until_ready("/-/ready")?;
    let endpoint = format!("--endpoint={}", nodes.first("store")?.grpc);
    nodes.start("querier", |command, node| {
        command.args(["query", "--query.timeout=10m", &endpoint]).args(listen(node));
    })?;
    nodes.until(|nodes| {
        let stores = nodes.client()?.get("/api/v1/stores")?.success("stores")?;
        ensure!(stores.excerpt().contains("tenant_id"), "the querier does not know the gateway: {}", stores.excerpt());
        Ok(())
    })?;
    Ok(Some((nodes, name)))
}
