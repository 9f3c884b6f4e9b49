//! `zero-before-new-counters`: a counter that is new since the previous scrape gets a zero at the time of that scrape,
//! so that `increase` sees its first events. A false jump is worse than a missing one, so in doubt there is no zero.

use std::collections::{HashMap, HashSet};

use exposition::{Entry, Format, LabelsScratch, Parser};
use foldhash::fast::RandomState;
use model::{Labels, METRIC_NAME, MetricType, TimestampMs};

use crate::body::{Context, HistogramRow, Row, Rows, START_MARGIN};

/// Vanished series that are remembered with their values, beyond one for each current series.
const VANISHED_EXTRA: usize = 10_000;
/// The size of [`NewCounters::forgotten`], 128 KiB.
const FORGOTTEN_BITS: usize = 1 << 20;

/// What the earlier bodies of one target had.
#[derive(Default)]
pub(crate) struct NewCounters {
    /// The scrape just before this one, if it was good.
    previous: Option<(TimestampMs, Format)>,
    /// The last sample of each series, by 64 bits of its id.
    seen: HashMap<u64, Seen, RandomState>,
    /// A bit for the series that `seen` had no room for. A collision costs a zero, and never adds one. Empty until then.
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
    pub(crate) format: Format,
    /// The start times that the body gives, by the number of their sample line from 0, in order.
    pub(crate) starts: &'a [(u64, TimestampMs)],
    pub(crate) context: Context<'a>,
}

/// A row that the previous body did not have.
struct Candidate {
    row: Row,
    /// An earlier body had the series with a larger value, so it has started again.
    has_returned: bool,
}

impl NewCounters {
    /// The next body gets no zeros, because it is not known what the target had just before.
    pub(crate) fn interrupt(&mut self) {
        self.previous = None;
    }

    pub(crate) fn add_zeros(&mut self, rows: &mut Rows, body: &GoodBody<'_>) {
        let Context { at: now, admission, .. } = body.context;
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
        let mut lines = body.counting_lines(&candidates, rows);
        GoodBody::remove_older_series(&mut lines, &candidates, rows, previous);
        let zero = |row: &Row| lines.contains(&row.line).then_some(Row { at: previous.0, value: 0.0, ..*row });
        let floats = Vec::from_iter(rows.samples.iter().filter_map(zero));
        rows.samples.splice(..0, floats);
        let histograms = Vec::from_iter(rows.histograms.iter().filter_map(|HistogramRow { row, value }| {
            Some(HistogramRow { row: zero(row)?, value: storage::start_zeros::zero_like(value) })
        }));
        rows.histograms.splice(..0, histograms);
    }

    fn is_forgotten(&self, key: u64) -> bool {
        let (word, bit) = place_of(key);
        self.forgotten.get(word).is_some_and(|word| word & bit != 0)
    }

    fn forget_vanished(&mut self, current_count: usize, now: TimestampMs) {
        if self.seen.len() <= 2 * current_count + VANISHED_EXTRA {
            return;
        }
        self.forgotten.resize(FORGOTTEN_BITS / 64, 0);
        for (key, _) in self.seen.extract_if(|_, seen| seen.at != now) {
            let (word, bit) = place_of(key);
            self.forgotten[word] |= bit;
        }
        self.seen.shrink_to(2 * current_count);
    }
}

fn place_of(key: u64) -> (usize, u64) {
    let index = key as usize % FORGOTTEN_BITS;
    (index / 64, 1 << (index % 64))
}

impl GoodBody<'_> {
    fn may_get_zero(&self, row: &Row, rows: &Rows, previous: TimestampMs) -> bool {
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

    /// The lines of the `candidates`, which are sorted by line, that count events. Parses the body again, because the
    /// cache skips the `TYPE` lines that name the families.
    fn counting_lines(&self, candidates: &[Candidate], rows: &Rows) -> HashSet<u32> {
        let mut lines = HashSet::new();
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
            let name = scratch.iter().find(|(name, _)| *name == METRIC_NAME).map(|(_, value)| value);
            let histogram = || (family.clone(), rows.fresh[row.fresh as usize].without(&[METRIC_NAME, "le"]));
            match (series.metric_type(), name.and_then(|name| name.strip_prefix(family.as_str()))) {
                (MetricType::Counter, Some("" | "_total")) => drop(lines.insert(line)),
                // A sum may fall, and the lines of a histogram must agree.
                _ if *has_returned => {}
                (MetricType::Histogram, Some("_bucket")) => buckets.push((line, histogram())),
                (MetricType::Histogram, Some("_count")) => {
                    counts.insert(histogram());
                    lines.insert(line);
                }
                (MetricType::Histogram, Some("" | "_sum")) | (MetricType::Summary, Some("_count" | "_sum")) => {
                    lines.insert(line);
                }
                _ => {}
            }
        }
        // A new bucket of an old histogram has old observations.
        lines.extend(buckets.iter().filter(|(_, histogram)| counts.contains(histogram)).map(|(line, _)| *line));
        lines
    }

    /// Removes the lines whose `_created` series shows that they began before the `previous` scrape.
    fn remove_older_series(lines: &mut HashSet<u32>, candidates: &[Candidate], rows: &Rows, previous: TimestampMs) {
        let family_of = |labels: &Labels| {
            let name = labels.metric_name().unwrap_or_default();
            let mut stems =
                ["_total", "_bucket", "_count", "_sum", "_created"].iter().filter_map(|end| name.strip_suffix(end));
            (stems.next().unwrap_or(name).to_owned(), labels.without(&[METRIC_NAME, "le"]))
        };
        if lines.is_empty() {
            return;
        }
        let is_old_start = |row: &&Row| row.value * 1000.0 <= previous.0 as f64;
        let fresh_labels = |row: &Row| rows.fresh.get(row.fresh as usize);
        let is_start = |labels: &&Labels| labels.metric_name().is_some_and(|name| name.ends_with("_created"));
        let starts = rows.samples.iter().filter(is_old_start).filter_map(fresh_labels).filter(is_start);
        let old: HashSet<_> = starts.map(family_of).collect();
        for Candidate { row, .. } in candidates {
            if fresh_labels(row).is_some_and(|labels| old.contains(&family_of(labels))) {
                lines.remove(&row.line);
            }
        }
    }
}

#[cfg(test)]
mod tests;
