//! Finds the samples of one step after another.

/// With fewer samples per step, reading them all is faster than guessing.
const STRIDE_MIN: usize = 4;

/// Counts the samples up to ascending times. Each step has about as many new samples as the one before, so the search
/// begins where that stride leads.
pub(crate) struct StepSearch<'a> {
    ts: &'a [i64],
    guesses: bool,
    count: usize,
    stride: usize,
}

impl<'a> StepSearch<'a> {
    pub(crate) fn new(ts: &'a [i64], steps: usize) -> StepSearch<'a> {
        StepSearch { ts, guesses: ts.len() / STRIDE_MIN > steps, count: 0, stride: 0 }
    }

    /// The number of samples at or before `t`, which must not be less than in the call before.
    #[inline(always)]
    pub(crate) fn count_until(&mut self, t: i64) -> usize {
        let rest = &self.ts[self.count..];
        if self.guesses {
            self.stride = count_near(rest, self.stride.min(rest.len()), t);
            self.count += self.stride;
        } else {
            self.count += rest.iter().take_while(|sample| **sample <= t).count();
        }
        self.count
    }
}

/// The number of `ts` at or before `t`. Looks at doubling distances from `guess`, and then between the last two.
#[inline(always)]
fn count_near(ts: &[i64], guess: usize, t: i64) -> usize {
    let mut from = guess;
    let mut to = guess;
    let mut distance = 1;
    while from > 0 && ts[from - 1] > t {
        to = from - 1;
        from = from.saturating_sub(distance);
        distance *= 2;
    }
    while to < ts.len() && ts[to] <= t {
        from = to + 1;
        to = ts.len().min(to + distance);
        distance *= 2;
    }
    from + ts[from..to].partition_point(|sample| *sample <= t)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_guess_leads_to_the_count() {
        for len in 0..40 {
            let ts: Vec<i64> = (0..len).map(|i| 2 * i).collect();
            for guess in 0..=ts.len() {
                for t in -1..=2 * len {
                    assert_eq!(count_near(&ts, guess, t), ts.partition_point(|at| *at <= t), "{len} {guess} {t}");
                }
            }
        }
    }
}
