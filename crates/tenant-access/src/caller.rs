//! The tenants of a request.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Extensions, StatusCode};
use model::TenantId;

/// The tenants of a request whose rights were checked. Also an extractor.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Stored names: sorted, unique, and at least one.
    tenants: Arc<[TenantId]>,
    is_operator: bool,
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    #[error("X-Scope-OrgID names several tenants, but this request is for one: only queries read across tenants")]
    SeveralTenants,
}

impl Denied {
    pub fn status(&self) -> StatusCode {
        match self {
            Denied::SeveralTenants => StatusCode::BAD_REQUEST,
        }
    }
}

impl Caller {
    /// The caller that the guard has added to a request. A router without the guard has no tenants.
    pub fn of(extensions: &Extensions) -> Caller {
        extensions.get().cloned().unwrap_or_else(Caller::without_tenants)
    }

    /// For tests of handlers: add it to the extensions of a request.
    #[doc(hidden)]
    pub fn for_tests(names: &[&str], is_operator: bool) -> Caller {
        let mut tenants: Vec<_> = names.iter().map(|name| TenantId::new(name).expect("a valid name")).collect();
        tenants.sort();
        Caller { tenants: tenants.into(), is_operator }
    }

    pub(crate) fn without_tenants() -> Caller {
        Caller { tenants: [TenantId::anonymous()].into(), is_operator: true }
    }

    /// Several only for the right `read`.
    pub fn tenants(&self) -> &[TenantId] {
        &self.tenants
    }

    /// The tenant of a request that is for one.
    pub fn tenant(&self) -> Result<&TenantId, Denied> {
        match &*self.tenants {
            [tenant] => Ok(tenant),
            _ => Err(Denied::SeveralTenants),
        }
    }

    /// Whether the caller may see what concerns the whole cluster. Everybody may while tenants are off.
    pub fn is_operator(&self) -> bool {
        self.is_operator
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Caller, Infallible> {
        Ok(Caller::of(&parts.extensions))
    }
}
