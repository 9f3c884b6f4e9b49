//! Finds the times at which a server has samples.

use model::{Labels, TimeRange, TimestampMs};
use storage::Shard;

use super::{Reader, Retries, SeriesView, Stop, Unread, is_limit, victoria, within};
use crate::api::{hints, range_query};
use crate::{DAY, Error, RawSeries};

/// The longest range of a request, in days.
const STEP_MAX: i64 = 256;
/// For a request that touches the first day of 1970, VictoriaMetrics counts the series of all times against its limit. The
/// margin of a request adds the second day.
const VICTORIA_UNINDEXED_DAYS: i64 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    Samples,
    /// The range is too long for the server, or has too many samples.
    Limit,
}

impl Reader<'_> {
    /// The start of the first day with samples before `end`. It may be early, but never late.
    pub fn first_day(&self, end: TimestampMs) -> Result<Option<TimestampMs>, Error> {
        let start_of = |day: i64| end.min(TimestampMs(day * DAY.0));
        let mut probe = |from, until| match self.probe(TimeRange::new(start_of(from), start_of(until))) {
            Ok(Found::Limit) if self.view == SeriesView::Victoria && until <= VICTORIA_UNINDEXED_DAYS => {
                Ok(Found::Nothing)
            }
            found => found,
        };
        Ok(walk_back((end.0 + DAY.0 - 1) / DAY.0, &mut probe)?.map(start_of))
    }

    /// Whether the server may have samples in `range`. Only `false` is certain.
    pub fn may_have_samples(&self, range: TimeRange) -> Result<bool, Error> {
        Ok(self.probe(range)? != Found::Nothing)
    }

    /// Passes on the labels of the series in `range`, with one request for each selector. A selector that exceeds a limit
    /// of the server finds nothing.
    pub fn find_series(&self, range: TimeRange, each: &mut dyn FnMut(&Labels)) -> Result<(), Error> {
        let mut pass_on = |series: RawSeries| -> Result<(), Stop<()>> {
            each(&series.labels);
            Ok(())
        };
        for matchers in &self.selectors {
            let mut retries = Retries::default();
            while let Err(Stop::Read(error)) =
                self.request(matchers, range, Shard { index: 0, count: 1 }, &mut Unread::default(), &mut pass_on)
                && !is_limit(&error)
            {
                retries.pause(error)?;
            }
        }
        Ok(())
    }

    /// A list of labels is cheap, but only a read shows that a range is empty: Mimir may list only the end of the range,
    /// and Prometheus leaves out samples that it got out of order. VictoriaMetrics lists labels of other times.
    fn probe(&self, range: TimeRange) -> Result<Found, Error> {
        let labels = format!("/api/v1/labels?{}", range_query(range));
        if self.view != SeriesView::Victoria && !hints(self.connection, &labels).is_empty() {
            return Ok(Found::Samples);
        }
        let mut stop_at_first =
            |series| if within(series, range)?.chunks.is_empty() { Ok(()) } else { Err(Stop::Caller(())) };
        for matchers in &self.selectors {
            let mut retries = Retries::default();
            loop {
                let mut unread = Unread::default();
                let read = match self.view {
                    SeriesView::Victoria => victoria::stop_at_first(self.connection, matchers, range),
                    SeriesView::Served | SeriesView::Stored => {
                        self.request(matchers, range, Shard { index: 0, count: 1 }, &mut unread, &mut stop_at_first)
                    }
                };
                match read {
                    Ok(()) if unread.series.is_empty() => break,
                    Ok(()) | Err(Stop::Caller(())) => return Ok(Found::Samples),
                    Err(Stop::Read(error)) if is_limit(&error) => return Ok(Found::Limit),
                    Err(Stop::Read(error)) => retries.pause(error)?,
                }
            }
        }
        Ok(Found::Nothing)
    }
}

/// Finds the oldest day with samples. Days count from 1970. Walks all the way back, because the data can have gaps of
/// any length.
fn walk_back(mut until: i64, probe: &mut dyn FnMut(i64, i64) -> Result<Found, Error>) -> Result<Option<i64>, Error> {
    let mut oldest = None;
    let mut step = 1;
    let mut step_max = STEP_MAX;
    while until > 0 {
        let from = (until - step).max(0);
        match probe(from, until)? {
            Found::Limit if step > 1 => {
                step /= 2;
                step_max = step;
                continue;
            }
            Found::Limit | Found::Samples => {
                oldest = Some(from..until);
                step_max = STEP_MAX;
            }
            Found::Nothing => {}
        }
        until = from;
        step = step_max.min(2 * step);
    }
    let Some(mut days) = oldest else { return Ok(None) };
    while days.end - days.start > 1 {
        let middle = (days.start + days.end) / 2;
        if probe(days.start, middle)? == Found::Nothing { days.start = middle } else { days.end = middle }
    }
    Ok(Some(days.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_day_is_found_across_pauses_and_within_limits() {
        for days in [&[][..], &[0], &[19_999], &[15_003, 15_004, 19_990]] {
            for (length_max, with_samples) in [(STEP_MAX, Found::Samples), (32, Found::Samples), (32, Found::Limit)] {
                let mut requests = 0;
                let first = walk_back(20_000, &mut |from, until| {
                    requests += 1;
                    assert!((1..=STEP_MAX).contains(&(until - from)) && requests < 700);
                    Ok(match days.iter().any(|day| (from..until).contains(day)) {
                        _ if until - from > length_max => Found::Limit,
                        true => with_samples,
                        false => Found::Nothing,
                    })
                });
                assert_eq!(first.unwrap(), days.first().copied());
            }
        }
    }
}
