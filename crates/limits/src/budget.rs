//! The budget of a purpose or of a tenant in it, and the bytes that are reserved from it.

use model::TenantId;

use crate::{Memory, MemoryPlan, MemoryPurpose, Sharing, share};

/// A reservation queries the kernel each time that it passes a multiple of this size.
pub(crate) const STEP_BYTES: usize = 1 << 20;

/// A handle to the memory of one purpose, or to a tenant's share of it. Clones share the budget.
#[derive(Clone, Debug)]
pub struct Budget {
    pub(crate) memory: Memory,
    pub(crate) purpose: MemoryPurpose,
    pub(crate) tenant: Option<TenantId>,
}

/// Bytes of a budget. Dropping it gives them back. Each change takes a lock, so hot loops reserve in batches.
#[derive(Debug)]
#[must_use]
pub struct Reservation {
    budget: Budget,
    bytes: usize,
}

/// Why a reservation cannot grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    /// The reservation would not fit even if it were the only one.
    #[error("more than the {} MiB that --memory.limit allows for {} is needed", limit_bytes >> 20, purpose.name())]
    TooLarge { purpose: MemoryPurpose, limit_bytes: usize },
    /// Other reservations hold the budget, or the tenant's share of it.
    #[error("the {} MiB that --memory.limit allows for {} are in use", limit_bytes >> 20, purpose.name())]
    InUse { purpose: MemoryPurpose, limit_bytes: usize },
    /// Other purposes hold the memory, or the kernel reports too much memory in use.
    #[error("the process has too little of --memory.limit left for {}", purpose.name())]
    Process { purpose: MemoryPurpose },
}

impl Exceeded {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        !matches!(self, Exceeded::TooLarge { .. })
    }
}

impl Default for Budget {
    /// A budget without a limit.
    fn default() -> Budget {
        Budget::new(MemoryPurpose::Queries, usize::MAX)
    }
}

impl Budget {
    /// A budget that is no part of a process' memory. The roles get theirs from [`Memory::budget`].
    pub fn new(purpose: MemoryPurpose, bytes_max: usize) -> Budget {
        Memory::new(MemoryPlan::default().with_part(purpose, bytes_max)).budget(purpose)
    }

    /// The share of a tenant: three quarters of what other tenants leave, or everything while multi-tenancy is off.
    pub fn for_tenant(&self, tenant: &TenantId) -> Budget {
        Budget { memory: self.memory.clone(), purpose: self.purpose, tenant: Some(tenant.clone()) }
    }

    /// The budget of the same process and tenant for another purpose.
    pub fn for_purpose(&self, purpose: MemoryPurpose) -> Budget {
        Budget { purpose, ..self.clone() }
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    pub fn purpose(&self) -> MemoryPurpose {
        self.purpose
    }

    /// The limit of this budget while no other tenant has a reservation. `None` without a limit.
    pub fn bytes_max(&self) -> Option<usize> {
        let part = self.memory.plan().part(self.purpose);
        let bytes_max = Some(part.bytes_max).filter(|max| *max < usize::MAX)?;
        Some(if self.sharing_tenant().is_some() { share(bytes_max, part.share_factor) } else { bytes_max })
    }

    pub fn used_bytes(&self) -> usize {
        let account = &self.memory.0.ledger.lock().accounts[self.purpose as usize];
        self.tenant.as_ref().map_or(account.used_bytes, |tenant| account.used_by(tenant))
    }

    /// How many reservations of the purpose were rejected since startup, for all tenants.
    pub fn rejections(&self) -> u64 {
        self.memory.0.ledger.lock().accounts[self.purpose as usize].rejections
    }

    /// An empty reservation.
    pub fn reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }

    pub fn reserve(&self, bytes: usize) -> Result<Reservation, Exceeded> {
        let mut reservation = self.reservation();
        reservation.resize(bytes)?;
        Ok(reservation)
    }

    /// The tenant, if it is held to a share.
    fn sharing_tenant(&self) -> Option<&TenantId> {
        self.tenant.as_ref().filter(|_| self.memory.sharing().is_some_and(Sharing::is_on))
    }

    /// Books the growth of a reservation if it fits. `tenant` is held to its share.
    fn grow(&self, before: usize, after: usize, spare_bytes: usize, tenant: Option<&TenantId>) -> Result<(), Exceeded> {
        let purpose = self.purpose;
        let plan = self.memory.plan();
        let part = plan.part(purpose);
        let more = after - before;
        let own_part = |bytes| if tenant.is_some() { share(bytes, part.share_factor) } else { bytes };
        let is_past_mark = after / STEP_BYTES > before / STEP_BYTES
            && part.mark.is_some_and(|mark| !self.memory.has_capacity(mark, 0));

        let mut ledger = self.memory.0.ledger.lock();
        let account = &ledger.accounts[purpose as usize];
        let fits = |capacity: usize| {
            let capacity = capacity.saturating_sub(spare_bytes);
            match tenant {
                Some(tenant) => {
                    more <= account
                        .share_for(tenant, capacity, part.share_factor)
                        .saturating_sub(account.used_by(tenant))
                }
                None => more <= capacity.saturating_sub(account.used_bytes),
            }
        };
        let error = if after > own_part(part.reservation_bytes_max) {
            Exceeded::TooLarge { purpose, limit_bytes: own_part(part.reservation_bytes_max) }
        } else if !fits(part.bytes_max) {
            Exceeded::InUse { purpose, limit_bytes: own_part(part.bytes_max) }
        } else if !fits(ledger.capacity_bytes(plan, purpose))
            || is_past_mark && account.used_bytes + more > part.kept_bytes
        {
            Exceeded::Process { purpose }
        } else {
            ledger.book(purpose, self.tenant.as_ref(), before, after);
            return Ok(());
        };
        Err(error)
    }

    fn count_rejection(&self) {
        self.memory.0.ledger.lock().accounts[self.purpose as usize].rejections += 1;
    }
}

impl Default for Reservation {
    /// An empty reservation without a limit.
    fn default() -> Reservation {
        Budget::default().reservation()
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Adds bytes. After an error the reservation is as it was.
    pub fn grow(&mut self, more_bytes: usize) -> Result<(), Exceeded> {
        self.resize(self.bytes.saturating_add(more_bytes))
    }

    pub fn shrink(&mut self, fewer_bytes: usize) {
        self.force(self.bytes.saturating_sub(fewer_bytes));
    }

    /// Grows or shrinks to `bytes`. Shrinking never fails.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.resize_leaving(bytes, 0)
    }

    /// Like [`Reservation::resize`], but only the budget's own limit and the tenant's share can reject it, regardless
    /// of what other purposes hold.
    pub fn resize_urgently(&mut self, bytes: usize) -> Result<(), Exceeded> {
        match self.resize(bytes) {
            Err(Exceeded::Process { .. }) => self.force(bytes),
            result => result?,
        }
        Ok(())
    }

    /// Like [`Reservation::resize`], but growth leaves `spare_bytes` of the budget free for what is more urgent.
    pub fn resize_leaving(&mut self, bytes: usize, spare_bytes: usize) -> Result<(), Exceeded> {
        self.try_resize_leaving(bytes, spare_bytes).inspect_err(|_| self.budget.count_rejection())
    }

    /// Like [`Reservation::resize_leaving`], for a caller that can work with less, so a failure does not count as a
    /// rejection.
    pub fn try_resize_leaving(&mut self, bytes: usize, spare_bytes: usize) -> Result<(), Exceeded> {
        if bytes <= self.bytes {
            self.force(bytes);
            return Ok(());
        }
        self.budget.grow(self.bytes, bytes, spare_bytes, self.budget.sharing_tenant())?;
        self.bytes = bytes;
        Ok(())
    }

    /// Sets the size even beyond the budget, for memory that cannot be rejected: data that is already stored always
    /// loads. Other reservations are then rejected sooner.
    pub fn force(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let Budget { memory, purpose, tenant } = &self.budget;
            memory.0.ledger.lock().book(*purpose, tenant.as_ref(), self.bytes, bytes);
            self.bytes = bytes;
        }
    }

    /// Moves to another budget, even if it exceeds that.
    pub fn move_to(&mut self, budget: &Budget) {
        let bytes = self.bytes;
        *self = budget.reservation();
        self.force(bytes);
    }

    /// Grows without checking the tenant's share, for a caller that has checked it.
    pub(crate) fn grow_in_turn(&mut self, more_bytes: usize) -> Result<(), Exceeded> {
        self.budget
            .grow(self.bytes, self.bytes + more_bytes, 0, None)
            .inspect_err(|_| self.budget.count_rejection())?;
        self.bytes += more_bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.force(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BudgetUsage, MemoryRole};

    const MB: usize = 1_000_000;

    fn all_with_1000_mb(measure: fn() -> usize) -> Memory {
        Memory::measured_by(MemoryPlan::new(Some(1_000_000_000), MemoryRole::All), measure)
    }

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).unwrap()
    }

    #[test]
    fn a_rejection_says_whether_waiting_helps_and_changes_nothing() {
        let purpose = MemoryPurpose::Alerts;
        let budget = Budget::new(purpose, 100);
        let mut held = budget.reserve(60).unwrap();
        assert_eq!(held.grow(41), Err(Exceeded::TooLarge { purpose, limit_bytes: 100 }));
        assert_eq!(budget.reserve(41).err(), Some(Exceeded::InUse { purpose, limit_bytes: 100 }));
        assert!(held.resize_leaving(76, 25).is_err() && held.resize_leaving(75, 25).is_ok());
        assert_eq!((held.bytes(), budget.used_bytes(), budget.rejections()), (75, 75, 3));
        held.force(500);
        assert!(budget.reserve(1).is_err() && held.resize(400).is_ok());
        drop(held);
        assert_eq!([budget.memory().take_peak_bytes(), budget.memory().take_peak_bytes()], [500, 0]);
    }

    #[test]
    fn a_newcomer_finds_room_and_nobody_has_a_share_while_tenants_are_off() {
        let budget = Budget::new(MemoryPurpose::Alerts, 64);
        assert!(budget.for_tenant(&tenant("a")).reserve(64).is_ok());
        budget.memory().share_among(Sharing::new(|| true));
        let fill = |name| {
            let mut held = budget.for_tenant(&tenant(name)).reservation();
            while held.grow(1).is_ok() {}
            held
        };
        let held = ["a", "b", "c"].map(fill);
        assert_eq!(held.each_ref().map(Reservation::bytes), [48, 12, 3]);
        let own = BudgetUsage { name: "alerts", used_bytes: 12, limit_bytes: Some(48) };
        assert!(budget.memory().usage_of(&tenant("b")).contains(&own));
    }

    #[test]
    fn all_purposes_together_stay_within_the_limit_and_leave_writes_and_rules_their_parts() {
        let memory = all_with_1000_mb(|| 0);
        let fill = |purpose| {
            let mut held = memory.budget(purpose).reservation();
            while held.grow(MB).is_ok() {}
            held
        };
        let first =
            [MemoryPurpose::Series, MemoryPurpose::Queries, MemoryPurpose::Patterns, MemoryPurpose::Deltas].map(fill);
        assert_eq!(first.each_ref().map(|held| held.bytes() / MB), [600, 250, 50, 0]);
        let then = [MemoryPurpose::Rules, MemoryPurpose::Writes].map(fill);
        assert_eq!(then.each_ref().map(|held| held.bytes() / MB), [40, 60]);
        assert_eq!(memory.used_bytes(), 1000 * MB);
        drop((first, then));
        assert_eq!([MemoryPurpose::Rules, MemoryPurpose::Writes].map(|purpose| fill(purpose).bytes() / MB), [250, 125]);
    }

    #[test]
    fn what_is_stored_beyond_its_budget_does_not_stop_other_purposes() {
        let memory = all_with_1000_mb(|| 0);
        let mut stored = memory.budget(MemoryPurpose::Deletions).reservation();
        stored.force(5000 * MB);
        assert!(memory.budget(MemoryPurpose::Queries).reserve(250 * MB).is_ok());
        assert!(memory.budget(MemoryPurpose::Deletions).reserve(1).is_err());
    }

    #[test]
    fn metadata_is_not_lost_while_others_fill_the_process() {
        let memory = all_with_1000_mb(|| 999 * MB);
        let mut rules = memory.budget(MemoryPurpose::Rules).reservation();
        rules.force(900 * MB);
        assert!(memory.budget(MemoryPurpose::Metadata).reserve(60 * MB).is_ok());
    }

    #[test]
    fn the_kernels_count_stops_large_queries_first_and_never_the_part_of_rules() {
        let grows = |measure, purpose, bytes| all_with_1000_mb(measure).budget(purpose).reserve(bytes).is_ok();
        assert!(grows(|| 800 * MB, MemoryPurpose::Queries, 2 * MB));
        assert!(!grows(|| 801 * MB, MemoryPurpose::Queries, 2 * MB));
        assert!(grows(|| 999 * MB, MemoryPurpose::Queries, MB));
        assert!(grows(|| 900 * MB, MemoryPurpose::Rules, 250 * MB));
        assert!(!grows(|| 901 * MB, MemoryPurpose::Rules, 41 * MB));
        assert!(grows(|| 999 * MB, MemoryPurpose::Rules, 40 * MB));
    }
}
