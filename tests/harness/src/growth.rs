//! Checks how work grows with its input. It counts CPU time, so that other tests do not change the verdict.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The large input is this many times the small one.
const FACTOR: u32 = 32;
/// Sorting and cache misses make each item of the large input slower, by at most this factor.
const SLOWDOWN_MAX: u32 = 4;
/// Shorter times are mostly noise.
const TIME_MIN: Duration = Duration::from_micros(200);
/// CPU time varies too. A fault must show in each attempt.
const ATTEMPTS: usize = 3;

/// Whether `work` takes about as long for each item at `size` as at a small size. Counts only the calling thread.
pub fn takes_linear_time(size: usize, work: impl Fn(usize)) -> bool {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative");
    let time = |size| {
        let before = used();
        work(size);
        used().saturating_sub(before)
    };
    (0..ATTEMPTS).any(|_| {
        // The large input comes first, and includes one-time initialization.
        let large = time(size);
        let small = time(size / FACTOR as usize);
        eprintln!("{FACTOR} times the input takes {large:?} instead of {small:?}");
        large <= small.max(TIME_MIN) * FACTOR * SLOWDOWN_MAX
    })
}
