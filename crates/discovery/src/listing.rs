//! The result of a refresh that sends requests for each server, cluster or service. One that fails keeps its last
//! targets, and does not hide the others.

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::group::OriginTargets;
use crate::rest::{RestError, RestResponseError};

/// After this many server errors or timeouts in a row, the whole refresh fails. Each takes seconds.
const OUTAGES_MAX: usize = 10;

#[derive(Default)]
pub(crate) struct TargetListing {
    pub(crate) found: Vec<OriginTargets>,
    /// These origins keep their targets, and so do those below them: `a/b` is below `a`. All others are gone.
    kept: BTreeSet<String>,
    first_error: Option<String>,
    error_count: usize,
    outages: usize,
}

impl TargetListing {
    /// Returns `None` if the request for an origin has failed, and `Err` if further requests would fail too.
    pub(crate) fn tolerate<T>(&mut self, origin: &str, result: Result<T, RestError>) -> Result<Option<T>, RestError> {
        let error = match result {
            Ok(value) => {
                self.outages = 0;
                return Ok(Some(value));
            }
            Err(error) => error,
        };
        match &error {
            RestError::Login(_) => return Err(error),
            RestError::Response { error: fault, .. } if fault.is_rate_limit() => return Err(error),
            RestError::Response { error: RestResponseError::Status { status, .. }, .. }
                if !status.is_server_error() => {}
            RestError::Response { .. } | RestError::Fetch(_) => self.outages += 1,
        }
        if self.outages == OUTAGES_MAX {
            return Err(error);
        }
        self.report(format_args!("{origin}: {error}"));
        self.keep(origin.to_owned());
        Ok(None)
    }

    pub(crate) fn report(&mut self, error: impl Display) {
        self.first_error.get_or_insert_with(|| error.to_string());
        self.error_count += 1;
    }

    pub(crate) fn keep(&mut self, origin: String) {
        self.kept.insert(origin);
    }

    pub(crate) fn keeps(&self, origin: &str) -> bool {
        self.kept.contains(origin) || origin.match_indices('/').any(|(end, _)| self.kept.contains(&origin[..end]))
    }

    pub(crate) fn error(&self) -> Option<String> {
        let first = self.first_error.as_ref()?;
        let others = if self.error_count > 1 { format!(" (and {} more)", self.error_count - 1) } else { String::new() };
        let rest = if self.found.is_empty() { "" } else { "; other targets are up to date" };
        Some(format!("{first}{others}{rest}"))
    }
}
