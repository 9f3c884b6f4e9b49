//! The memory budget for reading blocks. A read reserves its bytes before it fetches them. If memory is scarce, it
//! takes fewer series or ranges at once. It never waits, because a merge of streams needs a batch of each stream.

use limits::{Budget, Exceeded, MemoryPurpose, Reservation};

/// Memory for all reads together in a process without a memory limit.
const UNLIMITED_BYTES: usize = 4 << 30;
/// One series of up to this size is read even if the budget is full.
const SMALL_SERIES_BYTES_MAX: usize = 1 << 20;

/// The memory budget of block reads. Clones share it. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct ReadMemory(Budget);

/// The reservation of one batch or one round of requests, which grows with its plan.
pub(super) struct Allowance {
    reservation: Reservation,
    /// Granted even if the budget is full, so that every read advances.
    bytes_min: usize,
    bytes_max: usize,
    spare_bytes: usize,
}

impl ReadMemory {
    pub fn new(budget: Budget) -> ReadMemory {
        ReadMemory(budget)
    }

    /// Maximum memory of all reads together.
    pub fn bytes_max(&self) -> usize {
        self.0.bytes_max().map_or(UNLIMITED_BYTES, |bytes| bytes - self.spare_bytes())
    }

    /// Queries leave half of the budget to single large series, for which no smaller batch exists.
    fn spare_bytes(&self) -> usize {
        self.0.bytes_max().filter(|_| self.0.purpose() == MemoryPurpose::BlockReads).map_or(0, |bytes| bytes / 2)
    }

    pub(super) fn allowance(&self, bytes_min: usize, bytes_max: usize) -> Allowance {
        Allowance { reservation: self.0.reservation(), bytes_min, bytes_max, spare_bytes: self.spare_bytes() }
    }
}

impl Allowance {
    /// Whether a plan may use `bytes` in total. Once the budget rejects a reservation, the allowance stops growing.
    pub(super) fn allows(&mut self, bytes: usize) -> bool {
        let granted = self.granted_bytes();
        if granted < bytes && bytes <= self.bytes_max {
            let step = with_headroom(bytes).min(self.bytes_max);
            if self.reservation.try_resize_leaving(step, self.spare_bytes).is_err() {
                self.bytes_max = granted;
            }
        }
        bytes <= self.bytes_max
    }

    /// The limit of the allowance. It is lowered when the budget rejects a reservation.
    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Reserves `bytes` for this number of series, even beyond the allowance's limit. A single series may take the
    /// whole budget.
    pub(super) fn require(&mut self, bytes: usize, series: usize) -> Result<(), Exceeded> {
        if bytes <= self.granted_bytes() || series == 1 && bytes <= SMALL_SERIES_BYTES_MAX {
            self.reservation.force(bytes.max(self.reservation.bytes()));
            Ok(())
        } else if series == 1 {
            self.reservation.resize(bytes)
        } else {
            self.reservation.try_resize_leaving(with_headroom(bytes), self.spare_bytes)
        }
    }

    /// A reservation of exactly `bytes`.
    pub(super) fn settle(mut self, bytes: usize) -> Reservation {
        self.reservation.force(bytes);
        self.reservation
    }

    fn granted_bytes(&self) -> usize {
        self.reservation.bytes().max(self.bytes_min)
    }
}

/// Adds 25 %, because each growth of a reservation takes a lock and may query the kernel.
fn with_headroom(bytes: usize) -> usize {
    bytes.saturating_add(bytes / 4)
}
