//! Logs in to the services of Amazon, Azure and Google: `sigv4`, `azuread` and `google_iam`, and tokens for buckets.
//!
//! The credential providers of `object_store` fetch, sign and renew the tokens of Azure and Google. This crate selects
//! the provider and sends its requests. A source that is configured and fails is an error: the next one would silently
//! give another identity.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

pub mod aws;
mod azure;
mod azure_certificate;
mod environment;
#[doc(hidden)]
pub mod fuzzing;
mod google;
pub mod keys;
mod login;
mod requests;
#[cfg(test)]
mod tests;

pub use azure::{azure_tokens, resource_manager_scope};
pub use environment::LoginEnvironment;
pub use google::{GoogleKey, google_tokens};
pub use login::{Error, Login};
