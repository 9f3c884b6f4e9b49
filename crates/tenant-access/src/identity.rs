//! Turns the headers of a request into its caller.

use axum::http::{HeaderMap, HeaderValue};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::{Feature, Features};
use model::TenantId;
use server::LoginStatus;
use sha2::{Digest, Sha256};
use tenants::{Permission, TenancyPause, TenantToken, TenantsFile};

use crate::access::{InForce, TenancyMode};
use crate::file::LoadedFile;
use crate::{Caller, Denial, Need};

/// Names the tenants of a request, as in Mimir.
pub const TENANT_HEADER: &str = "X-Scope-OrgID";
/// Stands for all tenants in [`TENANT_HEADER`]. No tenant's name has an `@`, whereas `*` is a valid name.
pub const ALL_TENANTS: &str = "@all";
/// Limit of names in the header. A query selects from each.
pub(crate) const TENANTS_MAX: usize = 100;
const AUTHORIZATION: &str = "Authorization";
const THANOS_HEADER: &str = "thanos-tenant";
/// What Thanos sends if its client has named no tenant.
const THANOS_DEFAULT_TENANT: &str = "default-tenant";

/// What the tenants file has in place of a token. Tokens are random, so a slow hash would add nothing.
pub fn token_hash(token: &[u8]) -> [u8; 32] {
    Sha256::digest(token).into()
}

/// Whether an operator may name a tenant that is not in the tenants file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unlisted {
    Reject,
    Accept,
}

/// The access of a request to `@all`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AllTenants {
    Forbidden,
    /// The request has an operator's password or token, or the `operator_name`.
    Permitted,
    /// Like `Permitted`, and the request names `@all`.
    Requested,
}

/// The content of [`TENANT_HEADER`].
#[derive(Default)]
struct TenantHeader {
    /// The tenants, as the request calls them.
    names: Vec<TenantId>,
    has_all: bool,
}

/// Who has sent a request, whatever its route.
pub(crate) struct RequestIdentity<'a> {
    file: &'a TenantsFile,
    mode: TenancyMode,
    features: Features,
    /// The tenant of the token, if the request names others of its `also_reads`.
    pub(crate) guest_from: Option<&'a TenantId>,
    /// Stored names, sorted and unique. Empty if the request has neither header nor token.
    pub(crate) named: Vec<TenantId>,
    pub(crate) token: Option<&'a TenantToken>,
    pub(crate) is_operator: bool,
    pub(crate) all_tenants: AllTenants,
    /// The request has a token or a tenant header, which this node cannot check because its file does not enable
    /// tenants.
    is_undecided: bool,
}

impl<'a> RequestIdentity<'a> {
    pub(crate) fn from_request(
        in_force: &'a InForce,
        headers: &HeaderMap,
        login: LoginStatus,
    ) -> Result<RequestIdentity<'a>, Denial> {
        RequestIdentity::resolve(in_force, headers, login, Unlisted::Reject)
    }

    pub(crate) fn resolve(
        in_force: &'a InForce,
        headers: &HeaderMap,
        login: LoginStatus,
        unlisted: Unlisted,
    ) -> Result<RequestIdentity<'a>, Denial> {
        let file = &*in_force.loaded.file;
        let mode = in_force.mode;
        let operator = RequestIdentity {
            file,
            mode,
            features: in_force.features,
            guest_from: None,
            named: Vec::new(),
            token: None,
            is_operator: true,
            all_tenants: AllTenants::Forbidden,
            is_undecided: false,
        };
        if !file.enabled {
            let has_token = login != LoginStatus::User && headers.contains_key(AUTHORIZATION);
            let is_undecided = mode != TenancyMode::Off && (has_token || headers.contains_key(TENANT_HEADER));
            let is_missing = mode == TenancyMode::Paused(TenancyPause::FileMissing);
            return match login {
                LoginStatus::Missing if is_missing && has_token => Err(Denial::FileMissing),
                LoginStatus::Missing => Err(Denial::NoCredentials),
                LoginStatus::User => Ok(RequestIdentity { is_undecided, ..operator }),
                LoginStatus::NotNeeded => Ok(RequestIdentity { is_undecided, is_operator: !is_missing, ..operator }),
            };
        }
        let TenantHeader { names, has_all } = parse_header(headers)?;
        let names_operator = file.operator_name.as_ref().is_some_and(|name| names.contains(name));
        if login == LoginStatus::User {
            return operator.with_operator_header(TenantHeader { names, has_all }, unlisted);
        }
        let tenant = RequestIdentity { named: Vec::new(), is_operator: false, ..operator };
        let only = |id: &TenantId| !has_all && names.iter().all(|name| name.as_str() == file.name(id));
        match token(&in_force.loaded, headers)? {
            Some((_, token)) if file.operator_tokens.iter().any(|of_operator| of_operator.sha256 == token.sha256) => {
                let operator = RequestIdentity { token: Some(token), ..operator };
                operator.with_operator_header(TenantHeader { names, has_all }, unlisted)
            }
            Some((id, token)) if only(id) => {
                Ok(RequestIdentity { named: vec![id.clone()], token: Some(token), ..tenant })
            }
            Some((own, token)) => {
                let readable = || token.also_reads.iter().chain([own]);
                let is_readable = |name: &TenantId| readable().any(|id| file.name(id) == name.as_str());
                if has_all || !names.iter().all(is_readable) {
                    return Err(Denial::OtherTenant);
                }
                let named = stored(file, names, Unlisted::Reject)?;
                Ok(RequestIdentity { named, token: Some(token), guest_from: Some(own), ..tenant })
            }
            // `trust_header` does not replace the passwords of the listener.
            None if login == LoginStatus::Missing => Err(Denial::NoCredentials),
            None if names_operator => operator.with_operator_header(TenantHeader { names, has_all }, unlisted),
            None if has_all => Err(Denial::AllNeedsOperator),
            None if names.is_empty() && file.operator_name.is_some() => Err(Denial::NoTenant),
            None if names.is_empty() => Ok(tenant),
            // To name the default tenant gives no more than to name none.
            None if file.trust_header || (only(&TenantId::anonymous()) && !file.require_tenant) => {
                Ok(RequestIdentity { named: stored(file, names, Unlisted::Reject)?, ..tenant })
            }
            None => Err(Denial::UntrustedHeader),
        }
    }

    /// Adds the tenants that an authenticated operator names.
    fn with_operator_header(self, header: TenantHeader, unlisted: Unlisted) -> Result<RequestIdentity<'a>, Denial> {
        let file = self.file;
        let TenantHeader { mut names, has_all } = header;
        names.retain(|name| Some(name) != file.operator_name.as_ref());
        if !has_all {
            return Ok(RequestIdentity {
                named: stored(file, names, unlisted)?,
                all_tenants: AllTenants::Permitted,
                ..self
            });
        }
        if !names.is_empty() {
            return Err(Denial::AllWithTenant);
        }
        // A parsed file always has the default tenant.
        Ok(RequestIdentity {
            named: file.tenants.keys().cloned().collect(),
            all_tenants: AllTenants::Requested,
            ..self
        })
    }

    /// Whether the request has neither credentials nor a tenant's name, while tenants are on.
    pub(crate) fn is_anonymous(&self) -> bool {
        !self.is_operator && self.named.is_empty()
    }

    pub(crate) fn reads_all(&self) -> bool {
        self.all_tenants == AllTenants::Requested
    }

    pub(crate) fn has(&self, right: Permission) -> bool {
        self.token.is_none_or(|token| token.permissions.contains(&right))
    }

    /// The caller, if it may use a route.
    pub(crate) fn admit(self, need: Need) -> Result<Caller, Denial> {
        if self.guest_from.is_some() && need != Need::Nothing {
            return Err(Denial::GuestRoute);
        }
        self.admit_with_guests(need)
    }

    /// Like [`RequestIdentity::admit`], for a route that `also_reads` opens.
    pub(crate) fn admit_with_guests(self, need: Need) -> Result<Caller, Denial> {
        match need {
            Need::Nothing => {}
            Need::Operator if self.is_operator => {}
            Need::Operator => return Err(Denial::NotOperator),
            Need::Permission(right) => self.check(right)?,
        }
        if self.reads_all() {
            return Ok(Caller::reading_all(self.named));
        }
        let route_by = self.token.and_then(|token| token.route_by.clone());
        if route_by.is_some()
            && need == Need::Permission(Permission::Write)
            && !self.features.contains(Feature::WriteRouting)
        {
            return Err(Denial::RoutingWaits);
        }
        let caller = Caller::new(self.named, self.is_operator).routing_by(route_by);
        Ok(self.guest_from.cloned().into_iter().fold(caller, Caller::guest_from))
    }

    fn check(&self, right: Permission) -> Result<(), Denial> {
        match self.mode {
            TenancyMode::Off => Ok(()),
            TenancyMode::NoMap if self.is_undecided => Err(Denial::NoMap),
            TenancyMode::NoMap => Ok(()),
            TenancyMode::Paused(TenancyPause::FileMissing) => Err(Denial::FileMissing),
            _ if self.named.is_empty() && self.file.require_tenant => Err(Denial::NoTenant),
            _ if !self.has(right) => Err(Denial::MissingPermission(right)),
            _ if self.reads_all() && right != Permission::Read => Err(Denial::AllOnlyReads),
            _ if self.named.len() > 1 && right != Permission::Read => Err(Denial::SeveralTenants),
            TenancyMode::Paused(TenancyPause::Waiting) if !self.named.iter().all(TenantId::is_anonymous) => {
                Err(Denial::NotOnYet)
            }
            TenancyMode::Paused(TenancyPause::Waiting) | TenancyMode::On => Ok(()),
        }
    }
}

/// The values of `THANOS-TENANT` that name a tenant. Thanos' default names none, unless the tenants file has it. Empty
/// if the request also has `X-Scope-OrgID`.
pub(crate) fn thanos_names(file: &TenantsFile, headers: &HeaderMap) -> Vec<HeaderValue> {
    let is_default_listed = || file.tenants.keys().any(|id| file.name(id) == THANOS_DEFAULT_TENANT);
    let values = headers.get_all(THANOS_HEADER).iter().filter(|_| !headers.contains_key(TENANT_HEADER));
    values.filter(|name| !name.is_empty() && (*name != THANOS_DEFAULT_TENANT || is_default_listed())).cloned().collect()
}

pub(crate) fn token<'a>(
    loaded: &'a LoadedFile,
    headers: &HeaderMap,
) -> Result<Option<&'a (TenantId, TenantToken)>, Denial> {
    sent_hash(headers)?.map(|hash| loaded.tokens.get(&hash).ok_or(Denial::WrongCredentials)).transpose()
}

/// The hash of a request's token, sent as bearer token or as password. The user name does not matter.
pub(crate) fn sent_hash(headers: &HeaderMap) -> Result<Option<[u8; 32]>, Denial> {
    let Some(value) = one_value(headers, AUTHORIZATION)? else { return Ok(None) };
    let hash = |token: &[u8]| (!token.is_empty()).then(|| token_hash(token));
    let found = value.to_str().ok().and_then(|value| value.split_once(' ')).and_then(|(scheme, rest)| {
        if scheme.eq_ignore_ascii_case("bearer") {
            return hash(rest.trim().as_bytes());
        }
        let pair = BASE64_STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        hash(pair.splitn(2, |byte| *byte == b':').nth(1)?)
    });
    found.map(Some).ok_or(Denial::WrongCredentials)
}

fn parse_header(headers: &HeaderMap) -> Result<TenantHeader, Denial> {
    let Some(value) = one_value(headers, TENANT_HEADER)? else { return Ok(TenantHeader::default()) };
    let names = value.to_str().map_err(|_| Denial::MalformedName)?.split('|').map(str::trim);
    if names.clone().count() > TENANTS_MAX {
        return Err(Denial::TooManyTenants);
    }
    let has_all = names.clone().any(|name| name == ALL_TENANTS);
    let names: Option<Vec<_>> = names.filter(|name| *name != ALL_TENANTS).map(TenantId::new).collect();
    Ok(TenantHeader { names: names.ok_or(Denial::MalformedName)?, has_all })
}

/// Rejects a header with several different values. A proxy that appends its header to the client's must not leave the
/// choice to the client.
fn one_value<'a>(headers: &'a HeaderMap, name: &'static str) -> Result<Option<&'a HeaderValue>, Denial> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    if values.all(|value| Some(value) == first) { Ok(first) } else { Err(Denial::RepeatedHeader(name)) }
}

/// The names under which the data of these tenants is stored.
fn stored(file: &TenantsFile, names: Vec<TenantId>, unlisted: Unlisted) -> Result<Vec<TenantId>, Denial> {
    let is_accepted = |name: &TenantId| unlisted == Unlisted::Accept || file.tenants.contains_key(name);
    let stored = |name: TenantId| match &file.default_tenant {
        Some(default) if *default == name => Ok(TenantId::anonymous()),
        _ if is_accepted(&name) && file.name(&name) == name.as_str() => Ok(name),
        _ => Err(Denial::UnknownTenant(name)),
    };
    let mut ids = names.into_iter().map(stored).collect::<Result<Vec<_>, _>>()?;
    ids.sort();
    ids.dedup();
    Ok(ids)
}
