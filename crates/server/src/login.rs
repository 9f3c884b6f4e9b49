//! What the listener knows about the sender of a request.

use axum::http::HeaderMap;

/// The listener adds this to the extensions of each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginStatus {
    /// The listener has no users.
    NotNeeded,
    /// The request has the password of a user.
    User,
    /// The listener has users, and the request has the password of none. Only with [`TokenChecker`] does it reach the
    /// router.
    Missing,
}

/// Credentials that the router checks, beside the passwords of the listener.
pub trait TokenChecker: Send + Sync {
    /// Whether the router decides about requests with [`LoginStatus::Missing`] now.
    fn are_checked(&self) -> bool;

    /// Whether the request has a known token. Then the slow check of passwords is skipped.
    fn is_token(&self, headers: &HeaderMap) -> bool;
}
