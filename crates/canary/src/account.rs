//! The outcomes of the write requests of a connection.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// Status 2xx. Its samples must be in the system.
    Acked,
    /// Status 4xx. Its samples may be in the system.
    Rejected(u16),
    /// All retries failed. Its samples may be in the system.
    GivenUp,
    /// The ledger stopped: it sent nothing after the previous request.
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteRecord {
    pub outcome: RequestOutcome,
    pub attempts: u32,
    /// The number of the request on its connection.
    pub request: u64,
    /// Time of the response.
    pub at_ms: i64,
}

/// The records of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteAccount {
    /// Indexed by request number.
    pub requests: Vec<WriteRecord>,
    /// Whether the ledger stopped normally. Otherwise, one more request may have been sent.
    pub finished: bool,
}

impl WriteAccount {
    pub fn may_be_sent(&self, request: u64) -> bool {
        request < self.requests_sent()
    }

    /// The number of requests that may have been sent.
    pub fn requests_sent(&self) -> u64 {
        self.requests.len() as u64 + u64::from(!self.finished)
    }

    /// The record of a request if it was acknowledged.
    pub fn acked(&self, request: u64) -> Option<&WriteRecord> {
        let record = self.requests.get(usize::try_from(request).ok()?)?;
        (record.outcome == RequestOutcome::Acked).then_some(record)
    }
}
