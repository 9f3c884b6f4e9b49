//! Processes four windows at once. Functions that read each sample of each window are chains of dependent additions,
//! and four independent chains take hardly longer than one. Each lane computes the same as the function for a single
//! window, in the same order.

use std::cell::Cell;

use super::column::{ABSENT, NORMAL_NAN, float, secs};
use super::error::QueryError;
use super::limits::Ticker;
use super::window::{Call, Samples};

const LANES: usize = 4;

/// One number per lane.
type Lanes = [f64; LANES];

/// Calls `f` for each lane.
#[inline(always)]
fn lanes(f: impl Fn(usize) -> f64) -> Lanes {
    [f(0), f(1), f(2), f(3)]
}

/// Four windows of the same length.
#[derive(Clone, Copy)]
struct Four<'a> {
    /// The first of four consecutive steps.
    step: usize,
    ts: [&'a [i64]; LANES],
    values: [&'a [f64]; LANES],
}

impl Four<'_> {
    /// Iterates over the samples of all four windows in parallel.
    #[inline(always)]
    fn values(&self) -> impl Iterator<Item = Lanes> + '_ {
        let [a, b, c, d] = self.values;
        a.iter().zip(b).zip(c).zip(d).map(|(((a, b), c), d)| [*a, *b, *c, *d])
    }

    #[inline(always)]
    fn times(&self) -> impl Iterator<Item = [i64; LANES]> + '_ {
        let [a, b, c, d] = self.ts;
        a.iter().zip(b).zip(c).zip(d).map(|(((a, b), c), d)| [*a, *b, *c, *d])
    }

    fn len(&self) -> usize {
        self.values[0].len()
    }
}

/// A compensated sum per lane.
#[derive(Clone, Copy, Default)]
struct Sums {
    sum: Lanes,
    c: Lanes,
}

impl Sums {
    /// Like `math::kahan`.
    #[inline(always)]
    fn add(&mut self, inc: Lanes) {
        let Sums { sum, c } = *self;
        let t = lanes(|l| sum[l] + inc[l]);
        let sum_first = lanes(|l| (sum[l] - t[l]) + inc[l]);
        let inc_first = lanes(|l| (inc[l] - t[l]) + sum[l]);
        let lost = lanes(|l| if sum[l].abs() >= inc[l].abs() { sum_first[l] } else { inc_first[l] });
        let kept = lanes(|l| c[l] + lost[l]);
        self.c = lanes(|l| if t[l].abs() == f64::INFINITY { 0.0 } else { kept[l] });
        self.sum = t;
    }

    #[inline(always)]
    fn total(&self) -> Lanes {
        lanes(|l| self.sum[l] + self.c[l])
    }
}

/// Calls `four` for four consecutive windows of the same length, and `one` for the others.
fn each(
    call: &Call<'_>,
    out: &mut [f64],
    ticker: &mut Ticker,
    four: impl Fn(Four<'_>) -> Lanes,
    one: impl Fn(usize, &[i64], &[f64], &mut Ticker) -> Result<f64, QueryError>,
) -> Result<(), QueryError> {
    let Samples { ts, values } = call.samples;
    let mut step = 0;
    while step < out.len() {
        let (lo, hi) = call.windows.at(step);
        let len = hi - lo;
        let rest = step..out.len().min(step + LANES);
        let same_length = rest.len() == LANES
            && len > 1
            && !Ticker::is_long(len)
            && rest.clone().all(|i| {
                let (lo, hi) = call.windows.at(i);
                hi - lo == len
            });
        if same_length {
            ticker.tick(len * LANES)?;
            let at = |l: usize| {
                let (lo, hi) = call.windows.at(step + l);
                lo..hi
            };
            let windows = Four {
                step,
                ts: [&ts[at(0)], &ts[at(1)], &ts[at(2)], &ts[at(3)]],
                values: [&values[at(0)], &values[at(1)], &values[at(2)], &values[at(3)]],
            };
            out[rest].copy_from_slice(&four(windows));
            step += LANES;
        } else {
            out[step] = if len == 0 { ABSENT } else { one(step, &ts[lo..hi], &values[lo..hi], ticker)? };
            step += 1;
        }
    }
    Ok(())
}

/// Evaluates `stdvar_over_time`, and applies `finish` to the result.
pub(crate) fn variance(
    call: &Call<'_>,
    out: &mut [f64],
    ticker: &mut Ticker,
    one: impl Fn(&[f64], &mut Ticker) -> Result<f64, QueryError>,
    finish: impl Fn(f64) -> f64,
) -> Result<(), QueryError> {
    let four = |windows: Four<'_>| {
        let mut mean = Sums::default();
        let mut aux = Sums::default();
        let mut count = 0.0;
        for v in windows.values() {
            count += 1.0;
            let before = mean.total();
            let delta = lanes(|l| v[l] - before[l]);
            mean.add(lanes(|l| delta[l] / count));
            let after = mean.total();
            aux.add(lanes(|l| delta[l] * (v[l] - after[l])));
        }
        let aux = aux.total();
        lanes(|l| finish(aux[l] / count))
    };
    each(call, out, ticker, four, |_, _, values, ticker| one(values, ticker).map(&finish))
}

/// Sums for a linear regression over four windows. `x` is the time in seconds since an origin, `y` the value.
#[derive(Default)]
struct Moments {
    x: Sums,
    xx: Sums,
    y: Sums,
    xy: Sums,
}

impl Moments {
    /// Computes the sums. With `X`, also those that depend only on timestamps.
    #[inline(always)]
    fn compute<const X: bool>(windows: Four<'_>, origins: [i64; LANES]) -> Moments {
        let mut sums = Moments::default();
        for (t, y) in windows.times().zip(windows.values()) {
            let x = lanes(|l| secs(t[l].wrapping_sub(origins[l])));
            if X {
                sums.x.add(x);
                sums.xx.add(lanes(|l| x[l] * x[l]));
            }
            sums.y.add(y);
            sums.xy.add(lanes(|l| x[l] * y[l]));
        }
        sums
    }
}

/// Sums over the timestamps of a window with evenly spaced samples.
#[derive(Clone, Copy)]
struct Times {
    /// Milliseconds from the origin to the first sample.
    to_first: i64,
    len: usize,
    x: f64,
    xx: f64,
}

/// Fits a least-squares line to each window. `origin` returns the time from which it is measured, `value_of` computes the
/// result from slope and intercept.
pub(crate) fn line(
    call: &Call<'_>,
    out: &mut [f64],
    ticker: &mut Ticker,
    origin: impl Fn(usize, i64) -> i64,
    one: impl Fn(&[i64], &[f64], i64, &mut Ticker) -> Result<(f64, f64), QueryError>,
    value_of: impl Fn(usize, f64, f64) -> f64,
) -> Result<(), QueryError> {
    // Windows with the same positions on evenly spaced samples share the sums over timestamps, which are half of the
    // work.
    let last: Cell<Option<Times>> = Cell::new(None);
    let four = |windows: Four<'_>| {
        let first = lanes(|l| windows.values[l][0]);
        let origin_of = |l: usize| origin(windows.step + l, windows.ts[l][0]);
        let origins = [origin_of(0), origin_of(1), origin_of(2), origin_of(3)];
        let to_first = windows.ts[0][0].wrapping_sub(origins[0]);
        let len = windows.len();
        let are_alike =
            call.windows.is_even() && (1..LANES).all(|l| windows.ts[l][0].wrapping_sub(origins[l]) == to_first);
        let known = last.get().filter(|last| are_alike && (last.to_first, last.len) == (to_first, len));
        let (x, xx, y, xy) = if let Some(Times { x, xx, .. }) = known {
            let sums = Moments::compute::<false>(windows, origins);
            ([x; LANES], [xx; LANES], sums.y.total(), sums.xy.total())
        } else {
            let sums = Moments::compute::<true>(windows, origins);
            let x = sums.x.total();
            let xx = sums.xx.total();
            last.set(are_alike.then_some(Times { to_first, len, x: x[0], xx: xx[0] }));
            (x, xx, sums.y.total(), sums.xy.total())
        };
        let n = float(len);
        lanes(|l| {
            let is_constant = windows.values[l].iter().all(|v| *v == first[l]);
            let (slope, intercept) = match (is_constant, first[l].is_infinite()) {
                (true, true) => (NORMAL_NAN, NORMAL_NAN),
                (true, false) => (0.0, first[l]),
                (false, _) => {
                    let slope = (xy[l] - x[l] * y[l] / n) / (xx[l] - x[l] * x[l] / n);
                    (slope, y[l] / n - slope * x[l] / n)
                }
            };
            value_of(windows.step + l, slope, intercept)
        })
    };
    each(call, out, ticker, four, |i, ts, values, ticker| {
        if values.len() < 2 {
            return Ok(ABSENT);
        }
        let (slope, intercept) = one(ts, values, origin(i, ts[0]), ticker)?;
        Ok(value_of(i, slope, intercept))
    })
}
