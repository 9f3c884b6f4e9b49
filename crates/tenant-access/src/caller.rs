//! The tenants of a request.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::Extensions;
use axum::http::request::Parts;
use model::TenantId;

use crate::Denial;

/// The tenants of a request whose permissions were checked. Also an extractor.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Stored names: sorted, unique, and at least one.
    tenants: Arc<[TenantId]>,
    /// The tenant whose permits and memory the request takes.
    account: TenantId,
    is_operator: bool,
    reads_all: bool,
    /// Whether a token of `account` reads other tenants by its `also_reads`.
    is_guest: bool,
    route_by: Option<Arc<str>>,
}

impl Caller {
    /// The caller that the guard has added to a request. A router without the guard has no tenants.
    pub fn from_extensions(extensions: &Extensions) -> Caller {
        extensions.get().cloned().unwrap_or_else(|| Caller::new(Vec::new(), true))
    }

    /// The caller of a request whose permissions another node has checked.
    pub fn relayed(tenant: TenantId) -> Caller {
        Caller::new(vec![tenant], false)
    }

    /// Like [`Caller::relayed`], with all that the other node knows of the caller.
    pub fn relayed_as(tenants: Vec<TenantId>, is_operator: bool) -> Caller {
        Caller::new(tenants, is_operator)
    }

    /// For tests of handlers: add it to the extensions of a request.
    #[doc(hidden)]
    pub fn for_tests(names: &[&str], is_operator: bool) -> Caller {
        let mut tenants: Vec<_> = names.iter().map(|name| TenantId::new(name).expect("a valid name")).collect();
        tenants.sort();
        Caller::new(tenants, is_operator)
    }

    /// A request that names no tenant belongs to the default tenant.
    pub(crate) fn new(named: Vec<TenantId>, is_operator: bool) -> Caller {
        let tenants: Arc<[TenantId]> = if named.is_empty() { [TenantId::anonymous()].into() } else { named.into() };
        Caller { account: tenants[0].clone(), tenants, is_operator, reads_all: false, is_guest: false, route_by: None }
    }

    /// The caller of a token of `own` that reads other tenants. Public for tests of handlers.
    #[doc(hidden)]
    pub fn guest_from(self, own: TenantId) -> Caller {
        Caller { account: own, is_guest: true, ..self }
    }

    /// Public for tests of handlers.
    #[doc(hidden)]
    pub fn routing_by(self, route_by: Option<Arc<str>>) -> Caller {
        Caller { route_by, ..self }
    }

    /// The label by which the caller's token routes the series that it writes.
    pub fn route_by(&self) -> Option<&Arc<str>> {
        self.route_by.as_ref()
    }

    /// Whether a token reads other tenants than its own.
    pub fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// The tenants whose limits apply to a query, and who see it in their lists. For a guest, that is only its own.
    pub fn answerable(&self) -> &[TenantId] {
        if self.is_guest { std::slice::from_ref(&self.account) } else { &self.tenants }
    }

    /// The caller of `@all`. `tenants` are those of the tenants file, sorted. Public for tests of handlers.
    #[doc(hidden)]
    pub fn reading_all(tenants: Vec<TenantId>) -> Caller {
        Caller { account: TenantId::anonymous(), reads_all: true, ..Caller::new(tenants, true) }
    }

    /// The tenant that is charged for the request: the default tenant for `@all`, a guest's own, and otherwise the first.
    pub fn account(&self) -> &TenantId {
        &self.account
    }

    /// Whether the request names `@all`.
    pub fn reads_all(&self) -> bool {
        self.reads_all
    }

    /// Whether results name their tenants. Those of `@all` always do, so that a second tenant changes no labels.
    pub fn is_cross_tenant(&self) -> bool {
        self.reads_all || self.is_guest || self.tenants.len() > 1
    }

    /// A request can have several tenants only with the permission `read`.
    pub fn tenants(&self) -> &[TenantId] {
        &self.tenants
    }

    /// The tenant of a single-tenant request.
    pub fn tenant(&self) -> Result<&TenantId, Denial> {
        match &*self.tenants {
            [tenant] if !self.is_cross_tenant() => Ok(tenant),
            _ => Err(Denial::SeveralTenants),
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
        Ok(Caller::from_extensions(&parts.extensions))
    }
}
