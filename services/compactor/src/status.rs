//! What a compactor reports with its heartbeats.

use block::Format;
use cluster::{Feature, Features};
use proto::v1;

use crate::{CompactorPolicy, CompactorProgress, FormatReport, ProgressReport};

impl CompactorPolicy {
    /// The retention that heartbeats report, for the status of queriers.
    pub fn reported_retention(&self) -> v1::Retention {
        v1::Retention { time_ms: self.retention.map(|time| time.0), bytes: self.retention_bytes }
    }
}

impl CompactorProgress {
    /// Reports blocks that are not merged because they are corrupt, and retentions that get shorter or are not applied.
    pub fn report_to(&self, health: &health::ProblemRegistry) {
        let progress = self.clone();
        health.add_source(move || progress.retention_problems());
        let progress = self.clone();
        health.add_source(move || progress.removals.problems());
        let progress = self.clone();
        health.add_source(move || progress.owner_problem());
        let progress = self.clone();
        health.add_source(move || progress.format_problems());
        let progress = self.clone();
        health.add_source(move || {
            progress.report().corrupt.into_iter().map(|block| {
                let description = format!("Block {} is corrupt, and is not compacted: {}.", block.ulid, block.problem);
                let advice = "Restore it from a backup or delete its directory, then restart the process.";
                health::Problem::warning(
                    health::ProblemName::BlocksDamaged,
                    block.ulid.to_string(),
                    description,
                    advice,
                )
            })
        });
    }

    /// The features to request from the cluster. The cluster may have adopted Parquet blocks even without the flag.
    pub fn wanted_features(&self) -> Features {
        let formats = self.report().formats;
        let has_parquet = formats.wanted == Some(Format::Parquet) || formats.parquet_blocks > 0;
        if has_parquet { Features::default().with(Feature::ParquetBlocks) } else { Features::default() }
    }

    /// What a compactor is doing, for the web UI.
    pub fn status(&self) -> v1::CompactorStatus {
        let ProgressReport { merge, pending_merges, formats, corrupt, last_round } = self.report();
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let merge = merge.map(|merge| v1::MergeStatus {
            mint: merge.window.mint.0,
            maxt: merge.window.maxt.0,
            blocks: number(merge.blocks),
            series: merge.series,
        });
        let corrupt =
            corrupt.into_iter().map(|block| v1::DamagedBlock { ulid: block.ulid.to_string(), problem: block.problem });
        let formats = (formats != FormatReport::default()).then(|| v1::FormatStatus {
            wanted: formats.wanted.map(|format| format.to_string()).unwrap_or_default(),
            parquet_blocks: number(formats.parquet_blocks),
            pending_conversions: number(formats.pending_conversions),
            saved_bytes: formats.saved_bytes,
        });
        v1::CompactorStatus {
            retention: None,
            formats,
            pending_merges: number(pending_merges),
            merge,
            damaged: corrupt.collect(),
            last_round_ms: last_round.map_or(0, |at| at.0),
        }
    }
}
