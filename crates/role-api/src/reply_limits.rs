//! The memory and the time that a request has for lists of targets, their metadata, or rules.

use std::sync::{Arc, OnceLock};

use ::limits::{Exceeded, StepwiseReservation};
use tokio::time::Instant;

use crate::RpcError;

/// Whoever builds or receives a reply adds its memory here, and stops at the first error. Clones share the memory, which
/// is released with the last of them. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct ReplyLimits {
    memory: StepwiseReservation,
    deadline: Option<Instant>,
    /// The first rejection of memory.
    exceeded: Arc<OnceLock<Exceeded>>,
}

impl ReplyLimits {
    /// Limits without a deadline.
    pub fn new(memory: StepwiseReservation) -> ReplyLimits {
        ReplyLimits { memory, deadline: None, exceeded: Arc::default() }
    }

    /// The same memory, for a call with this deadline.
    #[must_use]
    pub fn until(&self, deadline: Option<Instant>) -> ReplyLimits {
        ReplyLimits { deadline, ..self.clone() }
    }

    /// For memory that is released before the request ends.
    #[must_use]
    pub fn temporary(&self) -> ReplyLimits {
        ReplyLimits { memory: self.memory.sibling(), ..self.clone() }
    }

    /// The time after which the caller no longer needs the reply.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Reserves more memory. Fails after the deadline, and once any reply of the request has lacked memory.
    pub fn keep(&self, bytes: usize) -> Result<(), RpcError> {
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(RpcError("no response in time".to_owned()));
        }
        let kept = self.exceeded.get().map_or_else(|| self.memory.keep(bytes as u64), |exceeded| Err(*exceeded));
        kept.map_err(|exceeded| RpcError(self.exceeded.get_or_init(|| exceeded).to_string()))
    }

    /// The memory of the replies. Fails if one is missing because this process lacked memory for it.
    pub fn into_memory(self) -> Result<StepwiseReservation, Exceeded> {
        self.exceeded.get().map_or(Ok(self.memory), |exceeded| Err(*exceeded))
    }
}

#[cfg(test)]
mod tests {
    use ::limits::{Budget, MemoryPurpose};

    use super::*;

    #[test]
    fn a_lack_of_memory_fails_the_whole_request_and_a_deadline_only_its_call() {
        let budget = Budget::new(MemoryPurpose::Queries, 4 << 20);
        let request = ReplyLimits::new(StepwiseReservation::new(&budget));
        assert!(request.until(Some(Instant::now())).keep(0).is_err());
        request.keep(2 << 20).unwrap();
        request.temporary().keep(2 << 20).unwrap();
        assert_eq!(budget.used_bytes(), 2 << 20);
        assert!(request.clone().into_memory().is_ok());
        assert!(request.temporary().keep(3 << 20).is_err() && request.keep(0).is_err());
        assert!(request.into_memory().is_err());
        assert_eq!(budget.used_bytes(), 0);
    }
}
