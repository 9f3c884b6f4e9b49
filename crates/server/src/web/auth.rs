//! Basic authentication against bcrypt hashes.

use std::collections::{BTreeMap, HashMap};

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::Secret;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Number of remembered results. Comparing a hash takes a tenth of a second by design, and a Prometheus that scrapes
/// this server sends a request every few seconds.
const RESULTS_MAX: usize = 100;
/// User, hash and password.
type Claim = (String, String, String);

/// Checks passwords, one at a time, so that guessing passwords uses at most one core.
pub(super) struct Passwords {
    results: Mutex<HashMap<Claim, bool>>,
    comparing: Semaphore,
}

impl Default for Passwords {
    fn default() -> Passwords {
        Passwords { results: Mutex::default(), comparing: Semaphore::new(1) }
    }
}

impl Passwords {
    /// Whether the request has valid credentials.
    pub(super) async fn allow(&self, users: &BTreeMap<String, Secret>, headers: &HeaderMap) -> bool {
        let Some((user, password)) = credentials(headers) else { return false };
        let known = users.get(&user);
        // An unknown user takes as long as a known one, so that response times do not reveal user names.
        let Some(hash) = known.or(users.values().next()).map(|hash| hash.reveal().to_owned()) else { return false };
        let claim = (user, hash, password);
        if let Some(is_valid) = self.results.lock().get(&claim) {
            return *is_valid;
        }
        let Ok(_permit) = self.comparing.acquire().await else { return false };
        // Another request may have checked the same credentials in the meantime.
        if let Some(is_valid) = self.results.lock().get(&claim) {
            return *is_valid;
        }
        let password = claim.2.clone();
        let hash = claim.1.clone();
        let compared = tokio::task::spawn_blocking(move || bcrypt::verify(password, &hash)).await;
        let is_valid = known.is_some() && matches!(compared, Ok(Ok(true)));
        let mut results = self.results.lock();
        if results.len() >= RESULTS_MAX {
            results.clear();
        }
        results.insert(claim, is_valid);
        is_valid
    }
}

/// User and password of an `Authorization: Basic` header.
fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn only_well_formed_credentials_are_read() {
        let read = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, HeaderValue::from_str(value).unwrap());
            credentials(&headers)
        };
        let pair = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        assert_eq!(read("Basic YWxpY2U6c2VjcmV0"), pair("alice", "secret"));
        assert_eq!(read("basic YTpiOmM="), pair("a", "b:c"));
        for bad in ["Bearer YWxpY2U6c2VjcmV0", "Basic", "Basic ????", "Basic YWxpY2U=", "Basic /w=="] {
            assert_eq!(read(bad), None, "{bad}");
        }
        assert_eq!(credentials(&HeaderMap::new()), None);
    }

    #[tokio::test]
    async fn passwords_are_checked_against_the_current_hash() {
        let hash = |password: &str| Secret::new(bcrypt::hash(password, 4).unwrap());
        let passwords = Passwords::default();
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, HeaderValue::from_static("Basic YWxpY2U6c2VjcmV0"));
        let mut users: BTreeMap<String, Secret> = [("alice".to_owned(), hash("secret"))].into();
        assert!(passwords.allow(&users, &headers).await);
        assert!(passwords.allow(&users, &headers).await);
        users.insert("alice".to_owned(), hash("another"));
        assert!(!passwords.allow(&users, &headers).await);
        users.remove("alice");
        assert!(!passwords.allow(&users, &headers).await);
        assert!(!passwords.allow(&users, &HeaderMap::new()).await);
    }
}
