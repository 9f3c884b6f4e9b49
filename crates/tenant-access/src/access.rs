//! Turns the headers of a request into its caller.

use axum::http::HeaderMap;
use tenants::{Right, Tenants};

use crate::{Caller, Denied};

/// What a route requires of its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The route shows nothing of a tenant or of the cluster.
    Nothing,
    /// This right at each tenant that the request names.
    Right(Right),
    Operator,
}

/// Identifies callers. The default has tenants off.
#[derive(Clone, Default)]
pub struct Access {
    tenants: Tenants,
}

impl Access {
    pub fn tenants(&self) -> &Tenants {
        &self.tenants
    }

    /// For listeners that are not behind the guard.
    pub fn identify(&self, _headers: &HeaderMap, _need: Need) -> Result<Caller, Denied> {
        Ok(Caller::without_tenants())
    }
}
