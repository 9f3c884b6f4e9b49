//! How samples enter the storage, whatever their origin: a wire format, a scrape, a rule.

use model::{Labels, Metadata, SampleValue, SeriesId};

use crate::RejectReason;

/// Samples that can be iterated several times. They are iterated again if a replica requests the labels of a series.
pub trait SampleSource {
    /// Passes all samples to `appender`. If it returns an error, which describes what is malformed, nothing is stored.
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String>;

    /// Whether the samples were held back here. Its staleness markers came in order, whatever was written since.
    fn was_held(&self) -> bool {
        false
    }
}

/// Takes series and their samples. It checks them, and counts those that it rejects.
///
/// Sources are generic over the appender, so that a sample costs no indirect call.
pub trait Appender {
    /// Keeps the samples up to the next `begin_unit` in one batch per group if they fit, so that they become visible
    /// together. `bytes_max` is roughly the most that they add to a batch.
    fn begin_unit(&mut self, bytes_max: usize);

    /// Sets the epoch of the writer that was read before the last successful write of all the
    /// remembered series that follow. As long as the epoch is the same, they need no lookup.
    fn last_written_at(&mut self, epoch: Option<u64>);

    /// Adds a series by its labels. `None` means: pass no samples of this series. If the reason is that its labels are
    /// too long, `sample_count` samples are counted as rejected.
    fn series(&mut self, labels: &Labels, sample_count: u64) -> Option<SeriesId>;

    /// Adds a series by packed labels, which must be sorted, unique and without empty values. `check` validates them.
    /// It is called only for series that are new to the writer, because checking UTF-8 costs more than everything
    /// else.
    fn packed_series(
        &mut self,
        write_packed: impl FnOnce(&mut Vec<u8>),
        check: impl FnOnce(&[u8]) -> Result<(), String>,
        sample_count: u64,
    ) -> Option<SeriesId>;

    /// Adds a series by its id, without hashing. `labels` is called only for series that are new to the writer. If it
    /// returns `None` or the labels of another series, this returns `None`.
    fn known_series(
        &mut self,
        id: SeriesId,
        labels: impl FnOnce() -> Option<Labels>,
        sample_count: u64,
    ) -> Option<SeriesId>;

    /// Like [`Appender::known_series`], for a series that the source wrote before; see
    /// [`Appender::last_written_at`].
    fn remembered_series(
        &mut self,
        id: SeriesId,
        labels: impl FnOnce() -> Option<Labels>,
        sample_count: u64,
    ) -> Option<SeriesId>;

    /// Adds a sample of a series that was admitted just before.
    fn sample(&mut self, id: SeriesId, timestamp: i64, value: f64);

    /// Adds a native histogram of a series that was admitted just before. It is validated as in Prometheus. A
    /// resolution that is too fine is reduced, and a staleness marker keeps nothing but its sum.
    fn histogram(&mut self, id: SeriesId, timestamp: i64, value: SampleValue);

    /// Adds the zero at the start time of a series that was admitted just before.
    fn start_zero(&mut self, id: SeriesId, timestamp: i64, zero: SampleValue) {
        self.histogram(id, timestamp, zero);
    }

    /// Adds an exemplar of a series given before. Exemplars of rejected series are dropped: a replica would request a
    /// definition that does not exist, and reject the whole batch.
    fn exemplar(&mut self, id: SeriesId, timestamp: i64, value: f64, labels: &Labels);

    /// Adds metadata of a metric family.
    fn metadata(&mut self, name: &str, metadata: &Metadata);

    /// Counts samples that are rejected permanently.
    fn reject(&mut self, reason: RejectReason, sample_count: u64, example: impl FnOnce() -> String);
}
