//! Stores the results of rules: samples, staleness markers, and changes of alerts.

use role_api::ReadScope;
use rules::{AlertChange, RuleWrite, SharedSelector, TimeNs};
use tracing::{debug, warn};

use super::{Evaluation, GroupLoop, Scope};
use crate::problems::named;

/// If the pending writes have more samples than this, they are written before the next rule is evaluated.
const WRITE_SAMPLES_MAX: usize = 20_000;

impl GroupLoop {
    /// Stores changes of alerts. In a cluster, they are committed at the end of the evaluation.
    pub(super) async fn store(&mut self, changes: Vec<AlertChange>) {
        if let Some(term) = &mut self.term {
            term.uncommitted.extend(changes);
        } else if !changes.is_empty() {
            self.shared.commit(changes).await;
        }
    }

    pub(super) async fn queue_write(&mut self, write: RuleWrite, evaluation: &Evaluation) {
        self.unwritten.push(write);
        if self.unwritten.iter().map(|write| write.samples.len()).sum::<usize>() > WRITE_SAMPLES_MAX {
            self.write(evaluation).await;
        }
    }

    /// Writes all pending samples and staleness markers.
    pub(super) async fn write(&mut self, evaluation: &Evaluation) {
        let writes = std::mem::take(&mut self.unwritten);
        // No query of the group runs meanwhile.
        let is_changed = |selector: &&SharedSelector| writes.iter().any(|w| selector.written_by.contains(&w.rule()));
        for selector in self.shared_selectors.iter().filter(is_changed) {
            self.shared_reads.forget(&selector.matchers);
        }
        if evaluation.scope == Scope::Repetition
            || writes.iter().all(|write| write.samples.is_empty() && write.ended.is_empty())
        {
            writes.into_iter().for_each(|write| self.group.written(write, Vec::new()));
            return;
        }
        let written = match self.count_for_rate(&writes, evaluation.at) {
            Ok(()) => evaluation.wait.retry(|| self.storage.write(&writes)).await,
            Err(error) => Err(error),
        };
        // Later rules read what was written.
        match written {
            Ok(_) => ReadScope::include_write(),
            Err(_) => ReadScope::renew(),
        }
        match written {
            Ok(rejected) => {
                for (write, rejected) in writes.into_iter().zip(rejected) {
                    if let Some(last) = rejected.last() {
                        debug!(error = last.error, "storage rejected samples of a rule");
                    }
                    self.group.written(write, rejected);
                }
            }
            Err(error) => {
                let group = self.group.definition();
                warn!(
                    tenant = named(&self.tenant),
                    file = group.file,
                    group = group.name,
                    error = error.to_string(),
                    "writing the results of rules failed"
                );
                for write in writes {
                    self.metrics.failures.inc();
                    // The storage probably takes no scraped samples either.
                    self.record_failure(write.rule(), evaluation, &error);
                    self.group.write_failed(write, &error);
                }
            }
        }
    }

    /// Ends the series of rules that a reload removed.
    pub(super) async fn end_removed(&mut self, at: TimeNs) {
        let series = self.group.removed_series();
        if series.is_empty() {
            return;
        }
        let at = self.group.query_time(at, self.shared.query_offset());
        match self.storage.end(series, at).await {
            Ok(()) => self.group.ended(),
            Err(error) => warn!(%error, "ending the series of removed rules failed; the next evaluation tries again"),
        }
    }
}
