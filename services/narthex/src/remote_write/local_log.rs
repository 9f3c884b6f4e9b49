//! Gives the forwarder the log and the head of the ingester in the same process.

use std::collections::BTreeMap;
use std::sync::Arc;

use ingester::Ingester;
use model::{Labels, Metadata, SeriesId, TenantId, TimestampMs};
use remote_write_sender::{Batches, SampleLog};
use storage::chain;
use tokio::sync::watch;

pub(crate) struct LocalLog(pub(crate) Arc<Ingester>);

impl SampleLog for LocalLog {
    fn end(&self) -> watch::Receiver<u64> {
        self.0.applied_position()
    }

    fn read(&self, first: u64, bytes_max: usize) -> Result<Batches, String> {
        let read = self.0.read_log(first, bytes_max).map_err(|e| chain(&e))?;
        Ok(Batches { batches: read.batches, next: read.next, oldest: read.oldest })
    }

    fn bytes_from(&self, first: u64) -> Result<u64, String> {
        self.0.log_bytes_from(first).map_err(|e| chain(&e))
    }

    fn hold(&self, holder: &str, first: Option<u64>) {
        self.0.hold_log(holder, first);
    }

    fn definitions(&self, ids: &[SeriesId]) -> Vec<(SeriesId, Labels)> {
        self.0.head().definitions(ids).into_iter().map(|(_, _, id, labels)| (id, labels)).collect()
    }

    fn metadata(&self) -> BTreeMap<String, Metadata> {
        self.0.head().metadata(&TenantId::anonymous())
    }

    fn newest(&self) -> Option<TimestampMs> {
        self.0.head().time_bounds().map(|(_, newest)| newest)
    }
}
