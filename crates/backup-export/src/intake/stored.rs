//! Reads what the server has stored.

use std::collections::BTreeSet;

use model::{DurationMs, METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs, is_legacy_metric_name};
use sample_transfer::{Connection, RawSeries, Reader, SeriesView, TransferProgress};

use super::Error;

/// With more metric names than this, all series are requested from the server.
const NAMES_MAX: usize = 1000;

pub(crate) type EachSeries<'a> = dyn FnMut(RawSeries) -> Result<(), sample_transfer::Error> + 'a;

pub(crate) trait StoredSampleReader {
    /// Whether the server may have samples in `range`. Only `false` is certain.
    fn may_have_samples(&mut self, range: TimeRange) -> Result<bool, Error>;

    /// Passes on at least the samples of these metrics in `range`, in any order.
    fn read(&mut self, names: &BTreeSet<&str>, range: TimeRange, each: &mut EachSeries<'_>) -> Result<(), Error>;
}

/// Reads stored samples through remote read.
pub(crate) struct RemoteSampleReader<'a> {
    connection: &'a Connection,
    /// The reader is kept while batches have the same names, because it learns how much to request at once.
    reader: Reader<'a>,
    /// A regular expression for the metric names, or empty.
    pattern: String,
}

impl<'a> RemoteSampleReader<'a> {
    pub(crate) fn new(connection: &'a Connection) -> RemoteSampleReader<'a> {
        RemoteSampleReader {
            connection,
            reader: Reader::new(connection, SeriesView::Stored, Vec::new()),
            pattern: String::new(),
        }
    }
}

impl StoredSampleReader for RemoteSampleReader<'_> {
    fn may_have_samples(&mut self, range: TimeRange) -> Result<bool, Error> {
        Ok(Reader::new(self.connection, SeriesView::Stored, Vec::new()).may_have_samples(range)?)
    }

    fn read(&mut self, names: &BTreeSet<&str>, range: TimeRange, each: &mut EachSeries<'_>) -> Result<(), Error> {
        let is_short = names.len() <= NAMES_MAX && names.iter().all(|name| is_legacy_metric_name(name));
        let pattern = if is_short { Vec::from_iter(names.iter().copied()).join("|") } else { String::new() };
        if self.pattern != pattern {
            let matcher = Matcher::new(METRIC_NAME, MatchOp::Regex, &pattern).ok().filter(|_| is_short);
            self.reader =
                Reader::new(self.connection, SeriesView::Stored, Vec::from_iter(matcher.map(|one| vec![one])));
            self.pattern = pattern;
        }
        self.reader.read(range, &mut TransferProgress::hidden(), each)?;
        Ok(())
    }
}

/// A selector and a range for requests that only test a server.
pub(crate) fn nothing(now: TimestampMs) -> (Vec<Matcher>, TimeRange) {
    (vec![Matcher::equal(METRIC_NAME, "narthex_import_probe")], TimeRange::new(now - DurationMs::secs(1), now))
}

/// Tests whether a server returns its stored series by remote read.
pub(crate) fn probe(connection: &Connection, now: TimestampMs) -> Result<(), sample_transfer::Error> {
    let (selector, range) = nothing(now);
    Reader::new(connection, SeriesView::Stored, vec![selector])
        .read(range, &mut TransferProgress::hidden(), |_| Ok(()))
        .map(drop)
}
