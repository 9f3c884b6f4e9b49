//! The memory that all large bodies share. A scraper remembers every line of every target, and new lines take many
//! times their size until they are stored. So large bodies take turns, and grow only while the process has enough
//! memory.

use limits::{FairBudget, FairReservation, Mark, Memory, MemoryPurpose, Sharing};
use model::TenantId;
use tokio::time::Instant;

/// An own target's body up to this size is never rejected. Growth up to this size is rejected only when the process's
/// memory is full.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// The memory of new lines until they are stored, as a multiple of their size. Their series are not included.
const GROWTH_FACTOR: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyMemoryError {
    #[error(
        "the process has too little of --memory.limit left for a body of {} KiB or more: give it more memory, or scrape \
         fewer series",
        body_bytes >> 10
    )]
    Memory { body_bytes: usize },
    #[error("other large bodies with new series took the memory for scrapes (--memory.limit) for a whole interval")]
    Busy,
}

pub(crate) struct BodyMemoryLimiter {
    memory: Memory,
    /// For bodies that are read, or whose new series are written.
    turns: FairBudget,
    /// Held by the one covered body that waits for a turn, so that own bodies wait behind at most one covered body.
    covered_queue: tokio::sync::Mutex<()>,
}

impl BodyMemoryLimiter {
    pub(crate) fn new(memory: &Memory) -> BodyMemoryLimiter {
        // The operator writes the jobs, so tenants have no shares.
        BodyMemoryLimiter {
            memory: memory.clone(),
            turns: FairBudget::new(memory.budget(MemoryPurpose::Scrapes), Sharing::default()),
            covered_queue: tokio::sync::Mutex::default(),
        }
    }

    /// Checks a body, or its beginning, of a target for which `admitted_bytes` were admitted before.
    pub(crate) fn check(&self, body_bytes: usize, admitted_bytes: usize) -> Result<(), BodyMemoryError> {
        let fits = body_bytes <= SMALL_BYTES_MAX
            || match body_bytes.saturating_sub(admitted_bytes) {
                0..=SMALL_BYTES_MAX => self.memory.has_capacity(Mark::Full, 0),
                growth => self.memory.has_capacity(Mark::High, growth * GROWTH_FACTOR),
            };
        if fits { Ok(()) } else { Err(BodyMemoryError::Memory { body_bytes }) }
    }

    /// Like [`BodyMemoryLimiter::admit`], for a covered target. Even a small body must leave the remaining memory to
    /// own targets.
    pub(crate) async fn admit_covered(
        &self,
        body_bytes: usize,
        admitted_bytes: &mut usize,
        deadline: Instant,
    ) -> Result<Option<FairReservation>, BodyMemoryError> {
        let _place = if body_bytes > SMALL_BYTES_MAX { Some(self.covered_queue.lock().await) } else { None };
        if !self.memory.has_capacity(Mark::High, body_bytes) {
            return Err(BodyMemoryError::Memory { body_bytes });
        }
        self.admit(body_bytes, admitted_bytes, deadline).await
    }

    /// Waits for the turn of a large body, and updates `admitted_bytes`. Small growth leaves them as they are, so that it
    /// adds up.
    pub(crate) async fn admit(
        &self,
        body_bytes: usize,
        admitted_bytes: &mut usize,
        deadline: Instant,
    ) -> Result<Option<FairReservation>, BodyMemoryError> {
        let mut turn = None;
        if body_bytes > SMALL_BYTES_MAX {
            let turn = turn.insert(self.turns.reservation(&TenantId::anonymous()));
            let wait_max = deadline.saturating_duration_since(Instant::now());
            self.turns.grow_to(turn, body_bytes, wait_max).await.map_err(|_| BodyMemoryError::Busy)?;
            self.check(body_bytes, *admitted_bytes)?;
        }
        if !(*admitted_bytes..=*admitted_bytes + SMALL_BYTES_MAX).contains(&body_bytes) {
            *admitted_bytes = body_bytes;
        }
        Ok(turn)
    }
}

/// Holds a turn until the write ends or its group fails. The write then waits for a whole interval, and other targets
/// need the turn.
pub(crate) async fn hold_turn<T>(
    turn: Option<FairReservation>,
    write: impl Future<Output = T>,
    group_failure: impl Future<Output = ()>,
) -> T {
    let mut write = std::pin::pin!(write);
    tokio::select! {
        // Cancel-safe because the write continues below.
        written = &mut write => return written,
        () = group_failure, if turn.is_some() => drop(turn),
    }
    write.await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use limits::{MemoryPlan, MemoryRole};

    use super::*;

    const MIB: usize = 1 << 20;

    /// Of a process with 100 MiB, and so 3.125 MiB for bodies.
    fn limiter(measure: fn() -> usize) -> BodyMemoryLimiter {
        BodyMemoryLimiter::new(&Memory::measured_by(MemoryPlan::new(Some(100 << 20), MemoryRole::All), measure))
    }

    #[tokio::test]
    async fn a_write_gives_its_turn_up_when_its_group_fails() {
        let body_memory = limiter(|| 0);
        let admit = async |wait: Duration| body_memory.admit(2 * MIB, &mut { 2 * MIB }, Instant::now() + wait).await;
        let turn = admit(Duration::ZERO).await.unwrap();
        assert!(hold_turn(turn, admit(Duration::from_millis(10)), std::future::pending()).await.is_err());
        let turn = admit(Duration::ZERO).await.unwrap();
        assert!(hold_turn(turn, admit(Duration::from_secs(60)), std::future::ready(())).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_own_body_waits_behind_one_covered_body_at_most() {
        let body_memory = limiter(|| 0);
        let deadline = Instant::now() + Duration::from_secs(60);
        let order = parking_lot::Mutex::new(String::new());
        let read = async |name: char| {
            let _turn = match name {
                'c' => body_memory.admit_covered(2 * MIB, &mut 0, deadline).await.unwrap(),
                _ => body_memory.admit(2 * MIB, &mut 0, deadline).await.unwrap(),
            };
            order.lock().push(name);
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        futures::future::join_all("cccco".chars().map(read)).await;
        assert_eq!(*order.lock(), "ccocc");
    }

    #[test]
    fn growth_is_rejected_first_then_known_bodies_and_small_ones_never() {
        assert!(limiter(|| 71 << 20).check(MIB, 0).is_ok());
        assert_eq!(limiter(|| 73 << 20).check(MIB, 0), Err(BodyMemoryError::Memory { body_bytes: MIB }));
        assert!(limiter(|| 89 << 20).check(MIB + SMALL_BYTES_MAX, MIB).is_ok());
        assert!(limiter(|| 91 << 20).check(MIB, MIB).is_err());
        assert!(limiter(|| 99 << 20).check(SMALL_BYTES_MAX, 0).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn large_bodies_take_turns_and_slow_growth_adds_up() {
        let body_memory = limiter(|| 85 << 20);
        let soon = || Instant::now() + Duration::from_secs(1);
        let mut admitted_bytes = 2 * MIB;
        let turn = body_memory.admit(2 * MIB + SMALL_BYTES_MAX, &mut admitted_bytes, soon()).await.unwrap();
        assert_eq!(body_memory.admit(2 * MIB, &mut { 2 * MIB }, soon()).await.err(), Some(BodyMemoryError::Busy));
        assert!(body_memory.admit(SMALL_BYTES_MAX, &mut 0, soon()).await.is_ok());
        drop(turn);
        let grown = body_memory.admit(2 * MIB + SMALL_BYTES_MAX + 1, &mut admitted_bytes, soon()).await;
        assert!(matches!(grown, Err(BodyMemoryError::Memory { .. })));
    }
}
