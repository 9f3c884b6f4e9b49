//! Rate limits a log message that any client can cause.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const INTERVAL: Duration = Duration::from_secs(10);

/// The time of the last logged message.
#[derive(Default)]
pub struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub fn admit(&self, now: Instant) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| now.saturating_duration_since(last) >= INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_is_admitted_in_each_interval() {
        let throttle = Throttle::default();
        let start = Instant::now();
        let admitted = [0, 0, 9, 10, 19].map(|second| throttle.admit(start + Duration::from_secs(second)));
        assert_eq!(admitted, [true, false, false, true, false]);
    }
}
