//! Converts a body to the samples of one scrape, with a cache of the series of earlier bodies. Source:
//! `scrapeLoopAppender.append` of Prometheus `scrape/scrape.go`.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::iter::Peekable;

use exposition::{
    Annotations, ClassicLines, Entry, ExpositionFormat, LabelsError, LabelsScratch, Line, LineHistogram, Lines,
    LinesError, Outcome, ParseError, Parser, ScrapeCache, Series, Slot,
};
use exposition::{Sample, Staleness};
use model::{
    DurationMs, Exemplar, HistogramError, Labels, Metadata, MetricType, SampleValue, SeriesId, TenantId, TimestampMs,
};
use target_status::SampleRejectionReason;
use writer::AcceptedRange;

use crate::families::MetricFamilies;
use crate::histograms::{FitError, HistogramRules};
use crate::mixed::MixedSeries;
use crate::new_counters::{GoodBody, NewCounters};
use crate::order::{NewestSamples, OlderSamples};
use crate::sample_rules::{SampleRules, SeriesError};

/// What is remembered of a line.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KnownLine {
    /// `good_before` is [`TargetBodyState::good_bodies`] at the time when the line was new.
    Series {
        id: SeriesId,
        line_type: LineType,
        good_before: u32,
    },
    Dropped,
}

/// How the text of a series was parsed. The labels depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LineType {
    pub(crate) format: ExpositionFormat,
    pub(crate) metric_type: MetricType,
}

// Only the series counts: if its line is written differently, the series has not vanished.
impl PartialEq for KnownLine {
    fn eq(&self, other: &KnownLine) -> bool {
        self.id() == other.id()
    }
}

impl Eq for KnownLine {}

impl Hash for KnownLine {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id().hash(state);
    }
}

impl KnownLine {
    pub(crate) fn id(&self) -> Option<SeriesId> {
        match self {
            KnownLine::Series { id, .. } => Some(*id),
            KnownLine::Dropped => None,
        }
    }
}

/// Maximum number of characters in the labels of an exemplar. Source: OpenMetrics, and `ExemplarMaxLabelSetLength`.
const EXEMPLAR_CHARS_MAX: usize = 128;

/// The oldest accepted time advances while a scrape is written. A zero must not be the reason for a rejection.
pub(crate) const START_MARGIN: DurationMs = DurationMs::mins(1);

/// Value of `ScrapedRow::fresh` for a series that is known already.
pub(crate) const REMEMBERED: u32 = u32::MAX;

/// A sample to write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScrapedRow {
    pub(crate) id: SeriesId,
    pub(crate) at: i64,
    pub(crate) value: f64,
    /// Index into `Rows::fresh` for a new series, otherwise `REMEMBERED`.
    pub(crate) fresh: u32,
    /// Whether `at` comes from the body.
    pub(crate) has_timestamp: bool,
    /// The row's position among the sample lines of the body, counted from 1. It takes no memory, because the id is
    /// aligned.
    pub(crate) line: u32,
}

/// A sample of a good body that is not stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleRejection {
    /// As in [`ScrapedRow`].
    pub(crate) line: u32,
    pub(crate) reason: SampleRejectionReason,
}

/// A native histogram to write.
#[derive(Clone, Debug)]
pub(crate) struct HistogramRow {
    /// The value of the row is not used.
    pub(crate) row: ScrapedRow,
    pub(crate) value: SampleValue,
}

/// The end of a series.
#[derive(Clone, Debug)]
pub(crate) struct Marker {
    pub(crate) id: SeriesId,
    pub(crate) at: i64,
    /// The text of the line. Its labels are only parsed if the writer needs them.
    pub(crate) text: Box<[u8]>,
    pub(crate) line_type: LineType,
}

/// Everything that a body contains.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rows {
    pub(crate) samples: Vec<ScrapedRow>,
    pub(crate) histograms: Vec<HistogramRow>,
    pub(crate) fresh: Vec<Labels>,
    pub(crate) exemplars: Vec<(SeriesId, i64, Exemplar)>,
    pub(crate) markers: Vec<Marker>,
    pub(crate) metadata: Vec<(String, Metadata)>,
    pub(crate) rejections: Vec<SampleRejection>,
}

impl Rows {
    /// The rows of floats and histograms.
    pub(crate) fn all(&self) -> impl Iterator<Item = &ScrapedRow> {
        self.samples.iter().chain(self.histograms.iter().map(|histogram| &histogram.row))
    }
}

/// Counts for the report series and for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ScrapeCounts {
    pub(crate) scraped: u64,
    pub(crate) post_relabel: u64,
    pub(crate) series_added: u64,
}

/// Why a body is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyReadError {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error(transparent)]
    Lines(#[from] LinesError),
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    #[error(transparent)]
    ContentType(#[from] exposition::ContentTypeError),
    #[error(transparent)]
    Labels(#[from] LabelsError),
    #[error(transparent)]
    Series(#[from] SeriesError),
    #[error(transparent)]
    CacheFull(#[from] exposition::CacheFull),
    #[error("sample limit exceeded")]
    SampleLimit,
    #[error("histogram bucket limit exceeded")]
    BucketLimit,
}

/// What is remembered of the bodies of one target.
pub(crate) struct TargetBodyState {
    pub(crate) cache: ScrapeCache<KnownLine>,
    pub(crate) families: MetricFamilies,
    pub(crate) mixed: MixedSeries,
    pub(crate) newest: NewestSamples,
    pub(crate) new_counters: NewCounters,
    /// The body size that [`crate::body_memory::BodyMemoryLimiter`] last admitted.
    pub(crate) admitted_bytes: usize,
    /// Exemplars without a timestamp on the last body. Targets repeat an exemplar until there is a new one.
    undated: HashMap<SeriesId, Exemplar>,
    labels: LabelsScratch,
    exemplar_labels: LabelsScratch,
    id_scratch: Vec<u8>,
    rows_expected: usize,
    /// Counts the bodies whose samples were written. Each of them makes the cache forget all other lines.
    good_bodies: u32,
    /// The time of the last body whose samples were written.
    last_good: TimestampMs,
}

impl TargetBodyState {
    pub(crate) fn new(rules: &SampleRules) -> TargetBodyState {
        let config = &rules.job.config;
        let all = config.track_timestamps_staleness || !config.honor_timestamps;
        TargetBodyState {
            cache: ScrapeCache::new(if all { Staleness::All } else { Staleness::WithoutTimestamp }),
            families: MetricFamilies::default(),
            mixed: MixedSeries::default(),
            newest: NewestSamples::default(),
            new_counters: NewCounters::default(),
            admitted_bytes: 0,
            undated: HashMap::new(),
            labels: LabelsScratch::new(),
            exemplar_labels: LabelsScratch::new(),
            id_scratch: Vec::new(),
            rows_expected: 0,
            good_bodies: 0,
            last_good: TimestampMs::MIN,
        }
    }

    /// Ends all series without a body, because the scrape failed or the target is gone.
    pub(crate) fn end_all(&mut self, at: TimestampMs) -> Rows {
        let mut rows = Rows::default();
        self.finish(Outcome::Failed, at, &mut rows);
        rows
    }

    /// Calls `each` with the ids of all series of the last body.
    pub(crate) fn live_ids(&self, mut each: impl FnMut(SeriesId)) {
        self.cache.for_each_live(|kept| kept.id().into_iter().for_each(&mut each));
    }

    fn finish(&mut self, outcome: Outcome, at: TimestampMs, rows: &mut Rows) {
        if outcome == Outcome::Failed {
            self.new_counters.interrupt();
        }
        let markers = &mut rows.markers;
        let good_bodies = self.good_bodies;
        self.cache.finish_with_text(outcome, |kept, text| {
            // A line that was only in failed bodies has no sample, and a marker would create its series.
            if let KnownLine::Series { id, line_type, good_before } = kept
                && *good_before != good_bodies
            {
                markers.push(Marker { id: *id, at: at.0, text: text.into(), line_type: *line_type });
            }
        });
        self.good_bodies = good_bodies.wrapping_add(u32::from(outcome == Outcome::Good));
    }
}

/// Everything that `read` needs besides the body.
#[derive(Clone, Copy)]
pub(crate) struct BodyContext<'a> {
    pub(crate) rules: &'a SampleRules,
    pub(crate) tenant: &'a TenantId,
    pub(crate) admission: AcceptedRange,
    /// Time of samples without a timestamp.
    pub(crate) at: TimestampMs,
    pub(crate) histograms: HistogramRules,
    pub(crate) older: OlderSamples,
}

/// Histograms and exemplars that belong to the lines of a body, if the body was converted to lines.
struct LineExtras {
    histograms: Peekable<std::vec::IntoIter<LineHistogram>>,
    exemplars: Peekable<std::vec::IntoIter<(u64, Exemplar)>>,
    starts: Peekable<std::vec::IntoIter<(u64, TimestampMs)>>,
    /// An error after the last line.
    error: Option<LinesError>,
    /// Index of the next sample line.
    line: u64,
}

impl LineExtras {
    /// Separates the text from the rest.
    fn split(Lines { text, histograms, exemplars, starts, error }: Lines) -> (Vec<u8>, LineExtras) {
        let histograms = histograms.into_iter().peekable();
        let exemplars = exemplars.into_iter().peekable();
        (text, LineExtras { histograms, exemplars, starts: starts.into_iter().peekable(), error, line: 0 })
    }

    /// The start time of the sample line that was just read.
    fn start(&mut self) -> Option<TimestampMs> {
        while self.starts.next_if(|(line, _)| line + 1 < self.line).is_some() {}
        self.starts.next_if(|(line, _)| line + 1 == self.line).map(|(_, at)| at)
    }

    /// The histogram of the sample line that was just read.
    #[inline]
    fn next_line(&mut self) -> Option<LineHistogram> {
        let line = self.line;
        self.line += 1;
        self.histograms.next_if(|histogram| histogram.line == line)
    }

    /// The next exemplar of the sample line that was just read.
    fn next_exemplar(&mut self) -> Option<Exemplar> {
        self.exemplars.next_if(|(line, _)| line + 1 == self.line).map(|(_, exemplar)| exemplar)
    }
}

/// Converts the body to text lines, which can be remembered.
fn as_lines(body: Vec<u8>, format: ExpositionFormat, context: &BodyContext<'_>) -> Lines {
    let choice = context.histograms.choice;
    let lines = match format {
        _ if !choice.changes(format) => Lines::from_text(body),
        ExpositionFormat::Protobuf => exposition::protobuf::lines(&body, choice),
        ExpositionFormat::Text | ExpositionFormat::OpenMetrics => {
            let classic = if choice.classic_too { ClassicLines::Keep } else { ClassicLines::Drop };
            exposition::with_custom_buckets(format, &body, classic)
        }
    };
    let features = context.rules.job.config.features;
    // An old start gives no zero, but shows that its series is not new.
    let starts_from = match features.new_counter_zeros {
        true => TimestampMs::MIN,
        false => context.admission.oldest + START_MARGIN,
    };
    let starts_from = features.start_zeros.then_some(starts_from);
    exposition::annotate(format, lines, Annotations { type_and_unit: features.type_and_unit_labels, starts_from })
}

/// Reads a body, which must not be empty. After an error the rows only contain staleness markers, and the counts
/// include everything up to the error. Also returns the body as it was read, that is, as lines.
pub(crate) fn read(
    memory: &mut TargetBodyState,
    context: BodyContext<'_>,
    body: Vec<u8>,
    format: ExpositionFormat,
    counts: &mut ScrapeCounts,
) -> (Vec<u8>, Rows, Result<(), BodyReadError>) {
    let features = context.rules.job.config.features;
    let mut lines = as_lines(body, format, &context);
    let starts = features.new_counter_zeros.then(|| lines.starts.clone());
    lines.starts.retain(|(_, at)| features.start_zeros && *at >= context.admission.oldest + START_MARGIN);
    let (body, extras) = LineExtras::split(lines);
    let mut reader = Reader {
        context,
        rows: Rows { samples: Vec::with_capacity(memory.rows_expected), ..Rows::default() },
        counts,
        memory,
        extras,
        undated: HashMap::new(),
        limited: 0,
        is_over_buckets: false,
        families_changed: false,
        has_timestamps: false,
    };
    let outcome = reader.read(&body, format);
    let Reader { families_changed, has_timestamps, rows, undated, .. } = reader;
    let mut rows = match outcome {
        Ok(()) => {
            (memory.undated, memory.last_good) = (undated, context.at);
            rows
        }
        Err(_) => Rows::default(),
    };
    memory.rows_expected = rows.samples.len();
    memory.finish(if outcome.is_ok() { Outcome::Good } else { Outcome::Failed }, context.at, &mut rows);
    if outcome.is_ok() && (families_changed || !memory.families.is_written()) {
        rows.metadata = memory.families.changes(&memory.cache, format);
    }
    if outcome.is_ok() && context.rules.changes_labels() {
        memory.mixed.update(&rows, memory.cache.values().filter_map(KnownLine::id));
    }
    // Filter last, because a line whose sample is dropped still mixes its series.
    match outcome {
        Ok(()) if has_timestamps => memory.newest.filter(&mut rows, context.older),
        Ok(()) => memory.newest = NewestSamples::default(),
        Err(_) => {}
    }
    match (starts, &outcome) {
        (Some(starts), Ok(())) => {
            memory.new_counters.add_zeros(&mut rows, &GoodBody { text: &body, format, starts: &starts, context });
        }
        (Some(_), Err(_)) => memory.new_counters.record_rejected(&body, format),
        (None, _) => {}
    }
    (body, rows, outcome)
}

struct Reader<'a> {
    context: BodyContext<'a>,
    memory: &'a mut TargetBodyState,
    rows: Rows,
    counts: &'a mut ScrapeCounts,
    extras: LineExtras,
    /// The new value of [`TargetBodyState::undated`].
    undated: HashMap<SeriesId, Exemplar>,
    /// Number of samples, for `sample_limit`.
    limited: u64,
    is_over_buckets: bool,
    families_changed: bool,
    /// Whether a row has its own timestamp.
    has_timestamps: bool,
}

impl Reader<'_> {
    fn read(&mut self, body: &[u8], format: ExpositionFormat) -> Result<(), BodyReadError> {
        let mut parser = Parser::new(format, body);
        loop {
            let pushed = match self.memory.cache.next(&mut parser)? {
                None => break,
                Some(Line::Known { slot, sample, repeated }) => self.known(slot, sample, repeated)?,
                Some(Line::Metadata(Entry::Comment(_))) => None,
                Some(Line::Metadata(_)) => {
                    self.families_changed = true;
                    None
                }
                Some(Line::New(series)) => {
                    let metric_type = series.metric_type();
                    self.new_line(&series, LineType { format, metric_type })?
                }
            };
            if let Some((id, timestamp)) = pushed {
                if self.extras.starts.peek().is_some() {
                    self.add_zero(id);
                }
                if let Some(text) = parser.exemplar() {
                    // As in Prometheus, an invalid exemplar is ignored, and its sample is stored.
                    let exemplar = text.to_exemplar(&mut self.memory.exemplar_labels).ok();
                    self.take_exemplars(id, timestamp, exemplar);
                }
                if self.extras.exemplars.peek().is_some() {
                    let extras: Vec<Exemplar> = std::iter::from_fn(|| self.extras.next_exemplar()).collect();
                    self.take_exemplars(id, timestamp, extras);
                }
            } else {
                while self.extras.next_exemplar().is_some() {}
            }
        }
        match self.extras.error.take() {
            Some(error) => Err(error.into()),
            None if self.is_over_limit() => Err(BodyReadError::SampleLimit),
            None if self.is_over_buckets => Err(BodyReadError::BucketLimit),
            None => Ok(()),
        }
    }

    /// The value of [`ScrapedRow::line`] for the line that was just read. A body has fewer than 2^32 bytes.
    #[inline]
    fn line(&self) -> u32 {
        self.counts.scraped as u32
    }

    #[cold]
    fn reject(&mut self, reason: SampleRejectionReason) {
        self.rows.rejections.push(SampleRejection { line: self.line(), reason });
    }

    fn is_over_limit(&self) -> bool {
        let limit = self.context.rules.job.config.limits.samples;
        limit > 0 && self.limited > limit
    }

    #[inline]
    fn timestamp(&self, in_body: Option<TimestampMs>) -> Option<i64> {
        in_body.filter(|_| self.context.rules.job.config.honor_timestamps).map(|t| t.0)
    }

    /// Returns the series and its timestamp on the body, if the sample was added.
    #[inline]
    fn known(
        &mut self,
        slot: Slot,
        sample: Sample,
        repeated: bool,
    ) -> Result<Option<(SeriesId, Option<i64>)>, BodyReadError> {
        self.counts.scraped += 1;
        let histogram = self.extras.next_line();
        let KnownLine::Series { id, .. } = *self.memory.cache.get(slot) else { return Ok(None) };
        self.counts.post_relabel += 1;
        let timestamp = self.timestamp(histogram.as_ref().map_or(sample.timestamp, |h| h.timestamp));
        if repeated && timestamp.is_none() {
            self.reject(SampleRejectionReason::Duplicate);
            return Ok(None);
        }
        let is_taken = match histogram {
            None => Ok(self.push(id, timestamp, sample.value, REMEMBERED)),
            Some(histogram) => self.push_histogram(id, timestamp, histogram.value, REMEMBERED),
        };
        if !repeated && !matches!(is_taken, Ok(true)) {
            self.memory.cache.reject(slot);
        }
        Ok(is_taken?.then_some((id, timestamp)))
    }

    /// Adds a sample, unless it exceeds the limit or is out of bounds. Returns whether it was added.
    #[inline]
    fn push(&mut self, id: SeriesId, timestamp: Option<i64>, value: f64, fresh: u32) -> bool {
        let Some(at) = self.admit(timestamp) else { return false };
        self.rows.samples.push(ScrapedRow {
            id,
            at,
            value,
            fresh,
            has_timestamp: timestamp.is_some(),
            line: self.line(),
        });
        true
    }

    /// Like `push`, for a histogram. Fails if the histogram is invalid.
    #[cold]
    fn push_histogram(
        &mut self,
        id: SeriesId,
        timestamp: Option<i64>,
        mut value: SampleValue,
        fresh: u32,
    ) -> Result<bool, BodyReadError> {
        match self.context.histograms.fit(&mut value) {
            Ok(()) => {}
            // Read the body to its end, to count its samples.
            Err(FitError::Buckets) => {
                self.is_over_buckets = true;
                return Ok(false);
            }
            Err(FitError::Invalid(e)) => return Err(e.into()),
        }
        let Some(at) = self.admit(timestamp) else { return Ok(false) };
        let row = ScrapedRow { id, at, value: 0.0, fresh, has_timestamp: timestamp.is_some(), line: self.line() };
        self.rows.histograms.push(HistogramRow { row, value });
        Ok(true)
    }

    /// Checks limit and bounds. Returns the time of the sample if it can be added.
    #[inline]
    fn admit(&mut self, timestamp: Option<i64>) -> Option<i64> {
        self.limited += 1;
        if self.is_over_limit() {
            return None;
        }
        match timestamp {
            None => Some(self.context.at.0),
            Some(at) if at > self.context.admission.newest.0 => {
                self.reject(SampleRejectionReason::TooFarInFuture);
                None
            }
            Some(at) if at < self.context.admission.oldest.0 => {
                self.reject(SampleRejectionReason::TooOld);
                None
            }
            Some(at) => {
                self.has_timestamps = true;
                Some(at)
            }
        }
    }

    fn new_line(
        &mut self,
        series: &Series<'_>,
        line_type: LineType,
    ) -> Result<Option<(SeriesId, Option<i64>)>, BodyReadError> {
        self.counts.scraped += 1;
        let histogram = self.extras.next_line();
        series.labels(&mut self.memory.labels)?;
        let Some(labels) = self.context.rules.apply(&self.memory.labels)? else {
            if self.context.rules.job.config.features.new_counter_zeros {
                self.memory.new_counters.record_dropped(&self.memory.labels);
            }
            self.memory.cache.remember(series, KnownLine::Dropped)?;
            return Ok(None);
        };
        let id = SeriesId::compute(self.context.tenant, &labels, &mut self.memory.id_scratch);
        self.counts.post_relabel += 1;
        let timestamp = self.timestamp(histogram.as_ref().map_or(series.sample.timestamp, |h| h.timestamp));
        let fresh = u32::try_from(self.rows.fresh.len()).unwrap_or(REMEMBERED);
        let is_taken = match histogram {
            None => self.push(id, timestamp, series.sample.value, fresh),
            Some(histogram) => self.push_histogram(id, timestamp, histogram.value, fresh)?,
        };
        if is_taken {
            self.rows.fresh.push(labels);
            self.memory
                .cache
                .remember(series, KnownLine::Series { id, line_type, good_before: self.memory.good_bodies })?;
            self.counts.series_added += 1;
            return Ok(Some((id, timestamp)));
        }
        Ok(None)
    }

    /// Adds a zero at the start time of the sample that was just added, unless its series may have a later sample.
    #[cold]
    fn add_zero(&mut self, id: SeriesId) {
        let Some(start) = self.extras.start().filter(|start| self.memory.newest.end_before(id, start.0)) else {
            return;
        };
        let Rows { samples, histograms, .. } = &mut self.rows;
        let zero_before = |row: &ScrapedRow| {
            let is_due = start.0 < row.at && (row.fresh != REMEMBERED || start > self.memory.last_good);
            is_due.then_some(ScrapedRow { at: start.0, value: 0.0, ..*row })
        };
        if let Some(last) = histograms.last().filter(|last| last.row.id == id) {
            if let Some(row) = zero_before(&last.row) {
                let zero = HistogramRow { row, value: storage::start_zeros::zero_like(&last.value) };
                histograms.insert(histograms.len() - 1, zero);
            }
        } else if let Some(zero) = samples.last().and_then(zero_before) {
            samples.insert(samples.len() - 1, zero);
        }
    }

    /// Adds the exemplars of one sample, sorted by time.
    #[cold]
    fn take_exemplars(&mut self, id: SeriesId, timestamp: Option<i64>, exemplars: impl IntoIterator<Item = Exemplar>) {
        let first = self.rows.exemplars.len();
        for exemplar in exemplars {
            if exemplar.timestamp.is_none() {
                let is_repeated = self.memory.undated.get(&id) == Some(&exemplar);
                self.undated.insert(id, exemplar.clone());
                if is_repeated {
                    continue;
                }
            }
            let at = exemplar.timestamp.map_or(timestamp.unwrap_or(self.context.at.0), |t| t.0);
            let chars = |l: model::Label<'_>| l.name.chars().count() + l.value.chars().count();
            if exemplar.labels.iter().map(chars).sum::<usize>() <= EXEMPLAR_CHARS_MAX {
                self.rows.exemplars.push((id, at, exemplar));
            }
        }
        // Of several exemplars with the same time, storage keeps the last. So the largest comes last.
        let order = |(_, at, e): &(_, i64, Exemplar), (_, other_at, other): &(_, i64, Exemplar)| {
            at.cmp(other_at).then_with(|| e.value.total_cmp(&other.value))
        };
        self.rows.exemplars[first..].sort_by(order);
    }
}

#[cfg(test)]
mod tests;
