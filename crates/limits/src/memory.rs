//! Tracks the memory that a process has reserved.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use model::TenantId;
use parking_lot::Mutex;

use crate::{Budget, Mark, MemoryPlan, MemoryPurpose, Sharing, share};

/// The budgets of a process. Clones share them. The default has no limit.
#[derive(Clone, Debug)]
pub struct Memory(pub(crate) Arc<MemoryInner>);

/// Use and limit of a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetUsage {
    pub name: &'static str,
    pub used_bytes: usize,
    pub limit_bytes: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct MemoryInner {
    pub(crate) plan: MemoryPlan,
    measure: fn() -> usize,
    purge: OnceLock<fn()>,
    sharing: OnceLock<Sharing>,
    /// Locked for one decision. No other lock is taken under it.
    pub(crate) ledger: Mutex<MemoryLedger>,
}

#[derive(Debug, Default)]
pub(crate) struct MemoryLedger {
    used_bytes: usize,
    peak_bytes: usize,
    pub(crate) accounts: [BudgetAccount; MemoryPurpose::ALL.len()],
}

#[derive(Debug, Default)]
pub(crate) struct BudgetAccount {
    pub(crate) used_bytes: usize,
    /// Reserved bytes by tenant. Tenants without a reservation have no entry.
    by_tenant: HashMap<TenantId, usize>,
    pub(crate) rejections: u64,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory::new(MemoryPlan::default())
    }
}

impl Memory {
    pub fn new(plan: MemoryPlan) -> Memory {
        Memory::measured_by(plan, crate::anonymous_bytes)
    }

    /// Uses `measure` in place of the memory usage that the kernel reports.
    pub fn measured_by(plan: MemoryPlan, measure: fn() -> usize) -> Memory {
        let ledger = Mutex::default();
        Memory(Arc::new(MemoryInner { plan, measure, purge: OnceLock::new(), sharing: OnceLock::new(), ledger }))
    }

    /// Sets the allocator's function for [`Memory::purge`]. Only the first call counts.
    #[must_use]
    pub fn with_purge(self, purge: fn()) -> Memory {
        self.0.purge.get_or_init(|| purge);
        self
    }

    /// Returns freed memory to the kernel. The allocator keeps it for some seconds, and the kernel counts it as used.
    /// Blocks the thread.
    pub fn purge(&self) {
        if let Some(purge) = self.0.purge.get() {
            purge();
        }
    }

    /// Limits tenants to their shares while multi-tenancy is on. Only the first call has an effect.
    pub fn share_among(&self, tenants: impl Into<Sharing>) {
        self.0.sharing.get_or_init(|| tenants.into());
    }

    pub fn plan(&self) -> &MemoryPlan {
        &self.0.plan
    }

    pub fn budget(&self, purpose: MemoryPurpose) -> Budget {
        Budget { memory: self.clone(), purpose, tenant: None }
    }

    /// The memory usage that the kernel reports. This reads a file.
    pub fn measured_bytes(&self) -> usize {
        (self.0.measure)()
    }

    /// Whether the usage that the kernel reports, plus `more_bytes`, stays within the mark.
    pub fn has_capacity(&self, mark: Mark, more_bytes: usize) -> bool {
        self.0.plan.mark_bytes(mark).is_none_or(|max| self.measured_bytes().saturating_add(more_bytes) <= max)
    }

    /// What all purposes have reserved.
    pub fn used_bytes(&self) -> usize {
        self.0.ledger.lock().used_bytes
    }

    /// The most that was reserved at once since the last call.
    pub fn take_peak_bytes(&self) -> usize {
        let ledger = &mut *self.0.ledger.lock();
        std::mem::replace(&mut ledger.peak_bytes, ledger.used_bytes)
    }

    /// The budget of the process, then those of the role's purposes.
    pub fn usage(&self) -> Vec<BudgetUsage> {
        let process =
            BudgetUsage { name: "process", used_bytes: self.used_bytes(), limit_bytes: self.0.plan.limit_bytes() };
        std::iter::once(process).chain(self.usage_within(None)).collect()
    }

    /// A tenant's usage of each purpose, and the most that it can get. Neither reveals the usage of other tenants.
    pub fn usage_of(&self, tenant: &TenantId) -> Vec<BudgetUsage> {
        self.usage_within(Some(tenant)).collect()
    }

    fn usage_within(&self, tenant: Option<&TenantId>) -> impl Iterator<Item = BudgetUsage> {
        let purposes = MemoryPurpose::ALL.into_iter().filter(move |purpose| tenant.is_none() || purpose.is_by_tenant());
        purposes.filter_map(move |purpose| {
            let budget = Budget { tenant: tenant.cloned(), ..self.budget(purpose) };
            let usage =
                BudgetUsage { name: purpose.name(), used_bytes: budget.used_bytes(), limit_bytes: budget.bytes_max() };
            (self.0.plan.has(purpose) || usage.used_bytes > 0).then_some(usage)
        })
    }

    pub(crate) fn sharing(&self) -> Option<&Sharing> {
        self.0.sharing.get()
    }
}

impl MemoryLedger {
    /// The total that a purpose may hold, given the current usage of the other purposes.
    pub(crate) fn capacity_bytes(&self, plan: &MemoryPlan, purpose: MemoryPurpose) -> usize {
        let part = plan.part(purpose);
        let Some(limit_bytes) = plan.limit_bytes().filter(|_| !part.is_guaranteed) else { return usize::MAX };
        let others = MemoryPurpose::ALL.into_iter().filter(|other| *other != purpose);
        // What is stored may exceed its budget many times, by estimates for patterns that are never compiled. That must not
        // stop all other purposes. If the memory is really used, the marks stop them.
        let held = |other: MemoryPurpose| self.accounts[other as usize].used_bytes.min(plan.bytes_max(other));
        let taken = others.map(|other| held(other).max(plan.kept_bytes(other))).sum();
        limit_bytes.saturating_sub(taken).max(part.kept_bytes)
    }

    /// Books that a reservation of `before` bytes has become one of `after`.
    pub(crate) fn book(&mut self, purpose: MemoryPurpose, tenant: Option<&TenantId>, before: usize, after: usize) {
        let account = &mut self.accounts[purpose as usize];
        account.used_bytes = account.used_bytes - before + after;
        self.used_bytes = self.used_bytes - before + after;
        self.peak_bytes = self.peak_bytes.max(self.used_bytes);
        if let Some(tenant) = tenant {
            match account.used_by(tenant) - before + after {
                0 => account.by_tenant.remove(tenant),
                bytes => account.by_tenant.insert(tenant.clone(), bytes),
            };
        }
    }
}

impl BudgetAccount {
    pub(crate) fn used_by(&self, tenant: &TenantId) -> usize {
        self.by_tenant.get(tenant).copied().unwrap_or(0)
    }

    /// The most that a tenant may hold if all tenants together may hold `room`.
    pub(crate) fn share_for(&self, tenant: &TenantId, capacity: usize, factor: usize) -> usize {
        share(capacity.saturating_sub(self.used_bytes - self.used_by(tenant)), factor)
    }
}
