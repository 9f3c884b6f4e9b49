//! The tokens that reloads have removed. A sender that still uses one drops its samples, so that is reported as a
//! problem. Other wrong tokens are not reported, because anybody can send them.

use std::collections::VecDeque;
use std::time::Duration;

use health::{Problem, ProblemName};
use model::TenantId;
use server::RequestClient;
use tenants::{Permission, TenantToken, TenantsFile};
use tokio::time::Instant;

use crate::file::LoadedFile;

/// Maximum number of removed tokens that are remembered. Each denied write searches them.
const TOKENS_MAX: usize = 4096;
/// How long a write with a removed token is reported as a problem. The problem of a single write resolves before it
/// becomes an alert.
const LISTED_FOR: Duration = Duration::from_secs(180);

/// The removed tokens, newest first.
#[derive(Default)]
pub(crate) struct RemovedTokens(VecDeque<RemovedToken>);

struct RemovedToken {
    tenant: TenantId,
    token: TenantToken,
    last_write: Option<(Instant, RequestClient)>,
}

impl RemovedTokens {
    pub(crate) fn on_reload(&mut self, old: &LoadedFile, new: &LoadedFile) {
        for (tenant, token) in old.tokens.values().filter(|(_, token)| token.permissions.contains(&Permission::Write)) {
            self.0.push_front(RemovedToken { tenant: tenant.clone(), token: token.clone(), last_write: None });
        }
        self.0.retain(|removed| !new.tokens.contains_key(&removed.token.sha256));
        self.0.truncate(TOKENS_MAX);
    }

    /// Returns the token with this hash and its tenant, if it was removed.
    pub(crate) fn record_write(&mut self, hash: &[u8; 32], client: &RequestClient) -> Option<(TenantId, TenantToken)> {
        let removed = self.0.iter_mut().find(|removed| removed.token.sha256 == *hash)?;
        removed.last_write = Some((Instant::now(), client.clone()));
        Some((removed.tenant.clone(), removed.token.clone()))
    }

    pub(crate) fn problems(&self, file: &TenantsFile) -> Vec<Problem> {
        let problem = |removed: &RemovedToken| {
            let (_, client) = removed.last_write.as_ref().filter(|(at, _)| at.elapsed() < LISTED_FOR)?;
            let tenant = file.name(&removed.tenant);
            let token = &removed.token.name;
            let description = format!(
                "The token {token:?} of the tenant {tenant} was removed, but {client} still writes with it. These \
                 samples are lost."
            );
            let advice = "Give the sender a valid token, stop it, or put the token back into --tenants.file.";
            Some(Problem::warning(ProblemName::RemovedTokenInUse, format!("{tenant} {token}"), description, advice))
        };
        self.0.iter().filter_map(problem).collect()
    }
}
