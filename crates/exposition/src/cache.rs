//! Remembers the lines of a target's last scrape. Each line predicts the one that followed it last time, so an
//! unchanged line only costs a comparison. If the prediction fails, the line is parsed and looked up by its series
//! text.
//!
//! The cache also detects vanished series. It knows no labels, limits or storage. The caller's `T` says what a line
//! stands for: a series (two texts may stand for the same one), or that the line is dropped.

mod compact;

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use model::MetricType;

use crate::entry::{Entry, Sample, Series};
use crate::error::ParseError;
use crate::parser::Parser;
use crate::scan::Dialect;
use crate::text::Words;

/// Stands for no slot.
const NONE: u32 = u32::MAX;

/// Lower than the number of the first scrape. It stands for no scrape, or for no live scrape.
const NEVER: u32 = 0;
const NOT_LIVE: u32 = 1;
const FIRST_SCRAPE: u32 = 2;

/// The arena is only compacted if at least this many bytes are free.
const COMPACT_BYTES_MIN: usize = 4096;

/// Failed scrapes may leave behind at most twice as many lines as the last good scrape, plus this number. Source:
/// `scrapeCache.iterDone` of Prometheus.
const FAILED_SLOTS_EXTRA: usize = 1000;

/// A remembered series line. It is valid until the scrape is finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot(u32);

/// Which series get a staleness marker when they are missing from a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staleness {
    /// Only series without explicit timestamps (Prometheus' default).
    WithoutTimestamp,
    /// All series (`track_timestamps_staleness`, or if timestamps are not honoured).
    All,
}

/// The result of a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The body was read completely, and its samples are kept.
    Good,
    /// Nothing of the body is kept: the target is down, the body is invalid, or a limit was exceeded.
    Failed,
}

/// A line of a body.
#[derive(Clone, Debug)]
pub enum Line<'a> {
    /// A remembered series line.
    Known {
        slot: Slot,
        sample: Sample,
        /// Whether the same text occurred in this body before. As Prometheus: the sample is then rejected unless it
        /// has a timestamp.
        repeated: bool,
    },
    /// A series line that is not remembered. [`ScrapeCache::remember`] adds it.
    New(Series<'a>),
    /// A metadata line or comment that moved or is not remembered. Unchanged lines are skipped.
    Metadata(Entry<'a>),
}

/// The texts exceed 4 GiB. The scrape should fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("more than 4 GiB of series text in one target")]
pub struct CacheFull;

#[derive(Clone, Debug)]
enum Kind<T> {
    Series(T),
    /// A metadata line or comment with its line break, and the type that it sets.
    Metadata(Option<MetricType>),
    Free,
}

#[derive(Clone, Debug)]
struct CachedLine<T> {
    /// Offset of the text in the arena.
    offset: u32,
    length: u32,
    /// Slot of the line that followed last time.
    next: u32,
    /// The last scrape that contained the line.
    seen: u32,
    /// The last two scrapes in which the line was tracked for staleness.
    tracked: [u32; 2],
    kind: Kind<T>,
}

/// The lines of a target's last scrape.
///
/// ```
/// use exposition::{ExpositionFormat, Line, Outcome, Parser, ScrapeCache, Staleness};
///
/// let mut cache = ScrapeCache::new(Staleness::WithoutTimestamp);
/// let mut sum = 0.0;
/// for body in ["a 1\nb 2\n", "a 3\nc 4\n"] {
///     let mut parser = Parser::new(ExpositionFormat::Text, body.as_bytes());
///     loop {
///         match cache.next(&mut parser).expect("the body is good") {
///             Some(Line::Known { sample, .. }) => sum += sample.value,
///             Some(Line::New(series)) => {
///                 let text = String::from_utf8_lossy(series.text()).into_owned();
///                 cache.remember(&series, text).expect("there is room");
///                 sum += series.sample.value;
///             }
///             Some(Line::Metadata(_)) => {}
///             None => break,
///         }
///     }
///     cache.finish(Outcome::Good, |vanished| assert_eq!(vanished, "b"));
/// }
/// assert_eq!(sum, 10.0);
/// ```
#[derive(Clone, Debug)]
pub struct ScrapeCache<T> {
    slots: Vec<CachedLine<T>>,
    free: Vec<u32>,
    /// The texts of all slots, one after the other.
    arena: Vec<u8>,
    /// Number of bytes in the arena that belong to no slot.
    freed_bytes: usize,
    /// Slots by text.
    index: HashTable<u32>,
    hasher: RandomState,
    staleness: Staleness,
    /// The dialect in which the body was parsed.
    read_as: Option<(Dialect, Words)>,
    /// Number of the current scrape.
    scrape: u32,
    /// The last scrape whose series have no staleness markers yet.
    live_scrape: u32,
    /// Whether a line of the current body was read.
    started: bool,
    /// Slot of the first line.
    first: u32,
    /// Slot of the line read last.
    last: u32,
    /// Slot of the line that should follow.
    predicted: u32,
    /// Number of slots seen in this scrape.
    seen_count: usize,
    /// Number of slots tracked in the live scrape, and of those that are also tracked in this one.
    live_count: usize,
    still_live_count: usize,
    /// Number of slots tracked in this scrape.
    tracked_count: usize,
    /// Number of slots after the last good scrape.
    good_count: usize,
}

impl<T: Hash + Eq> ScrapeCache<T> {
    /// Creates an empty cache.
    pub fn new(staleness: Staleness) -> ScrapeCache<T> {
        ScrapeCache {
            slots: Vec::new(),
            free: Vec::new(),
            arena: Vec::new(),
            freed_bytes: 0,
            index: HashTable::new(),
            hasher: RandomState::default(),
            staleness,
            read_as: None,
            scrape: FIRST_SCRAPE,
            live_scrape: NOT_LIVE,
            started: false,
            first: NONE,
            last: NONE,
            predicted: NONE,
            seen_count: 0,
            live_count: 0,
            still_live_count: 0,
            tracked_count: 0,
            good_count: 0,
        }
    }

    /// Returns the next line of a body. Call it for all lines of one body, and then [`ScrapeCache::finish`] once.
    pub fn next<'p>(&mut self, parser: &'p mut Parser<'_>) -> Result<Option<Line<'p>>, ParseError> {
        if !self.started {
            self.start((parser.dialect, parser.words));
        }
        loop {
            let predicted = self.predicted;
            let Some(slot) = self.slots.get(index(predicted)) else { break };
            let text = self.text(slot);
            match slot.kind {
                Kind::Series(_) => {
                    let Some(sample) = parser.sample_of(text)? else { break };
                    return Ok(Some(self.known(predicted, sample)));
                }
                Kind::Metadata(metric_type) => {
                    if !parser.skip_line(text, metric_type) {
                        break;
                    }
                    self.mark_seen(predicted);
                }
                Kind::Free => break,
            }
        }
        self.next_unpredicted(parser)
    }

    /// Returns the caller's value for a line.
    pub fn get(&self, slot: Slot) -> &T {
        match &self.slots[index(slot.0)].kind {
            Kind::Series(value) => value,
            Kind::Metadata(_) | Kind::Free => unreachable!("slots are given out for series and end with the scrape"),
        }
    }

    /// Replaces the caller's value for a line.
    pub fn set(&mut self, slot: Slot, value: T) {
        self.slots[index(slot.0)].kind = Kind::Series(value);
    }

    /// Remembers the line that [`ScrapeCache::next`] returned last as new.
    pub fn remember(&mut self, series: &Series<'_>, value: T) -> Result<Slot, CacheFull> {
        let hash = self.hash(series.text);
        let number = self.insert(series.text, hash, Kind::Series(value))?;
        self.mark_seen(number);
        self.mark_tracked(number, series.sample.timestamp.is_some());
        Ok(Slot(number))
    }

    /// The unparsed metadata lines of the last scrape, in the order in which they first appeared.
    pub fn metadata_lines(&self) -> impl Iterator<Item = &[u8]> {
        self.slots.iter().filter(|s| matches!(s.kind, Kind::Metadata(_))).map(|s| self.text(s))
    }

    /// Number of remembered lines.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Memory in bytes, without that owned by the values.
    pub fn size_bytes(&self) -> usize {
        self.arena.capacity()
            + self.slots.capacity() * size_of::<CachedLine<T>>()
            + (self.free.capacity() + self.index.capacity()) * size_of::<u32>()
    }

    /// The sample of this line was rejected. So its series counts as missing, unless another line has it.
    #[cold]
    pub fn reject(&mut self, slot: Slot) {
        let slot = &mut self.slots[index(slot.0)];
        if slot.tracked[0] == self.scrape {
            self.tracked_count -= 1;
            self.still_live_count -= usize::from(slot.tracked[1] == self.live_scrape);
            slot.tracked = [slot.tracked[1], NEVER];
        }
    }

    /// Calls `each` once for each series of the last scrape that has no staleness marker yet.
    pub fn for_each_live(&self, mut each: impl FnMut(&T)) {
        self.report_vanished(|value, _| each(value));
    }

    /// The value of each remembered series line. After a good scrape, these are the different lines of its body.
    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().filter_map(|slot| match &slot.kind {
            Kind::Series(value) => Some(value),
            Kind::Metadata(_) | Kind::Free => None,
        })
    }

    /// Ends a scrape. Calls `vanished` once for each series that was in the last scrape and is missing now. These
    /// need a staleness marker. As in Prometheus, a body that does not parse has the series before the error. Lines
    /// that a good body no longer contains are forgotten.
    pub fn finish(&mut self, outcome: Outcome, mut vanished: impl FnMut(&T)) {
        self.finish_with_text(outcome, |value, _| vanished(value));
    }

    /// Like [`ScrapeCache::finish`], but also passes the text of a line of the series.
    pub fn finish_with_text(&mut self, outcome: Outcome, vanished: impl FnMut(&T, &[u8])) {
        let good = outcome == Outcome::Good;
        if self.still_live_count < self.live_count {
            self.report_vanished(vanished);
        }
        let flush = good || self.len() > self.good_count * 2 + FAILED_SLOTS_EXTRA;
        if flush && self.seen_count < self.len() {
            self.forget_unseen();
        }
        if flush && let Some(last) = self.slots.get_mut(index(self.last)) {
            last.next = NONE;
        }
        if good {
            self.good_count = self.len();
        }
        (self.live_count, self.live_scrape) = (self.tracked_count, self.scrape);
        self.next_scrape();
        if self.freed_bytes > COMPACT_BYTES_MIN && self.freed_bytes > self.arena.len() / 2 {
            self.compact();
        }
    }

    fn next_scrape(&mut self) {
        (self.last, self.predicted, self.started) = (NONE, NONE, false);
        (self.seen_count, self.still_live_count, self.tracked_count) = (0, 0, 0);
        self.scrape = self.scrape.wrapping_add(1).max(FIRST_SCRAPE);
    }

    fn text(&self, slot: &CachedLine<T>) -> &[u8] {
        &self.arena[index(slot.offset)..][..index(slot.length)]
    }

    fn hash(&self, text: &[u8]) -> u64 {
        self.hasher.hash_one(text)
    }

    fn known<'p>(&mut self, number: u32, sample: Sample) -> Line<'p> {
        let repeated = self.mark_seen(number);
        self.mark_tracked(number, sample.timestamp.is_some());
        Line::Known { slot: Slot(number), sample, repeated }
    }

    /// Marks the line `number` as following the last one. Returns whether it occurred in this body before.
    fn mark_seen(&mut self, number: u32) -> bool {
        if number != self.predicted {
            match self.slots.get_mut(index(self.last)) {
                Some(last) => last.next = number,
                None => self.first = number,
            }
        }
        self.last = number;
        let slot = &mut self.slots[index(number)];
        self.predicted = slot.next;
        let repeated = slot.seen == self.scrape;
        slot.seen = self.scrape;
        self.seen_count += usize::from(!repeated);
        repeated
    }

    fn mark_tracked(&mut self, number: u32, has_timestamp: bool) {
        let slot = &mut self.slots[index(number)];
        let ignored = has_timestamp && self.staleness == Staleness::WithoutTimestamp;
        if ignored || slot.tracked[0] == self.scrape {
            return;
        }
        slot.tracked = [self.scrape, slot.tracked[0]];
        self.tracked_count += 1;
        self.still_live_count += usize::from(slot.tracked[1] == self.live_scrape);
    }

    /// Returns the next line after a failed prediction.
    fn next_unpredicted<'p>(&mut self, parser: &'p mut Parser<'_>) -> Result<Option<Line<'p>>, ParseError> {
        let Some(entry) = parser.next_entry()? else { return Ok(None) };
        let Entry::Series(series) = entry else {
            let metric_type = if let Entry::Type { metric_type, .. } = &entry { Some(*metric_type) } else { None };
            // A last line without a line break is not remembered, because it could be the start of another line.
            if let Some(line) = parser.last_line() {
                self.see_metadata(line, metric_type);
            }
            return Ok(Some(Line::Metadata(entry)));
        };
        let hash = self.hash(series.text);
        match self.find(series.text, hash) {
            Some(number) if matches!(self.slots[index(number)].kind, Kind::Series(_)) => {
                Ok(Some(self.known(number, series.sample)))
            }
            _ => Ok(Some(Line::New(series))),
        }
    }

    fn see_metadata(&mut self, line: &[u8], metric_type: Option<MetricType>) {
        let hash = self.hash(line);
        let found = self.find(line, hash);
        let number = found.or_else(|| self.insert(line, hash, Kind::Metadata(metric_type)).ok());
        // If there is no space, the line is parsed again next time.
        if let Some(number) = number {
            self.mark_seen(number);
        }
    }

    fn find(&self, text: &[u8], hash: u64) -> Option<u32> {
        self.index.find(hash, |number| self.text(&self.slots[index(*number)]) == text).copied()
    }

    fn insert(&mut self, text: &[u8], hash: u64, kind: Kind<T>) -> Result<u32, CacheFull> {
        let end = self.arena.len() + text.len();
        if u32::try_from(end).is_err() || self.slots.len() >= index(NONE) {
            return Err(CacheFull);
        }
        let offset = number(self.arena.len());
        let length = number(text.len());
        // If a line was inserted, the predicted line will follow.
        let next = self.predicted;
        self.arena.extend_from_slice(text);
        let slot = CachedLine { offset, length, next, seen: NEVER, tracked: [NEVER; 2], kind };
        let at = match self.free.pop() {
            Some(free) => {
                self.slots[index(free)] = slot;
                free
            }
            None => {
                self.slots.push(slot);
                number(self.slots.len() - 1)
            }
        };
        let slots = &self.slots;
        let arena = &self.arena;
        let hasher = &self.hasher;
        self.index.insert_unique(hash, at, |n| {
            let slot = &slots[index(*n)];
            hasher.hash_one(&arena[index(slot.offset)..][..index(slot.length)])
        });
        Ok(at)
    }

    /// Starts a body. The same text may have another meaning in another format. Then all lines are new, and their
    /// values tell which series continue.
    #[cold]
    fn start(&mut self, read_as: (Dialect, Words)) {
        if self.read_as != Some(read_as) {
            self.read_as = Some(read_as);
            self.index.clear();
            self.first = NONE;
        }
        self.started = true;
        self.predicted = self.first;
    }

    #[cold]
    fn report_vanished(&self, mut vanished: impl FnMut(&T, &[u8])) {
        let series = || {
            self.slots.iter().filter_map(|slot| match &slot.kind {
                Kind::Series(value) => Some((slot, value)),
                Kind::Metadata(_) | Kind::Free => None,
            })
        };
        let is_now = |slot: &CachedLine<T>| slot.tracked[0] == self.scrape;
        let was_live = |slot: &CachedLine<T>| {
            let before = if slot.tracked[0] == self.scrape { slot.tracked[1] } else { slot.tracked[0] };
            before == self.live_scrape
        };
        let gone = || series().filter(|(slot, _)| was_live(slot) && !is_now(slot));
        let mut untold: HashSet<&T, RandomState> = gone().map(|(_, value)| value).collect();
        // A series that continues with another text has not vanished.
        for (_, value) in series().filter(|(slot, _)| is_now(slot)) {
            untold.remove(value);
        }
        for (slot, value) in gone() {
            if untold.remove(value) {
                vanished(value, self.text(slot));
            }
        }
    }

    #[cold]
    fn forget_unseen(&mut self) {
        let scrape = self.scrape;
        for (number, slot) in (0u32..).zip(&mut self.slots) {
            if slot.seen != scrape && !matches!(slot.kind, Kind::Free) {
                slot.kind = Kind::Free;
                self.freed_bytes += index(slot.length);
                self.free.push(number);
            }
        }
        let slots = &self.slots;
        self.index.retain(|number| !matches!(slots[index(*number)].kind, Kind::Free));
    }
}

/// Converts a slot or offset to an index.
#[inline]
fn index(number: u32) -> usize {
    number as usize
}

/// Converts an index to a slot or offset. Callers have checked that it fits.
fn number(index: usize) -> u32 {
    u32::try_from(index).expect("insert refuses what does not fit")
}

#[cfg(test)]
mod tests;
