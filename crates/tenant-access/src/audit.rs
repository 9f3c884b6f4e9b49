//! Logs each request that deletes, changes rules, uploads, reloads or stops.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::TryStreamExt;
use model::TenantId;
use parking_lot::Mutex;
use server::{LoginStatus, RequestClient, truncated_header};
use tracing::info;

use crate::access::InForce;
use crate::identity::{ALL_TENANTS, RequestIdentity};
use crate::routes;

/// Limit of the target and of the body in the line. A longer one ends with `...`.
const QUOTED_BYTES_MAX: usize = 8 << 10;

/// An audit record. It is logged when it is dropped, because a request can take effect although its client has
/// disconnected.
pub(crate) struct AuditRecord {
    request: String,
    /// The beginning of the form or rule group, as far as the handler has read it.
    body: Arc<Mutex<Vec<u8>>>,
    client: RequestClient,
    /// The user of the password, the name of the token, or else `operator`.
    caller: Option<String>,
    /// The user that a gateway names. Narthex does not check it.
    forwarded_user: Option<String>,
    tenant: Option<String>,
    status: Option<u16>,
}

impl AuditRecord {
    /// There is no record for a request that only reads, or writes samples.
    pub(crate) fn begin(request: Request, in_force: &InForce, login: LoginStatus) -> (Request, Option<AuditRecord>) {
        let path = request.uri().path();
        let has_text = path.starts_with("/api/v1/admin/") || path.contains("/config/v1/rules");
        let changes = has_text
            || matches!(path, "/-/reload" | "/-/quit")
            || path.starts_with("/api/v1/upload/")
            || path.starts_with("/api/v1/status/queries/");
        if !changes || request.method().is_safe() {
            return (request, None);
        }
        let headers = request.headers();
        let identity =
            RequestIdentity::resolve(in_force, headers, login, routes::unlisted_tenants(request.method(), path)).ok();
        let token = identity.as_ref().and_then(|identity| identity.token).map(|token| format!("token {}", token.name));
        let operator = identity.as_ref().filter(|identity| identity.is_operator).map(|_| "operator".to_owned());
        let tenant = identity.map(|identity| {
            if identity.reads_all() {
                return ALL_TENANTS.to_owned();
            }
            let file = &in_force.loaded.file;
            let named = if identity.named.is_empty() { vec![TenantId::anonymous()] } else { identity.named };
            named.iter().map(|id| file.name(id)).collect::<Vec<_>>().join("|")
        });
        let record = AuditRecord {
            request: format!("{} {}", request.method(), config::without_secrets(&request.uri().to_string(), "xxxxx")),
            body: Arc::default(),
            client: RequestClient::from_request(headers, request.extensions()),
            caller: user(headers).filter(|_| login == LoginStatus::User).or(token).or(operator),
            forwarded_user: truncated_header(headers, "x-forwarded-email")
                .or_else(|| truncated_header(headers, "x-forwarded-user")),
            tenant,
            status: None,
        };
        if !has_text {
            return (request, Some(record));
        }
        let quoted = record.body.clone();
        let quote = move |bytes: &axum::body::Bytes| {
            let mut quoted = quoted.lock();
            let capacity = QUOTED_BYTES_MAX + 1 - quoted.len();
            quoted.extend(bytes.iter().take(capacity));
        };
        (request.map(|body| Body::from_stream(body.into_data_stream().inspect_ok(quote))), Some(record))
    }

    pub(crate) fn end(mut self, status: StatusCode) {
        self.status = Some(status.as_u16());
    }
}

impl Drop for AuditRecord {
    fn drop(&mut self) {
        let body = quoted(&self.body.lock());
        info!(
            request = quoted(self.request.as_bytes()),
            body = Some(body).filter(|body| !body.is_empty()),
            status = self.status,
            tenant = self.tenant,
            caller = self.caller,
            forwarded_user = self.forwarded_user,
            client = self.client.to_string(),
            "change requested"
        );
    }
}

fn quoted(text: &[u8]) -> String {
    let (shown, rest) = text.split_at(text.len().min(QUOTED_BYTES_MAX));
    format!("{}{}", String::from_utf8_lossy(shown), if rest.is_empty() { "" } else { "..." })
}

fn user(headers: &HeaderMap) -> Option<String> {
    let (_, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let pair = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    let name = pair.split(|byte| *byte == b':').next()?;
    Some(format!("user {}", String::from_utf8_lossy(name)))
}
