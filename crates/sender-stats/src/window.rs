//! A sum or maximum over recent time, in constant memory.

use std::time::Duration;

use tokio::time::Instant;

/// The values of the current period of `SECONDS`, and of the one before.
pub(crate) struct PeriodWindow<T, const SECONDS: u64> {
    began: Instant,
    /// The number of the current period.
    period: u64,
    /// The values of the previous and the current period, in that order.
    values: [T; 2],
}

impl<T: Copy + Default, const SECONDS: u64> PeriodWindow<T, SECONDS> {
    pub(crate) fn new(now: Instant) -> Self {
        PeriodWindow { began: now, period: 0, values: [T::default(); 2] }
    }

    pub(crate) fn current(&mut self, now: Instant) -> &mut T {
        self.values = self.values(now);
        self.period = self.period_at(now);
        &mut self.values[1]
    }

    pub(crate) fn values(&self, now: Instant) -> [T; 2] {
        match self.period_at(now) - self.period {
            0 => self.values,
            1 => [self.values[1], T::default()],
            _ => [T::default(); 2],
        }
    }

    fn period_at(&self, now: Instant) -> u64 {
        ((now - self.began).as_secs() / SECONDS).max(self.period)
    }
}

impl<const SECONDS: u64> PeriodWindow<u64, SECONDS> {
    pub(crate) fn per_second(&self, now: Instant) -> f64 {
        /// A first request is averaged over at least the usual `batch_send_deadline`.
        const SPAN_MIN: Duration = Duration::from_secs(5);
        let start = self.began + Duration::from_secs(self.period_at(now).saturating_sub(1) * SECONDS);
        self.values(now).iter().sum::<u64>() as f64 / (now - start).max(SPAN_MIN).as_secs_f64()
    }
}
