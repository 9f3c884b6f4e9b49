//! The memory for responses of endpoints, which are collected whole.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use promql_engine::{MemoryBudget, Precedence, Reservation};

/// Bytes with a limit. Clones share them.
#[derive(Clone)]
pub(crate) struct Pool {
    used_bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Pool {
    pub(crate) fn new(bytes_max: usize) -> Pool {
        Pool { used_bytes: Arc::default(), bytes_max }
    }

    /// Adds the bytes even if they do not fit.
    fn add(&self, bytes: usize) -> bool {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.bytes_max
    }
}

/// Everything in which the responses for a query count.
#[derive(Clone)]
pub(crate) struct Budget {
    pub(crate) query: Pool,
    pub(crate) all: Pool,
    /// That of all queries of the process.
    pub(crate) memory: MemoryBudget,
    pub(crate) precedence: Precedence,
}

/// The memory of a response. It is released when this is dropped.
pub(crate) struct Charge {
    budget: Budget,
    reservation: Reservation,
    bytes: usize,
}

/// A response does not fit. The text is for the user.
#[derive(Debug)]
pub(crate) struct NoMemory(pub(crate) String);

impl Budget {
    /// A budget that nothing else shares.
    pub(crate) fn of(bytes_max: usize) -> Budget {
        let query = Pool::new(bytes_max);
        let all = Pool::new(bytes_max);
        Budget { query, all, memory: MemoryBudget::default(), precedence: Precedence::Normal }
    }

    pub(crate) fn charge(&self) -> Charge {
        Charge { budget: self.clone(), reservation: self.memory.reservation(self.precedence), bytes: 0 }
    }
}

impl Charge {
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), NoMemory> {
        let Budget { query, all, precedence, .. } = &self.budget;
        self.bytes += bytes;
        let fits_query = query.add(bytes);
        let fits_all = all.add(bytes);
        if !fits_query {
            let mib = query.bytes_max >> 20;
            return Err(NoMemory(format!("endpoints return more than {mib} MiB; select fewer series or less time")));
        }
        if !fits_all && *precedence == Precedence::Normal {
            let mib = all.bytes_max >> 20;
            return Err(NoMemory(format!("endpoints return more than {mib} MiB for all running queries; try again")));
        }
        self.reservation.grow_to(self.bytes as u64).map_err(|e| NoMemory(e.to_string()))
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        for pool in [&self.budget.query, &self.budget.all] {
            pool.used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}
