//! `narthex tool import` and `adopt`: the command line.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use backup_export::import::{HistoryImport, ImportSource, ImportTotals, LabelFlag, ServerSource};
use clap::Args;
use cluster::ClusterId;
use model::{DurationMs, TenantId, TimestampMs, date};
use prometheus_import::{BucketTarget, HeldBlocks, ImportProgress};

use super::connection::{ConnectionFlags, SourceConnectionFlags};
use crate::flags::model_duration;
use crate::{environment, startup};

const PRINT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug, Clone)]
pub(super) struct ImportFlags {
    /// Blocks, or the data directory of a stopped Prometheus. With --url also an export, OpenMetrics text (- is
    /// standard input), or the URL of a Prometheus, Mimir, Narthex or VictoriaMetrics. The source is not modified.
    #[arg(long = "from", value_name = "SOURCE")]
    from: PathBuf,
    /// The destination server: `narthex all`, or a querier.
    #[arg(long = "url", value_name = "URL", required_unless_present = "objstore_config_file")]
    url: Option<String>,
    #[command(flatten)]
    connection: ConnectionFlags,
    #[command(flatten)]
    upload: UploadFlags,
    #[command(flatten)]
    intake: IntakeFlags,
    #[command(flatten)]
    source: SourceConnectionFlags,
    /// Instead of --url: the cluster's bucket configuration, in Thanos' format.
    #[arg(long = "objstore.config-file", value_name = "FILE", conflicts_with_all = ["url", "UploadFlags", "IntakeFlags"])]
    objstore_config_file: Option<PathBuf>,
    /// The id of the cluster that compacts and expires the blocks. Needed only if several have written to the bucket.
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id, conflicts_with = "url")]
    cluster: Option<ClusterId>,
    /// Also import data that was already imported for the tenant. This brings back samples that were deleted since.
    #[arg(long = "again")]
    again: bool,
}

/// Flags that need `--url`.
#[derive(Args, Debug, Clone)]
struct UploadFlags {
    /// A compactor, if the querier of --url does not proxy uploads.
    #[arg(long = "compactor-url", value_name = "URL")]
    compactor_url: Option<String>,
    /// Selector for the series to import from a server. May be repeated. Default: all.
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    /// Start of the range to read from a server, such as -30d or 2026-01-31. Default: its oldest sample.
    #[arg(long = "start", value_name = "TIME", allow_hyphen_values = true)]
    start: Option<String>,
    /// Exclusive end of the range to read from a server. Default: now.
    #[arg(long = "end", value_name = "TIME", allow_hyphen_values = true)]
    end: Option<String>,
    /// Import the external labels that a server adds to its series.
    #[arg(long = "keep-external-labels")]
    keep_external_labels: bool,
    /// Add this label to the series that lack it. NAME= removes the label. May be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE")]
    labels: Vec<LabelFlag>,
}

/// Flags of `import --url` and `restore`.
#[derive(Args, Debug, Clone)]
pub(super) struct IntakeFlags {
    /// Where the server has a series with other timestamps, add samples only in its gaps.
    #[arg(long = "fill-gaps")]
    fill_gaps: bool,
    /// Continue even if the server has series in the same time range with extra or missing labels.
    #[arg(long = "allow-twins")]
    allow_twins: bool,
    /// Only print the plan: how the samples overlap with stored ones, and what the retention would delete.
    #[arg(long = "dry-run")]
    dry_run: bool,
    /// Continue even if retention will delete samples. Already expired samples are skipped.
    #[arg(long = "accept-retention")]
    accept_retention: bool,
    /// How long to wait for an uploaded block to become queryable.
    #[arg(long = "compare-timeout", value_name = "DURATION", default_value = "2m", value_parser = model_duration)]
    compare_timeout: DurationMs,
}

#[derive(Args, Debug, Clone)]
pub(super) struct AdoptFlags {
    #[command(flatten)]
    target: TargetFlags,
    /// The ID of a lost cluster. --cluster takes over its blocks, deletions and stored rule groups.
    #[arg(long = "from-cluster", value_name = "ID", value_parser = cluster_id, requires = "cluster")]
    from_cluster: Option<ClusterId>,
}

#[derive(Args, Debug, Clone)]
struct TargetFlags {
    /// The cluster's bucket configuration, in Thanos' format.
    #[arg(long = "objstore.config-file", value_name = "FILE")]
    objstore_config_file: PathBuf,
    /// The id of the cluster that compacts and expires the blocks. Needed only if several have written to the bucket.
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster: Option<ClusterId>,
}

pub(super) fn cluster_id(text: &str) -> anyhow::Result<ClusterId> {
    let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    id.map(ClusterId).context("the id of a cluster has 32 hexadecimal digits")
}

impl IntakeFlags {
    pub(super) fn options(&self) -> backup_export::intake::Options {
        backup_export::intake::Options {
            compare_timeout: self.compare_timeout.to_std(),
            accepts_retention: self.accept_retention,
            is_dry_run: self.dry_run,
            fills_gaps: self.fill_gaps,
            allows_twins: self.allow_twins,
        }
    }
}

impl TargetFlags {
    fn bucket(&self) -> Result<bucket::Bucket, bucket::OpenError> {
        bucket::Bucket::from_file(&self.objstore_config_file, &environment::variable)
    }
}

impl AdoptFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        startup::block_on(async {
            let bucket = self.target.bucket()?;
            let mut out = io::stderr();
            let Some((lost, cluster)) = self.from_cluster.zip(self.target.cluster) else {
                let blocks = prometheus_import::adopt(bucket, self.target.cluster).await?;
                writeln!(out, "{blocks} imported blocks adopted: the retention of the cluster applies to them")?;
                return Ok(());
            };
            let adopted = prometheus_import::adopt_cluster(bucket, lost, cluster, process::clock::now()).await?;
            let blocks = adopted.blocks;
            writeln!(out, "{blocks} blocks of {lost} adopted: the retention of {cluster} applies to them")?;
            if let Some(range) = adopted.range {
                writeln!(out, "their samples are from {} to {}", date::format(range.mint), date::format(range.maxt))?;
            }
            match adopted.state {
                Some((deletions, groups)) => {
                    writeln!(out, "its compactor takes over {deletions} deletions and {groups} stored rule groups")?;
                }
                None => writeln!(out, "WARNING: the bucket has no state of {lost}: no deletions, no rule groups")?,
            }
            if !adopted.knows_successor {
                writeln!(
                    out,
                    "WARNING: the bucket has nothing of {cluster} yet. If that is mistyped, repeat the command"
                )?;
            }
            Ok(())
        })
    }
}

impl ImportFlags {
    pub(super) fn run(&self) -> anyhow::Result<()> {
        match (&self.url, &self.objstore_config_file) {
            (Some(url), _) => self.upload(url),
            (None, Some(file)) => self.copy(&TargetFlags { objstore_config_file: file.clone(), cluster: self.cluster }),
            (None, None) => unreachable!("the command line needs one of them"),
        }
    }

    fn upload(&self, url: &str) -> anyhow::Result<()> {
        let flags = &self.upload;
        let now = process::clock::now();
        let source = self.source(now)?;
        let mut uploads = self.connection.connect(flags.compactor_url.as_deref().unwrap_or(url))?;
        if self.intake.options().accepts_retention {
            uploads.accept_loss(sample_transfer::AcceptedLoss::Any);
        }
        let import = HistoryImport {
            uploads: &uploads,
            queries: &self.connection.connect(url)?,
            temporary: &std::env::temp_dir(),
            now,
            options: self.intake.options(),
            labels: &flags.labels,
            again: self.again,
        };
        let mut summary = ImportTotals::default();
        let imported = import.run(&source, &mut summary);
        if summary.account.has_begun() {
            writeln!(io::stderr(), "{summary}").ok();
        }
        Ok(imported?)
    }

    fn source(&self, now: TimestampMs) -> anyhow::Result<ImportSource> {
        let UploadFlags { selectors, start, end, keep_external_labels, .. } = &self.upload;
        let Some(url) = self.source_url() else {
            let selects = !selectors.is_empty() || start.is_some() || end.is_some() || *keep_external_labels;
            ensure!(!selects, "--match, --start, --end and --keep-external-labels need a URL in --from");
            return Ok(ImportSource::Path(self.from.clone()));
        };
        let time = |text: &Option<String>| text.as_ref().map(|text| sample_transfer::parse_time(text, now)).transpose();
        Ok(ImportSource::Server(Box::new(ServerSource {
            connection: self.source.connect(url)?,
            selectors: selectors.clone(),
            start: time(start)?,
            end: time(end)?.map_or(now, |end| end.min(now)),
            keeps_external_labels: *keep_external_labels,
        })))
    }

    fn source_url(&self) -> Option<&str> {
        self.from.to_str().filter(|from| from.starts_with("http://") || from.starts_with("https://"))
    }

    fn copy(&self, target: &TargetFlags) -> anyhow::Result<()> {
        ensure!(self.source_url().is_none() && !self.from.is_file(), "a server or a text is imported with --url");
        let tenant = self.connection.tenant.as_deref().unwrap_or(TenantId::ANONYMOUS);
        let tenant = TenantId::new(tenant).with_context(|| format!("{tenant:?} cannot name a tenant"))?;
        startup::block_on(async {
            let held = if self.again { HeldBlocks::ImportAgain } else { HeldBlocks::Skip };
            let target = BucketTarget { bucket: target.bucket()?, tenant, cluster: target.cluster, held };
            let imported = prometheus_import::into_bucket(&self.from, target, print_progress()).await?;
            let mut out = io::stderr();
            for path in prometheus_import::unread_entries(&self.from) {
                writeln!(out, "WARNING: {} is left out: it is no block", path.display())?;
            }
            for problem in &imported.problems {
                writeln!(out, "WARNING: {problem}")?;
            }
            if imported.held > 0 {
                let what = "blocks were imported before; --again brings back samples that were deleted from them";
                writeln!(out, "{} {what}", imported.held)?;
            }
            if imported.blocks > 0 {
                writeln!(out, "WARNING: the retention may delete these blocks; only an import with --url checks that")?;
            }
            if let Some(cluster) = imported.cluster.filter(|_| imported.blocks > 0) {
                writeln!(out, "the retention of the cluster {cluster} applies to the blocks")?;
            }
            writeln!(
                out,
                "{} blocks imported, {} samples from the write-ahead log",
                imported.blocks, imported.samples
            )?;
            Ok(())
        })
    }
}

/// Prints the progress once a second.
fn print_progress() -> impl FnMut(ImportProgress) {
    let mut printed = Instant::now();
    move |progress| {
        if printed.elapsed() < PRINT_INTERVAL {
            return;
        }
        printed = Instant::now();
        let line = match progress {
            ImportProgress::Blocks { done, total } => format!("blocks: {done} of {total}"),
            ImportProgress::Wal { done, total } => format!("write-ahead log: {} %", done * 100 / total.max(1)),
        };
        // Ignore write errors: the import goes on even if nobody reads the output.
        writeln!(io::stderr(), "{line}").ok();
    }
}
