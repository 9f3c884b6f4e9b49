//! Why a request is denied.

use axum::http::StatusCode;
use model::TenantId;
use tenants::Permission;

use crate::identity::TENANTS_MAX;

/// Why a request is denied. Only callers who may name any tenant learn whether a tenant exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    #[error("X-Scope-OrgID names several tenants, but this request is for one: only queries read across tenants")]
    SeveralTenants,
    #[error("X-Scope-OrgID names more than {TENANTS_MAX} tenants")]
    TooManyTenants,
    #[error("X-Scope-OrgID has both @all and a tenant: send only @all, and select tenants by __tenant_id__")]
    AllWithTenant,
    #[error("X-Scope-OrgID: @all only reads, and takes no backups: name one tenant for this request")]
    AllOnlyReads,
    #[error(
        "X-Scope-OrgID: @all needs an operator's password or token, or behind a gateway, the operator_name as in NAME|@all"
    )]
    AllNeedsOperator,
    #[error(
        "X-Scope-OrgID is malformed: a tenant has 1 to {} of a-z A-Z 0-9 ! - _ . * ' ( ), and | separates tenants",
        TenantId::BYTES_MAX
    )]
    MalformedName,
    #[error("the header {0} is repeated with different values")]
    RepeatedHeader(&'static str),
    #[error("the token or password is wrong")]
    WrongCredentials,
    #[error("this server needs a token or a password")]
    NoCredentials,
    #[error("X-Scope-OrgID alone is not trusted: send a token of the tenant")]
    UntrustedHeader,
    #[error("the request names no tenant: send a token or X-Scope-OrgID")]
    NoTenant,
    #[error("a deletion must name its tenant, also the default tenant: send the tenant's token or X-Scope-OrgID")]
    UnnamedDeletion,
    #[error("X-Scope-OrgID names another tenant than that of the token")]
    OtherTenant,
    #[error("also_reads allows only queries, series, labels, exemplars and metadata of another tenant")]
    GuestRoute,
    #[error("route_by needs the cluster feature write-routing, which is enabled once all nodes support it")]
    RoutingWaits,
    #[error("the tenant {0} is not in the tenants file")]
    UnknownTenant(TenantId),
    #[error("the token lacks the permission {}", .0.as_str())]
    MissingPermission(Permission),
    #[error("this route is for operators: users of --web.config.file, and holders of operator_tokens")]
    NotOperator,
    #[error("tenants are not on yet at this node: it has no cluster map, or waits until the map records them")]
    NotOnYet,
    #[error("this node has no cluster map yet, and does not know whether tenants are on")]
    NoMap,
    #[error("tenants are on, but this process has no --tenants.file that enables them")]
    FileMissing,
    #[error("{0}, but other nodes have another tenants file: try again")]
    FilesDiffer(Box<Denial>),
    #[error("the requests of the tenant hold its share of --web.max-connections")]
    TooManyConnections,
}

impl Denial {
    /// Denials that end without any action of the caller get 503, so that senders keep their samples.
    pub fn status(&self) -> StatusCode {
        use Denial::*;
        match self {
            SeveralTenants | TooManyTenants | AllWithTenant | AllOnlyReads | MalformedName | RepeatedHeader(_)
            | UnnamedDeletion => StatusCode::BAD_REQUEST,
            WrongCredentials | NoCredentials | UntrustedHeader | NoTenant | AllNeedsOperator => {
                StatusCode::UNAUTHORIZED
            }
            OtherTenant | GuestRoute | UnknownTenant(_) | MissingPermission(_) | NotOperator => StatusCode::FORBIDDEN,
            NotOnYet | RoutingWaits | NoMap | FileMissing | FilesDiffer(_) | TooManyConnections => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }

    pub(crate) fn depends_on_file(&self) -> bool {
        use Denial::*;
        matches!(
            self,
            WrongCredentials
                | UntrustedHeader
                | NoTenant
                | AllNeedsOperator
                | OtherTenant
                | UnknownTenant(_)
                | MissingPermission(_)
        )
    }

    /// `errorType` of the response.
    pub(crate) fn error_type(&self) -> &'static str {
        match self.status() {
            StatusCode::BAD_REQUEST => "bad_data",
            StatusCode::UNAUTHORIZED => "unauthorized",
            StatusCode::FORBIDDEN => "forbidden",
            _ => "unavailable",
        }
    }
}
