//! Keeps samples that an existing manifest may lack. A clone of this data directory, a later state of it, or this replica
//! with a clock that was ahead has closed the range without them.

use std::path::PathBuf;

use deletions::{DeletedRange, DeletedSeries};
use disk::{Disk, RealDisk};
use health::{Problem, ProblemName};
use model::{DurationMs, TenantId, TimestampMs};
use replication::manifest::Manifest;
use replication::range::{end_of, span_of};
use tracing::warn;
use ulid::Ulid;

use super::uploads::CutPurpose;
use super::{CloseError, CloseState, RangeCloser, cluster_text, marked_blocks};

pub(super) const PROBLEM_LASTS: DurationMs = DurationMs::hours(24);

impl RangeCloser {
    /// Uploads the samples of the range as further blocks, unless the manifest is known to cover them.
    pub(super) async fn upload_uncovered(
        &self,
        closing: &mut CloseState,
        manifest: &Manifest,
    ) -> Result<(), CloseError> {
        let start = manifest.start;
        let failed = |source| CloseError::Scratch { path: self.scratch.clone(), source };
        if self.discards || closing.created.as_ref() == Some(manifest) || self.is_covered(manifest).map_err(failed)? {
            return Ok(());
        }
        // After the seal, only this note shows that the manifest came first.
        std::fs::create_dir_all(&self.scratch).map_err(failed)?;
        RealDisk.replace(&self.uncovered_note(start), b"").map_err(failed)?;
        // The range is closed already, so the seal ignores the clock.
        self.ingester.seal_at(None, start, DurationMs::ZERO, end_of(end_of(start))).await?;
        let uploaded = self.cut(closing, start, CutPurpose::Further).await?;
        self.record_holes(&Manifest { holes: uploaded.holes, ..manifest.clone() }).await?;
        if !uploaded.blocks.is_empty() {
            self.health.report(self.closed_twice(start), process::clock::now(), PROBLEM_LASTS);
        }
        Ok(())
    }

    /// The problem for a range that was closed twice. Unless the range was reopened, it is a warning, because nothing
    /// else reveals a clone.
    fn closed_twice(&self, start: TimestampMs) -> Problem {
        const NAME: ProblemName = ProblemName::RangeClosedTwice;
        let span = span_of(start);
        if self.reopened().contains(&start.0) {
            let description = format!(
                "The range {span} was reopened after the clock was set back. Its samples are in additional blocks."
            );
            return Problem::info(NAME, "reopened", description, "No action is needed.");
        }
        if self.ingester.recovery().wal_was_emptied && self.ingester.holes().iter().any(|hole| start < hole.maxt) {
            let description =
                format!("The emptied WAL had closed the range {span}. Its samples are also in additional blocks.");
            return Problem::info(NAME, "emptied", description, "No action is needed.");
        }
        warn!(start = start.0, "the range was closed without this ingester, whose samples are in further blocks");
        let description = format!(
            "Something else has closed the range {span} under this node's name. The node has stored its own samples \
             in additional blocks."
        );
        let advice = "Stop any clone that uses this bucket. After a wrong clock, or a restored data directory, no \
             action is needed.";
        Problem::warning(NAME, "", description, advice)
    }

    /// Whether the manifest covers this replica's samples of the range. A member that the manifest does not name relies
    /// on those that it names: one of them has each acknowledged sample.
    fn is_covered(&self, manifest: &Manifest) -> std::io::Result<bool> {
        let start = manifest.start;
        let state = self.ingester.state();
        let own_seal = manifest.sealed.iter().find(|(of, _)| of == self.ingester.replica());
        let has_sealed = |position| end_of(start) <= state.sealed_before && position <= state.data_position;
        if own_seal.is_some_and(|(_, position)| !has_sealed(*position)) || self.uncovered_note(start).try_exists()? {
            return Ok(false);
        }
        // A clone can seal at the same position. But its blocks have no marker here.
        let marked = marked_blocks(&self.scratch_of(start))?;
        let mut unmarked = manifest.blocks.iter().map(|block| Ulid(*block)).filter(|ulid| !marked.contains(ulid));
        if own_seal.is_some() && manifest.sealed.len() == 1 {
            return Ok(!manifest.blocks.is_empty() && unmarked.next().is_none());
        }
        let under_own_name = self.blocks_under_own_name(start);
        Ok(!unmarked.any(|ulid| under_own_name.contains(&ulid)))
    }

    pub(super) fn uncovered_note(&self, start: TimestampMs) -> PathBuf {
        self.scratch.join(format!("{}.uncovered", start.0))
    }

    /// The deletions that the cluster has forgotten. Those in force apply to a further block as to any other.
    pub(super) async fn past_deletions(&self, tenant: &TenantId) -> Result<DeletedSeries, CloseError> {
        let stored = self.blocks.bucket().past_deletions(&cluster_text(self.cluster), tenant).await?;
        let parsed: Vec<_> = stored.iter().filter_map(|stored| DeletedRange::parse(&stored.deletion()?)).collect();
        Ok(parsed.iter().collect())
    }
}
