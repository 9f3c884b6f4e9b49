//! Makes denied requests visible: in the logs, and denied writes among the connections of their tenant.

use std::time::Instant;

use axum::extract::Request;
use server::{RequestClient, Throttle};
use tenants::Permission;
use tracing::{debug, warn};

use crate::routes::{self, Route};
use crate::{Access, Denial, Need, identity};

/// Rate limits the logging of denials. Denied writes lose samples, so other denials must not crowd them out of the
/// logs.
#[derive(Default)]
pub(crate) struct DenialLog {
    writes: Throttle,
    others: Throttle,
}

impl Access {
    pub(crate) fn record_denial(&self, denied: &Denial, request: &Request) {
        self.0.metrics.count(denied);
        let mut client = RequestClient::from_request(request.headers(), request.extensions());
        let route = routes::route(request.method(), request.uri().path());
        let is_write = route == Some(Route::Needs(Need::Permission(Permission::Write)));
        let log = &self.0.denial_log;
        if is_write {
            self.record_denied_write(denied, request, &mut client);
            if log.writes.admit(Instant::now()) {
                return warn!(reason = %denied, client = client.to_string(), "write denied");
            }
        // Browsers send their first request without credentials.
        } else if *denied != Denial::NoCredentials && log.others.admit(Instant::now()) {
            return warn!(reason = %denied, client = client.to_string(), "request denied");
        }
        debug!(reason = %denied, "request denied");
    }

    /// Records a denied write for its tenant, which only a token identifies. Adds the token's name to `client`.
    fn record_denied_write(&self, denied: &Denial, request: &Request, client: &mut RequestClient) {
        let Ok(Some(hash)) = identity::sent_hash(request.headers()) else { return };
        let (known, reason, message) = match denied {
            Denial::WrongCredentials => {
                let removed = self.0.removed_tokens.lock().record_write(&hash, client);
                (removed, "removed_token", "the token was removed from the tenants file".to_owned())
            }
            _ => (self.in_force().loaded.tokens.get(&hash).cloned(), denied.error_type(), denied.to_string()),
        };
        if let Some((tenant, token)) = known {
            client.token = Some(token.name);
            self.writes().record_rejected(&tenant, client, reason, &message);
        }
    }
}
