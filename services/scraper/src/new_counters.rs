//! `zero-before-new-counters`: a counter that is new since the previous scrape gets a zero at the time of that scrape,
//! so that `increase` sees its first events. A false jump is worse than a missing one, so in doubt there is no zero.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use foldhash::fast::RandomState;
use model::{METRIC_NAME, MetricType, TimestampMs};

use crate::body::{BodyContext, HistogramRow, Rows, START_MARGIN, ScrapedRow};

/// Vanished series that are remembered with their values, beyond one for each current series.
const VANISHED_EXTRA: usize = 10_000;
/// Maximum size of [`NewCounters::unstored`], about 1 MiB.
const UNSTORED_MAX: usize = 100_000;
/// The size of [`NewCounters::forgotten`], 128 KiB.
const FORGOTTEN_BITS: usize = 1 << 20;

/// The series that the earlier bodies of one target had.
#[derive(Default)]
pub(crate) struct NewCounters {
    /// The scrape just before this one, if it was good.
    previous: Option<(TimestampMs, ExpositionFormat)>,
    /// The last sample of each series, by 64 bits of its id.
    seen: HashMap<u64, Seen, RandomState>,
    /// The series that relabelling dropped, or that a rejected body had, by the hash of their exposed labels.
    unstored: HashSet<u64, RandomState>,
    /// A bit for each series that did not fit into `seen` or `unstored`. A collision costs a zero, and never adds one.
    /// Empty until the first such series.
    forgotten: Vec<u64>,
}

#[derive(Clone, Copy)]
struct Seen {
    at: TimestampMs,
    value: f64,
}

/// A body whose rows are to be written.
pub(crate) struct GoodBody<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) format: ExpositionFormat,
    /// The start times that the body gives, by the number of their sample line from 0, in order.
    pub(crate) starts: &'a [(u64, TimestampMs)],
    pub(crate) context: BodyContext<'a>,
}

/// A row that the previous body did not have.
struct Candidate {
    row: ScrapedRow,
    /// An earlier body had the series with a larger value, so it has started again.
    has_returned: bool,
}

impl NewCounters {
    /// The next body gets no zeros, because it is not known what the target had just before.
    pub(crate) fn interrupt(&mut self) {
        self.previous = None;
    }

    /// Remembers a series that relabelling drops, because a reload may remove the rule. Jobs drop series with much
    /// churn, so these never go to `forgotten`.
    pub(crate) fn record_dropped(&mut self, exposed: &LabelsScratch) {
        if self.unstored.len() < UNSTORED_MAX {
            self.unstored.insert(hash_of(exposed.iter()));
        }
    }

    /// Remembers the series of a rejected body, up to its first syntax error.
    pub(crate) fn record_rejected(&mut self, text: &[u8], format: ExpositionFormat) {
        let mut parser = Parser::new(format, text);
        let mut exposed = LabelsScratch::new();
        while let Ok(Some(entry)) = parser.next() {
            let Entry::Series(series) = entry else { continue };
            let Ok(()) = series.labels(&mut exposed) else { continue };
            let key = hash_of(exposed.iter());
            if self.unstored.len() < UNSTORED_MAX {
                self.unstored.insert(key);
            } else {
                forget(&mut self.forgotten, key);
            }
        }
    }

    pub(crate) fn add_zeros(&mut self, rows: &mut Rows, body: &GoodBody<'_>) {
        let BodyContext { at: now, admission, .. } = body.context;
        // Another format can have other series for the same metrics.
        let previous = self.previous.replace((now, body.format)).filter(|(_, format)| *format == body.format);
        let previous = previous.map(|(at, _)| at).filter(|at| (admission.oldest + START_MARGIN..now).contains(at));
        let mut candidates = Vec::new();
        for row in rows.all() {
            let last = self.seen.insert(row.id.0 as u64, Seen { at: now, value: row.value });
            let Some(previous) = previous else { continue };
            let is_new = match last {
                None => !self.is_forgotten(row.id.0 as u64),
                Some(last) => last.at < previous && row.value < last.value,
            };
            if is_new && body.may_get_zero(row, rows, previous) {
                candidates.push(Candidate { row: *row, has_returned: last.is_some() });
            }
        }
        self.forget_vanished(rows.samples.len() + rows.histograms.len(), now);
        let Some(previous) = previous.filter(|_| !candidates.is_empty()) else { return };
        candidates.sort_unstable_by_key(|candidate| candidate.row.line);
        let mut lines = body.counting_lines(&candidates, rows, self);
        body.remove_older_series(&mut lines, previous);
        let zero = |row: &ScrapedRow| {
            lines.contains_key(&row.line).then_some(ScrapedRow { at: previous.0, value: 0.0, ..*row })
        };
        let floats = Vec::from_iter(rows.samples.iter().filter_map(zero));
        rows.samples.splice(..0, floats);
        let histograms = Vec::from_iter(rows.histograms.iter().filter_map(|HistogramRow { row, value }| {
            Some(HistogramRow { row: zero(row)?, value: storage::start_zeros::zero_like(value) })
        }));
        rows.histograms.splice(..0, histograms);
    }

    fn was_unstored(&self, exposed: &LabelsScratch) -> bool {
        let key = hash_of(exposed.iter());
        self.unstored.contains(&key) || self.is_forgotten(key)
    }

    fn is_forgotten(&self, key: u64) -> bool {
        let (word, bit) = place_of(key);
        self.forgotten.get(word).is_some_and(|word| word & bit != 0)
    }

    fn forget_vanished(&mut self, current_count: usize, now: TimestampMs) {
        if self.seen.len() <= 2 * current_count + VANISHED_EXTRA {
            return;
        }
        for (key, _) in self.seen.extract_if(|_, seen| seen.at != now) {
            forget(&mut self.forgotten, key);
        }
        self.seen.shrink_to(2 * current_count);
    }
}

fn forget(forgotten: &mut Vec<u64>, key: u64) {
    forgotten.resize(FORGOTTEN_BITS / 64, 0);
    let (word, bit) = place_of(key);
    forgotten[word] |= bit;
}

fn hash_of<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> u64 {
    let mut hasher = DefaultHasher::new();
    labels.for_each(|label| label.hash(&mut hasher));
    hasher.finish()
}

fn name_of(exposed: &LabelsScratch) -> &str {
    exposed.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value)
}

/// A hash that the series of one counter, histogram or summary share with their `_created` series.
fn metric_of(exposed: &LabelsScratch) -> u64 {
    let name = name_of(exposed);
    let stem = ["_total", "_bucket", "_count", "_sum", "_created"].iter().find_map(|end| name.strip_suffix(end));
    let shared = exposed.iter().filter(|(name, _)| ![METRIC_NAME, "le", "__type__", "__unit__"].contains(name));
    hash_of(shared.chain([(METRIC_NAME, stem.unwrap_or(name))]))
}

fn place_of(key: u64) -> (usize, u64) {
    let index = key as usize % FORGOTTEN_BITS;
    (index / 64, 1 << (index % 64))
}

impl GoodBody<'_> {
    fn may_get_zero(&self, row: &ScrapedRow, rows: &Rows, previous: TimestampMs) -> bool {
        // The first row of a series has another time if its start time has given the zero.
        let is_of_this_scrape = !row.has_timestamp && row.at == self.context.at.0;
        let start = self.starts.binary_search_by_key(&u64::from(row.line), |(line, _)| line + 1);
        // A series with another instance may have moved here from another target.
        let instance = self.context.rules.target_labels.get("instance");
        is_of_this_scrape
            && row.value.is_finite()
            && start.ok().is_none_or(|index| self.starts[index].1 > previous)
            && rows.fresh.get(row.fresh as usize).is_some_and(|labels| labels.get("instance") == instance)
    }

    /// The lines of the `candidates`, which are sorted by line, that count events, each with its [`metric_of`]. Parses
    /// the body again, because the cache skips the `TYPE` lines that name the families.
    fn counting_lines(&self, candidates: &[Candidate], rows: &Rows, earlier: &NewCounters) -> HashMap<u32, u64> {
        let mut lines = HashMap::new();
        let mut buckets = Vec::new();
        let mut counts = HashSet::new();
        let mut parser = Parser::new(self.format, self.text);
        let mut scratch = LabelsScratch::new();
        let mut family = String::new();
        let mut line = 0;
        let mut candidates = candidates.iter().peekable();
        while let (Some(_), Ok(Some(entry))) = (candidates.peek(), parser.next()) {
            if let Entry::Type { family: name, .. } = &entry {
                family = String::from_utf8_lossy(name).into_owned();
            }
            let Entry::Series(series) = entry else { continue };
            line += 1;
            let Some(Candidate { row, has_returned }) = candidates.next_if(|next| next.row.line == line) else {
                continue;
            };
            let Ok(()) = series.labels(&mut scratch) else { continue };
            if !has_returned && earlier.was_unstored(&scratch) {
                continue;
            }
            let metric = metric_of(&scratch);
            let histogram = || (family.clone(), rows.fresh[row.fresh as usize].without(&[METRIC_NAME, "le"]));
            match (series.metric_type(), name_of(&scratch).strip_prefix(family.as_str())) {
                (MetricType::Counter, Some("" | "_total")) => drop(lines.insert(line, metric)),
                // A sum may fall, and the lines of a histogram must agree.
                _ if *has_returned => {}
                (MetricType::Histogram, Some("_bucket")) => buckets.push((histogram(), (line, metric))),
                (MetricType::Histogram, Some("_count")) => {
                    counts.insert(histogram());
                    lines.insert(line, metric);
                }
                (MetricType::Histogram, Some("" | "_sum")) | (MetricType::Summary, Some("_count" | "_sum")) => {
                    lines.insert(line, metric);
                }
                _ => {}
            }
        }
        // A new bucket of an old histogram has old observations.
        lines.extend(buckets.iter().filter(|(histogram, _)| counts.contains(histogram)).map(|(_, line)| *line));
        lines
    }

    /// Removes the lines whose `_created` series shows that they began before the `previous` scrape. Reads the text,
    /// because relabelling may have dropped or changed that series.
    fn remove_older_series(&self, lines: &mut HashMap<u32, u64>, previous: TimestampMs) {
        if lines.is_empty() {
            return;
        }
        let mut old = HashSet::new();
        let mut parser = Parser::new(self.format, self.text);
        let mut exposed = LabelsScratch::new();
        while let Ok(Some(entry)) = parser.next() {
            if let Entry::Series(series) = entry
                && series.sample.value * 1000.0 <= previous.0 as f64
                && series.text().windows(8).any(|part| part == b"_created")
                && series.labels(&mut exposed).is_ok()
                && name_of(&exposed).ends_with("_created")
            {
                old.insert(metric_of(&exposed));
            }
        }
        lines.retain(|_, metric| !old.contains(metric));
    }
}

#[cfg(test)]
mod tests;
