//! Fetches tokens from an OAuth 2 server with the credentials of a client. Source: `golang.org/x/oauth2`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use config::HttpClientConfig;
use config::http_client::{OAuth2, OAuth2Token};
use futures::future::BoxFuture;
use hyper::Method;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use model::percent::{escape_query, unescape_query};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::client::{Client, FetchError, UnsupportedOption, base64, secret};
use crate::proxy::EnvironmentProxy;
use crate::renewal::RENEWAL_INTERVAL_MIN;

const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
/// A token is replaced this long before it expires.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// Tokens that last longer are fetched again after this time.
const LIFETIME_MAX: Duration = Duration::from_secs(30 * 86_400);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of characters of a response that an error quotes.
const TEXT_CHARS_MAX: usize = 300;

/// The tokens of a client.
pub(crate) struct OAuth2Tokens {
    config: OAuth2,
    /// The client for requests to the OAuth server.
    client: Client,
    /// Held while a token is fetched, so that simultaneous requests fetch one.
    current: Mutex<Option<Token>>,
    /// The time of the last successful renewal after a 401. The lock is held during a renewal, so that other requests
    /// wait for its token.
    renewed_at: Mutex<Option<Instant>>,
}

struct Token {
    authorization: HeaderValue,
    /// The client secret with which the token was fetched. The secret's file may change.
    secret: String,
    expires: Option<Instant>,
}

/// Where the OAuth server expects id and secret of the client.
#[derive(Clone, Copy, PartialEq)]
enum Credentials {
    InHeader,
    InBody,
}

impl OAuth2Tokens {
    pub(crate) fn new(
        config: &OAuth2,
        environment: &EnvironmentProxy,
        user_agent: &str,
    ) -> Result<OAuth2Tokens, UnsupportedOption> {
        if config.grant_type == JWT_BEARER {
            return Err(UnsupportedOption::JwtBearer);
        }
        let http = HttpClientConfig {
            authentication: None,
            tls: config.tls.clone(),
            follow_redirects: true,
            enable_http2: true,
            round_robin_dns: false,
            proxy: config.proxy.clone(),
            headers: BTreeMap::new(),
        };
        let client = Client::new(&http, environment, user_agent)?;
        Ok(OAuth2Tokens { config: config.clone(), client, current: Mutex::default(), renewed_at: Mutex::default() })
    }

    /// The header `Authorization` with a valid token. Boxed, because a client can have tokens and tokens have a client.
    pub(crate) fn authorization(&self) -> BoxFuture<'_, Result<HeaderValue, FetchError>> {
        Box::pin(async move {
            let secret = self.secret().await?;
            // Cancel-safe because the token is only replaced as a whole.
            let mut current = self.current.lock().await;
            let is_valid = |token: &&Token| {
                token.secret == secret && token.expires.is_none_or(|expires| Instant::now() + EXPIRY_MARGIN < expires)
            };
            if let Some(token) = current.as_ref().filter(is_valid) {
                return Ok(token.authorization.clone());
            }
            let token = self.fetch_in_either_form(&secret).await?;
            Ok(current.insert(token).authorization.clone())
        })
    }

    /// Returns the header with another token, after a server has responded with 401 to `rejected`. `None` if there is
    /// no other token.
    ///
    /// Other servers may still accept the old token, so it stays in use until a new one has arrived.
    pub(crate) fn renew<'a>(
        &'a self,
        rejected: &'a HeaderValue,
    ) -> BoxFuture<'a, Result<Option<HeaderValue>, FetchError>> {
        Box::pin(async move {
            let mut renewed_at = self.renewed_at.lock().await;
            let current = self.authorization().await?;
            if current != *rejected {
                return Ok(Some(current));
            }
            if renewed_at.is_some_and(|at| at.elapsed() < RENEWAL_INTERVAL_MIN) {
                return Ok(None);
            }
            let token = self.fetch_in_either_form(&self.secret().await?).await?;
            *renewed_at = Some(Instant::now());
            Ok(Some(self.current.lock().await.insert(token).authorization.clone()))
        })
    }

    async fn secret(&self) -> Result<String, FetchError> {
        let configured = self.config.client_secret.as_ref();
        Ok(secret("oauth2 client secret", configured, |s| s.reveal().to_owned()).await?.unwrap_or_default())
    }

    /// Sends the credentials in the header, and if that fails in the body. Most servers accept the first form, and some
    /// only the second.
    async fn fetch_in_either_form(&self, secret: &str) -> Result<Token, FetchError> {
        match self.fetch(secret, Credentials::InHeader).await {
            Ok(token) => Ok(token),
            Err(_) => self.fetch(secret, Credentials::InBody).await.map_err(FetchError::Token),
        }
    }

    async fn fetch(&self, secret: &str, credentials: Credentials) -> Result<Token, String> {
        let OAuth2 { client_id, scopes, endpoint_params, token_url, .. } = &self.config;
        let scope = scopes.join(" ");
        let mut form = BTreeMap::from([("grant_type", "client_credentials")]);
        if !scopes.is_empty() {
            form.insert("scope", &scope);
        }
        form.extend(endpoint_params.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
        match credentials {
            Credentials::InBody => {
                form.insert("client_id", client_id);
                // Omit an empty secret, as Go does. A server may take it for a wrong one.
                if !secret.is_empty() {
                    form.insert("client_secret", secret);
                }
            }
            Credentials::InHeader => {
                let pair = format!("{}:{}", escape_query(client_id), escape_query(secret));
                let basic = format!("Basic {}", base64(pair.as_bytes()));
                headers.insert(AUTHORIZATION, sensitive(&basic)?);
            }
        }
        let pairs = form.iter().map(|(name, value)| format!("{}={}", escape_query(name), escape_query(value)));
        let body = pairs.collect::<Vec<_>>().join("&");
        let response = self.client.send(Method::POST, token_url, &headers, Bytes::from(body)).await;
        let response = response.map_err(|e| e.to_string())?;
        let status = response.status();
        let text = response.status_text();
        let body = response.read(RESPONSE_BYTES_MAX, 0).await.map_err(|e| e.to_string())?;
        let Some(token) = OAuth2Token::parse(&body).or_else(|| token_in_form(&body)).filter(|_| status.is_success())
        else {
            return Err(format!("cannot fetch token: {text}\nResponse: {}", without_tokens(&body)));
        };
        let is_bearer = token.token_type.is_empty() || token.token_type.eq_ignore_ascii_case("bearer");
        let scheme = if is_bearer { "Bearer" } else { &token.token_type };
        Ok(Token {
            authorization: sensitive(&format!("{scheme} {}", token.access_token))?,
            secret: secret.to_owned(),
            expires: token.expires_in.map(|seconds| Instant::now() + Duration::from_secs(seconds).min(LIFETIME_MAX)),
        })
    }
}

/// Reads a response that is a form, as some servers send it.
pub(crate) fn token_in_form(body: &[u8]) -> Option<OAuth2Token> {
    let pairs = || str::from_utf8(body).unwrap_or_default().trim().split('&').filter_map(|pair| pair.split_once('='));
    let value = |name: &str| pairs().find(|(of, _)| *of == name).and_then(|(_, value)| form_decoded(value));
    Some(OAuth2Token {
        access_token: value("access_token").filter(|token| !token.is_empty())?,
        token_type: value("token_type").unwrap_or_default(),
        expires_in: value("expires_in").and_then(|seconds| seconds.parse().ok()).filter(|seconds| *seconds > 0),
    })
}

/// The start of a response for an error, unless it may have a token.
fn without_tokens(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let names = text.to_lowercase().replace(['_', '-'], "");
    if ["accesstoken", "refreshtoken", "\"idtoken", "\"token\""].iter().any(|name| names.contains(name)) {
        return "(not shown: it may contain a token)".to_owned();
    }
    text.chars().take(TEXT_CHARS_MAX).collect()
}

fn sensitive(text: &str) -> Result<HeaderValue, String> {
    let mut value = HeaderValue::from_str(text).map_err(|e| e.to_string())?;
    value.set_sensitive(true);
    Ok(value)
}

fn form_decoded(text: &str) -> Option<String> {
    String::from_utf8(unescape_query(text.as_bytes()).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_may_come_as_a_form() {
        let token = token_in_form(b"scope=a+b&access_token=x%2By%3D&token_type=bearer&expires_in=60\n").unwrap();
        assert_eq!((&*token.access_token, &*token.token_type, token.expires_in), ("x+y=", "bearer", Some(60)));
        for body in ["", "error=invalid_client", "access_token=", "access_token=%2", "access_token=%\u{e9}"] {
            assert!(token_in_form(body.as_bytes()).is_none(), "{body}");
        }
    }

    #[test]
    fn an_error_shows_no_token() {
        for body in [r#"{"accessToken": "hunter2"}"#, "<access_token>hunter2</access_token>", r#"{"token": "hunter2"}"#]
        {
            assert!(!without_tokens(body.as_bytes()).contains("hunter2"), "{body}");
        }
        assert_eq!(without_tokens(br#"{"error": "invalid_client"}"#), r#"{"error": "invalid_client"}"#);
    }
}
