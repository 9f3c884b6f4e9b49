//! Keeps a switch of replicas from looking like a counter reset.
//!
//! Timestamps do not say when a value was read. After a slow scrape, through federation or with a wrong clock, the
//! replica that takes over may be behind: with a lower value, or with one from before a reset that is counted already.

use std::borrow::Cow;
use std::collections::VecDeque;

use model::{CounterResetHint, DurationMs, FloatHistogram, SampleValue};
use storage::SelectError;
use storage::chunks::{Charge, sample_bytes};

use super::runs::SampleRun;
use super::{DecodedReplica, MARGIN};

/// How far a replica of the same counter may be behind another.
const LAG_MAX: DurationMs = DurationMs::mins(2);
const _: () = assert!(2 * LAG_MAX.0 <= MARGIN.0, "the selected samples show whether a replica lags");

/// Changes values of the runs, so that the merged series falls once for each reset.
pub(super) fn correct(
    replicas: &mut [DecodedReplica],
    runs: &[SampleRun],
    charge: Charge<'_>,
) -> Result<(), SelectError> {
    if runs.windows(2).all(|pair| pair[0].replica == pair[1].replica) {
        return Ok(());
    }
    let histories: Vec<History<'_>> = replicas.iter().enumerate().map(History::new).collect();
    let mut changes = Vec::new();
    let mut counter = None::<Counter<'_>>;
    for run in runs {
        let history = &histories[run.replica];
        for index in run.samples.clone().filter(|index| !history.value(*index).is_stale()) {
            let Some(counter) = &mut counter else {
                counter = Some(Counter::new(history, index));
                continue;
            };
            if let Some(value) = counter.advance(history, index) {
                charge(4 * sample_bytes(&value))?;
                changes.push((run.replica, index, value));
            }
        }
    }
    for (replica, index, value) in changes {
        let replica = &mut replicas[replica];
        let chunk = replica.chunk_of(index);
        replica.chunks[chunk].encoded = None;
        replica.samples[index].1 = value;
    }
    Ok(())
}

/// All samples of a replica, also those that were not chosen.
struct History<'a> {
    number: usize,
    replica: &'a DecodedReplica,
    falls: Vec<Fall>,
}

/// A sample that is lower than the one before.
#[derive(Clone, Copy)]
struct Fall {
    before: i64,
    at: i64,
    /// The level before the fall.
    from: f64,
}

impl<'a> History<'a> {
    fn new((number, replica): (usize, &'a DecodedReplica)) -> History<'a> {
        let values = || replica.samples.iter().filter(|(_, value)| !value.is_stale());
        let fallen = values().zip(values().skip(1)).filter(|(before, after)| falls_after(&after.1, &before.1));
        let falls = fallen.map(|(before, after)| Fall { before: before.0, at: after.0, from: level(&before.1) });
        History { number, replica, falls: falls.collect() }
    }

    fn value(&self, index: usize) -> &'a SampleValue {
        &self.replica.samples[index].1
    }

    /// The replica's last fall up to `at`, if that was at most [`LAG_MAX`] before `since`.
    fn fall_between(&self, since: i64, at: i64) -> Option<&Fall> {
        let earlier = &self.falls[..self.falls.partition_point(|fall| fall.at <= at)];
        earlier.last().filter(|fall| since.saturating_sub(fall.at) <= LAG_MAX.0)
    }

    /// Whether the replica reaches `wanted` soon after `at`, without a reset.
    fn catches_up(&self, at: i64, wanted: &SampleValue) -> bool {
        let next_fall = self.falls.get(self.falls.partition_point(|fall| fall.at <= at));
        let until = at.saturating_add(LAG_MAX.0).min(next_fall.map_or(i64::MAX, |fall| fall.before));
        let samples = &self.replica.samples;
        let mut soon = samples[..samples.partition_point(|(at, _)| *at <= until)].iter().rev();
        soon.find(|(_, value)| !value.is_stale()).is_some_and(|(_, value)| !is_below(value, wanted))
    }

    /// The replica's increase from `since` to a sample, if it has a float before that sample.
    fn increase(&self, since: i64, index: usize) -> Option<f64> {
        let [(before, SampleValue::Float(from)), (at, SampleValue::Float(to))] =
            &self.replica.samples[index.checked_sub(1)?..=index]
        else {
            return None;
        };
        let share = (at.saturating_sub(since) as f64 / at.saturating_sub(*before) as f64).min(1.0);
        Some(share * if to < from { *to } else { to - from }).filter(|increase| increase.is_finite())
    }
}

/// The merged counter at the last sample that it has accepted.
struct Counter<'a> {
    at: i64,
    replica: usize,
    /// The replica has downsampled history, whose values include the resets since an arbitrary time.
    is_accumulated: bool,
    value: Cow<'a, SampleValue>,
    /// Added to the values of a replica that does not catch up. It ends with a reset, or at a replica that needs none.
    offset: Option<SampleValue>,
    /// The last fall that may have been a reset.
    fall: Option<Fall>,
    /// Times and levels before this sample, back to `fall` or by [`LAG_MAX`].
    recent: VecDeque<(i64, f64)>,
}

impl<'a> Counter<'a> {
    fn new(history: &History<'a>, index: usize) -> Counter<'a> {
        Counter {
            at: history.replica.time(index),
            replica: history.number,
            is_accumulated: !history.replica.coarse.is_empty(),
            value: Cow::Borrowed(history.value(index)),
            offset: None,
            fall: None,
            recent: VecDeque::new(),
        }
    }

    /// Returns the value to show for the next sample, if that is not its own.
    fn advance(&mut self, history: &History<'a>, index: usize) -> Option<SampleValue> {
        let at = history.replica.time(index);
        let value = history.value(index);
        if self.recent.back().is_none_or(|(last, _)| *last < self.at) {
            self.recent.push_back((self.at, level(&self.value)));
        }
        while self.recent.pop_front_if(|(since, _)| at.saturating_sub(*since) > LAG_MAX.0).is_some() {}
        if history.number == self.replica {
            if falls_after(value, &self.value) {
                self.note_fall(at, None);
            }
        } else if !self.switch(history, index) {
            return Some(self.shown().unwrap_or_else(|| without_hint(&self.value)));
        }
        let recent = std::mem::take(&mut self.recent);
        *self = Counter { offset: self.offset.take(), fall: self.fall, recent, ..Counter::new(history, index) };
        self.shown()
    }

    /// Returns false while the other replica lags. The counter then keeps its value.
    fn switch(&mut self, history: &History<'a>, index: usize) -> bool {
        let at = history.replica.time(index);
        let value = history.value(index);
        if (self.is_accumulated || !history.replica.coarse.is_empty())
            && let Some(increase) = history.increase(self.at, index)
        {
            let shown = level(self.shown().as_ref().unwrap_or(&self.value));
            self.offset = Some(SampleValue::Float(shown + increase - level(value)));
            return true;
        }
        if let Some(shown) = self.shown().filter(|shown| is_nearer(value, level(shown), &self.value)) {
            self.value = Cow::Owned(shown);
            self.offset = None;
        }
        if !is_below(value, &self.value) {
            let is_before_reset = |reset: Fall| {
                at.saturating_sub(reset.at) <= LAG_MAX.0
                    && history.fall_between(reset.at, at).is_none()
                    && is_nearer(value, reset.from, &self.value)
            };
            return !self.fall.is_some_and(is_before_reset);
        }
        let is_new = |fall: &Fall| self.fall.is_none_or(|known| fall.before.saturating_sub(known.at) > LAG_MAX.0);
        if history.fall_between(self.at, at).is_some_and(is_new) {
            self.note_fall(at, None);
        } else if history.catches_up(at, &self.value) || self.has_just_passed(value) {
            return false;
        } else {
            let offset = combine(self.shown().as_ref().unwrap_or(&self.value), value, Sign::Minus);
            self.note_fall(at, offset);
        }
        true
    }

    /// Whether the counter had this value within [`LAG_MAX`]. That shows that a replica lags even if it goes down, or
    /// its target restarts, before it can catch up.
    fn has_just_passed(&self, value: &SampleValue) -> bool {
        self.recent.front().is_some_and(|(_, lowest)| (*lowest..level(&self.value)).contains(&level(value)))
    }

    fn note_fall(&mut self, at: i64, offset: Option<SampleValue>) {
        self.fall = Some(Fall { before: self.at, at, from: level(&self.value) });
        self.recent.clear();
        if offset.is_none() {
            self.recent.push_back((at, 0.0));
        }
        self.offset = offset;
    }

    /// The value with its offset; `None` without one.
    fn shown(&self) -> Option<SampleValue> {
        combine(&self.value, self.offset.as_ref()?, Sign::Plus)
    }
}

/// A float, or the count of a histogram.
fn level(value: &SampleValue) -> f64 {
    match value {
        SampleValue::Float(value) => *value,
        SampleValue::Histogram(histogram) => histogram.count as f64,
        SampleValue::FloatHistogram(histogram) => histogram.count,
    }
}

fn is_nearer(value: &SampleValue, to: f64, than: &SampleValue) -> bool {
    (level(value) - to).abs() < (level(value) - level(than)).abs()
}

fn hint(value: &SampleValue) -> Option<CounterResetHint> {
    match value {
        SampleValue::Float(_) => None,
        SampleValue::Histogram(histogram) => Some(histogram.counter_reset_hint),
        SampleValue::FloatHistogram(histogram) => Some(histogram.counter_reset_hint),
    }
}

/// Like [`is_below`], for neighbours in one replica, where a hint may say it.
fn falls_after(value: &SampleValue, before: &SampleValue) -> bool {
    hint(value) != Some(CounterResetHint::NotReset) && is_below(value, before)
}

/// Whether a query would take the step from `other` to `value` for a reset.
fn is_below(value: &SampleValue, other: &SampleValue) -> bool {
    if let (SampleValue::Float(value), SampleValue::Float(other)) = (value, other) {
        return value < other;
    }
    histogram(value).zip(histogram(other)).is_some_and(|(value, other)| value.is_reset_after(&other))
}

/// The histogram of a counter, without its hint.
fn histogram(value: &SampleValue) -> Option<FloatHistogram> {
    let histogram = match value {
        SampleValue::Float(_) => return None,
        SampleValue::Histogram(histogram) => histogram.to_float(),
        SampleValue::FloatHistogram(histogram) => (**histogram).clone(),
    };
    let is_counter = histogram.counter_reset_hint != CounterResetHint::Gauge;
    is_counter.then_some(FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..histogram })
}

fn without_hint(value: &SampleValue) -> SampleValue {
    histogram(value).map_or_else(|| value.clone(), |histogram| SampleValue::FloatHistogram(Box::new(histogram)))
}

#[derive(Clone, Copy)]
enum Sign {
    Plus,
    Minus,
}

/// `None` if the values are of different kinds.
fn combine(a: &SampleValue, b: &SampleValue, sign: Sign) -> Option<SampleValue> {
    if let (SampleValue::Float(a), SampleValue::Float(b)) = (a, b) {
        return Some(SampleValue::Float(match sign {
            Sign::Plus => a + b,
            Sign::Minus => a - b,
        }));
    }
    let mut result = histogram(a)?;
    match sign {
        Sign::Plus => result.add(&histogram(b)?).ok()?,
        Sign::Minus => result.sub(&histogram(b)?).ok()?,
    };
    result.counter_reset_hint = CounterResetHint::Unknown;
    Some(SampleValue::FloatHistogram(Box::new(result)))
}
