//! The time on which most nodes of the cluster agree. The leader reports it with its replies to heartbeats.

use std::sync::Arc;
use std::time::Duration;

use cluster::NodeId;
use model::{Clock, DurationMs, TimestampMs};
use parking_lot::Mutex;
use proto::v1::Clocks;
use tokio::time::Instant;

/// A clock that differs from the others by more than this is wrong. With this offset, `rate(x[1m])` begins to lack
/// samples.
pub const CLOCK_OFFSET_MAX: DurationMs = DurationMs::secs(30);

/// A reply that took longer has an outdated time.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(5);
/// After this long without a reply, a clock that was right is trusted again: the monotonic clock stands still while a
/// host is suspended.
const AGREEMENT_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The wall clock of this node while it is right, and otherwise the time of the cluster. Clones share it.
#[derive(Clone)]
pub struct ClusterClock {
    wall: Clock,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_compared: bool,
    agreement: Option<Agreement>,
    wrong_rulers: Vec<String>,
}

/// The time of the cluster at an instant. The monotonic clock continues it, so a jump of the wall clock is noticed at
/// once.
#[derive(Clone, Copy)]
struct Agreement {
    at: Instant,
    time: TimestampMs,
    was_off: bool,
}

impl ClusterClock {
    pub fn new(wall: impl Fn() -> TimestampMs + Send + Sync + 'static) -> ClusterClock {
        ClusterClock { wall: Arc::new(wall), state: Arc::default() }
    }

    /// The wall clock of this node, right or wrong.
    pub fn wall(&self) -> TimestampMs {
        (self.wall)()
    }

    pub fn now(&self) -> TimestampMs {
        let wall = self.wall();
        self.correction(wall).unwrap_or(wall)
    }

    /// How far the wall clock is ahead of the cluster, or behind it if negative. `None` unless it is off.
    pub fn offset(&self) -> Option<DurationMs> {
        let wall = self.wall();
        self.correction(wall).map(|time| wall - time)
    }

    /// Whether a leader has compared this clock with the others.
    pub fn is_compared(&self) -> bool {
        self.state.lock().is_compared
    }

    /// Whether the leader has found the clock of this ruler to be off.
    pub fn is_wrong(&self, ruler: &NodeId) -> bool {
        self.state.lock().wrong_rulers.iter().any(|wrong| wrong == ruler.as_str())
    }

    /// Takes the reply to a heartbeat that was sent at `sent`.
    pub fn on_reply(&self, clocks: Option<Clocks>, sent: Instant) {
        let Clocks { is_pending, time_ms, wrong_rulers } = clocks.unwrap_or_default();
        if is_pending || sent.elapsed() > ROUND_TRIP_MAX {
            return;
        }
        let time = TimestampMs(time_ms);
        let agreement =
            (time_ms > 0).then(|| Agreement { at: Instant::now(), time, was_off: differ(self.wall(), time) });
        let is_off = self.offset().is_some();
        let mut state = self.state.lock();
        // Without a majority of clocks, the last agreement is the best that is known.
        let last = state.agreement.map(|last| Agreement { was_off: last.was_off || is_off, ..last });
        *state = State { is_compared: true, agreement: agreement.or(last), wrong_rulers };
    }

    /// The time of the cluster, if `wall` is off.
    fn correction(&self, wall: TimestampMs) -> Option<TimestampMs> {
        let Agreement { at, time, was_off } = self.state.lock().agreement?;
        let age = Some(at.elapsed()).filter(|age| was_off || *age < AGREEMENT_AGE_MAX)?;
        let time = TimestampMs(time.0.saturating_add(i64::try_from(age.as_millis()).ok()?));
        differ(wall, time).then_some(time)
    }
}

fn differ(a: TimestampMs, b: TimestampMs) -> bool {
    a.0.abs_diff(b.0) > CLOCK_OFFSET_MAX.0.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_off_is_replaced_by_the_time_of_the_cluster() {
        let wall = Arc::new(Mutex::new(TimestampMs(1_000_000)));
        let shared = wall.clone();
        let clock = ClusterClock::new(move || *shared.lock());
        clock.on_reply(Some(Clocks { is_pending: true, ..Clocks::default() }), Instant::now());
        assert!(!clock.is_compared());
        clock.on_reply(Some(Clocks { time_ms: 1_020_000, ..Clocks::default() }), Instant::now());
        assert_eq!((clock.is_compared(), clock.now().0, clock.offset()), (true, 1_000_000, None));

        // A jump between two heartbeats.
        tokio::time::advance(Duration::from_secs(1)).await;
        *wall.lock() = TimestampMs(1_621_000);
        assert_eq!((clock.now().0, clock.offset()), (1_021_000, Some(DurationMs::mins(10))));

        // One of three nodes fails, so that no majority is left.
        clock.on_reply(Some(Clocks::default()), Instant::now());
        tokio::time::advance(2 * AGREEMENT_AGE_MAX).await;
        *wall.lock() = TimestampMs(2_221_000);
        assert_eq!(clock.now().0, 1_621_000);

        // All clocks have jumped.
        clock.on_reply(Some(Clocks { time_ms: 2_221_000, ..Clocks::default() }), Instant::now());
        assert_eq!(clock.offset(), None);
    }
}
