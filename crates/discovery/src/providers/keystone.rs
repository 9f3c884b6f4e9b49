//! Logs in to OpenStack, and finds its services. Source: the Identity API v3.

use config::discovery::{KeystoneLogin, OpenStack};
use httpclient::HeaderMap;
use serde_json::{Value, json};

use super::fields::{items, text};
use super::refresh::{Refresh, RefreshError, Result, headers, post};

pub(super) struct Token {
    pub(super) headers: HeaderMap,
    response: Value,
}

impl Token {
    pub(super) async fn request(refresh: &Refresh<'_>, login: &KeystoneLogin) -> Result<Token> {
        let base = login.identity_endpoint.trim_end_matches('/');
        let url = format!("{}/v3/auth/tokens", base.trim_end_matches("/v3"));
        let body = match base {
            "" => Err("set identity_endpoint, or the variable OS_AUTH_URL"),
            _ if base.ends_with("/v2.0") => Err("identity_endpoint: only the Identity API v3 is supported"),
            _ => credentials(login),
        };
        let request = post(&url, &body.map_err(|why| RefreshError::Setting(why.to_owned()))?)?;
        let reply = refresh.client.send(&request).await?;
        let headers = headers(&[("x-auth-token", &reply.subject_token)])?;
        Ok(Token { headers, response: refresh.parse(&request, &reply.body)? })
    }

    /// The URL of a service such as `compute`, without a slash at its end.
    pub(super) fn endpoint(&self, service: &str, config: &OpenStack) -> Result<&str> {
        let OpenStack { region, availability, .. } = config;
        let entries = items(&self.response["token"]["catalog"]).iter().filter(|entry| entry["type"] == service);
        let found = entries.flat_map(|entry| items(&entry["endpoints"])).find(|endpoint| {
            endpoint["interface"] == *availability
                && (endpoint["region"] == *region || endpoint["region_id"] == *region)
        });
        let missing = || format!("the catalog has no {availability} endpoint for {service} in region {region:?}");
        Ok(text(&found.ok_or_else(|| RefreshError::Setting(missing()))?["url"]).trim_end_matches('/'))
    }
}

fn credentials(login: &KeystoneLogin) -> Result<Value, &'static str> {
    let domain = reference(&login.domain_id, &login.domain_name);
    let in_domain = |id: &str, name: &str| match reference(id, name) {
        Some(mut named) if id.is_empty() => {
            named["domain"] = domain.clone().ok_or("username and project_name need domain_id or domain_name")?;
            Ok::<_, &'static str>(Some(named))
        }
        other => Ok(other),
    };
    let user = || in_domain(&login.userid, &login.username)?.ok_or("set username or userid");
    if login.password.is_empty() {
        let credential = reference(&login.application_credential_id, &login.application_credential_name);
        let mut credential = credential.ok_or("set password, or an application credential")?;
        credential["secret"] = json!(login.application_credential_secret.reveal());
        if login.application_credential_id.is_empty() {
            credential["user"] = user()?;
        }
        // An application credential has its own scope.
        let identity = json!({"methods": ["application_credential"], "application_credential": credential});
        return Ok(json!({"auth": {"identity": identity}}));
    }
    let mut user = user()?;
    user["password"] = json!(login.password.reveal());
    let mut auth = json!({"identity": {"methods": ["password"], "password": {"user": user}}});
    if login.has_system_scope {
        auth["scope"] = json!({"system": {"all": true}});
    } else if let Some(project) = in_domain(&login.project_id, &login.project_name)? {
        auth["scope"] = json!({"project": project});
    }
    Ok(json!({"auth": auth}))
}

fn reference(id: &str, name: &str) -> Option<Value> {
    match (id, name) {
        ("", "") => None,
        ("", name) => Some(json!({"name": name})),
        (id, _) => Some(json!({"id": id})),
    }
}
