//! A clock for irreversible steps: closing a range, rejecting old samples, deleting expired blocks.
//!
//! The wall clock can be wrong for a while, mostly after a boot: the hardware clock runs in local time or has no battery, and NTP corrects it
//! seconds or minutes later. A clock that is behind only delays irreversible steps. A clock that is ahead takes them too early. So the settled
//! clock follows a forward jump only after the wall clock has stayed there for [`SETTLING`]. Until then it continues from its last value at
//! the speed of the monotonic clock. It follows a backward jump at once.

use std::collections::VecDeque;

use model::{DurationMs, TimestampMs};
use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;

/// How long the wall clock must stay ahead before the settled clock follows. NTP needs minutes if the network comes up late.
pub const SETTLING: DurationMs = DurationMs::mins(30);

/// The settled clock follows forward jumps up to this length at once. They are harmless: ranges are closed later than necessary by as much
/// (`replication::range::SLACK`).
const TOLERANCE: DurationMs = DurationMs::mins(5);

/// Smaller differences between the clocks are not counted as jumps.
const JITTER: DurationMs = DurationMs::secs(1);

/// Maximum number of jumps in memory. Beyond it the latest two are combined.
const JUMPS_MAX: usize = 32;

/// A forward jump that the settled clock has not followed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingJump {
    /// How far the wall clock is ahead of the settled clock.
    pub ahead: DurationMs,
    /// Time until the settled clock follows, if the wall clock stays there.
    pub left: DurationMs,
}

/// The settled clock of a process. It must be read at least every few minutes, because it compares the clocks only then.
#[derive(Debug)]
pub struct SettledClock(Mutex<Offsets>);

impl SettledClock {
    /// Starts at `last_known`, a time that has certainly passed, such as the last one before a restart. Without it the clock starts at the
    /// wall clock's time.
    pub fn new(last_known: Option<TimestampMs>) -> SettledClock {
        let monotonic = monotonic();
        let wall = super::now();
        let mut offsets = Offsets::new(monotonic, last_known.map_or(wall, |known| known.min(wall)));
        offsets.observe(monotonic, wall);
        SettledClock(Mutex::new(offsets))
    }

    /// The current time, never ahead of the wall clock.
    pub fn now(&self) -> TimestampMs {
        // The lock keeps the observations in order.
        let mut offsets = self.0.lock();
        offsets.observe(monotonic(), super::now())
    }

    /// The forward jump that the clock has not followed yet.
    pub fn pending_jump(&self) -> Option<PendingJump> {
        let mut offsets = self.0.lock();
        let monotonic = monotonic();
        let wall = super::now();
        let settled = offsets.observe(monotonic, wall);
        let since = offsets.jumps.back()?.since;
        let left = DurationMs((since + SETTLING - monotonic).0.max(0));
        (settled < wall).then(|| PendingJump { ahead: wall - settled, left })
    }
}

/// A clock that never jumps, and continues during suspend. On macOS, the monotonic clock does both.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
const SINCE_BOOT: ClockId = ClockId::CLOCK_BOOTTIME;
#[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
const SINCE_BOOT: ClockId = ClockId::CLOCK_MONOTONIC;

/// The time since the host booted, including suspend. Read through libc like the wall clock, so that libfaketime can
/// let a day pass.
fn monotonic() -> TimestampMs {
    let since_boot = clock_gettime(SINCE_BOOT).expect("the system has this clock");
    TimestampMs(since_boot.tv_sec().saturating_mul(1000).saturating_add(since_boot.tv_nsec() / 1_000_000))
}

/// The offset of the wall clock from the monotonic clock: its minimum over the last [`SETTLING`], and each later increase.
#[derive(Debug)]
struct Offsets {
    /// Never empty. Both fields increase from one entry to the next.
    jumps: VecDeque<Jump>,
}

#[derive(Clone, Copy, Debug)]
struct Jump {
    /// Monotonic time since which the offset has been at least this large.
    since: TimestampMs,
    offset: DurationMs,
}

impl Offsets {
    fn new(monotonic: TimestampMs, wall: TimestampMs) -> Offsets {
        Offsets { jumps: VecDeque::from([Jump { since: monotonic, offset: wall - monotonic }]) }
    }

    /// Compares the two clocks and returns the settled time.
    fn observe(&mut self, monotonic: TimestampMs, wall: TimestampMs) -> TimestampMs {
        let offset = wall - monotonic;
        let mut since = monotonic;
        while let Some(larger) = self.jumps.pop_back_if(|jump| jump.offset >= offset) {
            since = larger.since;
        }
        let is_new = self.jumps.back().is_none_or(|last| offset.0 - last.offset.0 > JITTER.0);
        if is_new {
            self.jumps.truncate(JUMPS_MAX - 1);
            self.jumps.push_back(Jump { since, offset });
        }
        while self.jumps.get(1).is_some_and(|next| next.since + SETTLING <= monotonic) {
            self.jumps.pop_front();
        }
        let settled = monotonic + self.jumps[0].offset;
        if wall - settled <= TOLERANCE { wall } else { settled }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const MINUTE: i64 = 60_000;

    /// Each observation is the monotonic time, the wall clock's offset and the expected offset of the settled clock, in minutes.
    fn check(last_known: i64, observations: &[(i64, i64, i64)]) {
        let at = |min: i64| TimestampMs(min * MINUTE);
        let mut offsets = Offsets::new(at(0), at(last_known));
        for (monotonic, ahead, expected) in observations {
            let settled = offsets.observe(at(*monotonic), at(monotonic + ahead));
            assert_eq!((settled - at(*monotonic)).0 / MINUTE, *expected, "at {monotonic} with the clock {ahead} ahead");
        }
    }

    #[test]
    fn a_short_forward_jump_is_not_followed() {
        // At the start.
        check(0, &[(0, 360, 0), (1, 360, 0), (2, 1, 1), (3, 1, 1), (100, 1, 1)]);
        // While the process runs, in one observation.
        check(0, &[(0, 0, 0), (600, 0, 0), (601, 50_000, 0), (602, 0, 0)]);
        // Two jumps in a row.
        check(0, &[(0, 360, 0), (20, 600, 0), (29, 600, 0), (30, 600, 360), (50, 600, 600)]);
    }

    #[test]
    fn a_lasting_forward_jump_is_followed_after_the_settling_time() {
        check(0, &[(0, 360, 0), (29, 360, 0), (30, 360, 360), (31, 360, 360)]);
        // A virtual machine that is paused every quarter of an hour.
        check(0, &[(0, 0, 0), (15, 60, 0), (30, 120, 0), (45, 180, 60), (60, 240, 120), (75, 300, 180)]);
        // Without observations for hours.
        check(0, &[(0, 0, 0), (500, 60, 0), (529, 60, 0), (530, 60, 60)]);
    }

    #[test]
    fn a_backward_jump_is_followed_at_once() {
        check(600, &[(0, 600, 600), (1, 0, 0), (2, -50_000, -50_000), (3, 0, -50_000), (33, 0, 0)]);
        // The process starts with a clock behind its last known time.
        check(600, &[(0, 0, 0), (1, 0, 0)]);
    }

    #[test]
    fn small_jumps_are_followed_at_once_but_do_not_add_up() {
        check(0, &[(0, 4, 4), (1, 5, 5), (2, 6, 0), (3, 9, 0), (29, 9, 0), (30, 9, 9)]);
    }

    #[test]
    fn the_settled_clock_is_never_ahead_and_its_memory_is_bounded() {
        let mut random = 7_u64;
        let mut offsets = Offsets::new(TimestampMs(0), TimestampMs(0));
        let mut running = 0;
        let mut wall_ahead = 0;
        for _ in 0..100_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let draw = i64::try_from(random >> 40).unwrap();
            running += draw % MINUTE;
            if draw % 7 == 0 {
                wall_ahead += draw % (2 * HOUR) - HOUR / 2;
            }
            let wall = TimestampMs(running + wall_ahead);
            assert!(offsets.observe(TimestampMs(running), wall) <= wall);
            assert!(offsets.jumps.len() <= JUMPS_MAX);
        }
    }

    #[test]
    fn a_clock_without_a_last_known_time_starts_at_the_wall_clock() {
        let clock = SettledClock::new(None);
        assert!((super::super::now() - clock.now()).0.abs() < 60_000);
        assert_eq!(clock.pending_jump(), None);
        let yesterday = super::super::now() - DurationMs::hours(24);
        let clock = SettledClock::new(Some(yesterday));
        assert!((clock.now() - yesterday).0 < 60_000);
        let jump = clock.pending_jump().unwrap();
        assert!(jump.ahead > DurationMs::hours(23) && jump.left <= SETTLING && jump.left > DurationMs::mins(25));
    }
}
