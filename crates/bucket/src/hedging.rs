//! Decides when to hedge a slow read with a second request. A round of 64 requests ends with its slowest, so one slow
//! request in a hundred would delay every second round.

use std::time::Duration;

/// A request is slow after this many times the usual wait for a response.
const SLOW_FACTOR: u32 = 3;
const DELAY_MIN: Duration = Duration::from_millis(100);
/// Number of responses that earn one hedged request, so that a store that is slow for all requests gets few extra ones.
const RESPONSES_PER_COPY: u32 = 20;
/// Maximum credit, in hedged requests.
const COPIES_MAX: u32 = 16;
/// The usual wait is an average over about this many responses.
const AVERAGED_RESPONSES: u32 = 32;

#[derive(Debug, Default)]
pub(crate) struct Hedging {
    usual: Option<Duration>,
    /// Number of responses that have not been spent on a hedged request.
    credit: u32,
}

impl Hedging {
    /// Records the time until the headers of a response arrived.
    pub(crate) fn record(&mut self, wait: Duration) {
        let usual = self.usual.unwrap_or(wait);
        self.usual = Some((usual * (AVERAGED_RESPONSES - 1) + wait) / AVERAGED_RESPONSES);
        self.credit = (self.credit + 1).min(COPIES_MAX * RESPONSES_PER_COPY);
    }

    /// The wait after which a request is slow.
    pub(crate) fn delay(&self) -> Duration {
        (self.usual.unwrap_or_default() * SLOW_FACTOR).max(DELAY_MIN)
    }

    /// Whether a hedged request may be sent now. If so, its credit is spent.
    pub(crate) fn admit_copy(&mut self) -> bool {
        let Some(left) = self.credit.checked_sub(RESPONSES_PER_COPY) else { return false };
        self.credit = left;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_follow_the_usual_wait_and_add_a_twentieth_at_most() {
        for (responses, wait_ms, delay_ms, copies) in [(19, 65, 195, 0), (100, 1, 100, 5), (9000, 400, 1200, 16)] {
            let mut hedging = Hedging::default();
            (0..responses).for_each(|_| hedging.record(Duration::from_millis(wait_ms)));
            assert_eq!(hedging.delay(), Duration::from_millis(delay_ms));
            assert_eq!((0..100).filter(|_| hedging.admit_copy()).count(), copies);
        }
    }
}
