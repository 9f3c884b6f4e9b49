//! One process with two tenants, pairs, deltas, a foreign bucket and every optional route.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use harness::{Client, free_address, now_ms};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::PATIENCE;
use crate::narthex::Setup;
use crate::process;
use crate::write::{self, Series};

/// Sends the inputs. It is the default tenant, which reads the foreign bucket.
pub const GREEDY: &str = "greedy";
pub const QUIET: &str = "quiet";

/// Series of the metric `m` in the head, and of `foreign` in each replica of the bucket.
const SERIES: usize = 500;
/// The first sample of the foreign bucket, at the start of a block.
pub(super) const FOREIGN_START_S: usize = 1_699_999_200;

const FLAGS: [&str; 8] = [
    "--memory.limit=512MiB",
    "--storage.tsdb.retention.time=0s",
    "--web.enable-backup-api",
    "--web.enable-block-upload",
    "--web.enable-admin-api",
    "--web.enable-rules-api",
    "--web.enable-otlp-receiver",
    "--enable-feature=otlp-deltatocumulative",
];

#[derive(Clone, Debug)]
pub struct Site {
    pub setup: Setup,
    pub(super) store_api: String,
    _bucket: Arc<TempDir>,
}

/// Two replicas whose samples overlap. Several sites can read it.
pub struct ForeignBucket {
    folder: Arc<TempDir>,
    flag: String,
}

impl ForeignBucket {
    pub fn new() -> Result<ForeignBucket> {
        let folder = Arc::new(tempfile::tempdir()?);
        Ok(ForeignBucket { flag: write_bucket(folder.path())?, folder })
    }
}

impl Site {
    /// Writes the files of the process to `folder`.
    pub fn new(folder: &Path, bucket: &ForeignBucket) -> Result<Site> {
        let mut setup = Setup::narthex(folder)?;
        let tenants = folder.join("tenants.yml");
        let settings = json!({
            "enabled": true, "trust_header": true, "default_tenant": GREEDY, "operator_tokens": crate::operator::tokens(),
            "defaults": {"ha_pairs": {"enabled": true}}, "tenants": {GREEDY: {}, QUIET: {}},
        });
        std::fs::write(&tenants, settings.to_string())?;
        let store_api = free_address()?;
        setup.flags.extend(FLAGS.map(str::to_owned));
        setup.flags.push(format!("--tenants.file={}", tenants.display()));
        setup.flags.push(format!("--thanos.listen-address={store_api}"));
        setup.flags.push(bucket.flag.clone());
        Ok(Site { setup, store_api, _bucket: bucket.folder.clone() })
    }

    pub fn client(&self, tenant: &str) -> Client {
        Client::new(&self.setup.address(), PATIENCE).with_header("X-Scope-OrgID", tenant)
    }

    /// Writes the series that inputs select: `one`, and many of `m`.
    pub fn write_series(&self) -> Result<()> {
        let many = (0..SERIES).map(|n| Series::new("m", &[("n", &format!("{n:0100}"))]));
        let all = many.chain([Series::new("one", &[("a", "b")])]).map(|series| series.with_sample(now_ms(), 1.0));
        write::push(&mut self.client(GREEDY), &Vec::from_iter(all))
    }
}

/// Returns the flag that names the bucket.
fn write_bucket(folder: &Path) -> Result<String> {
    let blocks = folder.join("foreign");
    let samples = folder.join("samples.txt");
    for (offset_s, replica) in ["a", "b"].into_iter().enumerate() {
        let mut text = String::new();
        for n in 0..SERIES {
            for at_s in (FOREIGN_START_S + offset_s..).step_by(60).take(10) {
                writeln!(text, "foreign{{n=\"{n:0100}\",replica=\"{replica}\"}} 1 {at_s}")?;
            }
        }
        std::fs::write(&samples, text + "# EOF\n")?;
        let mut tool = process::command(&process::binary()?);
        let output =
            tool.args(["tool", "tsdb", "create-blocks-from", "openmetrics"]).args([&samples, &blocks]).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let metas = std::fs::read_dir(&blocks)?.flatten().map(|block| block.path().join("meta.json"));
    for file in metas.filter(|file| file.exists()) {
        let mut meta: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        meta["thanos"] = json!({"labels": {"site": "eu"}});
        std::fs::write(file, meta.to_string())?;
    }
    std::fs::write(folder.join("store.yml"), format!("type: FILESYSTEM\nconfig: {{directory: {blocks:?}}}\n"))?;
    let file = folder.join("foreign.yml");
    let bucket = "{name: f, objstore_config_file: store.yml, layout: thanos, replica_labels: [replica]}";
    std::fs::write(&file, format!("buckets: [{bucket}]"))?;
    Ok(format!("--objstore.foreign-config-file={}", file.display()))
}
