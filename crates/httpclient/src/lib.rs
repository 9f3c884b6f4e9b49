//! An HTTP client with the options of Prometheus' `http_config`, for scrapes, discovery, alerts, remote write and
//! buckets.
//!
//! It uses hyper with its own connector, because some options need access to the connection: a server name for TLS,
//! certificates and credentials that are read again when their files change, headers for the proxy, reason phrases in
//! errors, and a limit for decompressed bodies. It does not read the wall clock or the environment. Callers apply
//! timeouts.
//!
//! OAuth 2 with signed requests (JWT), secrets by reference and TLS before 1.2 are not supported. A
//! configuration that uses them is rejected.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod address;
mod address_order;
mod body;
mod client;
mod connect;
#[doc(hidden)]
pub mod fuzzing;
mod late_dials;
mod lookup;
mod oauth2;
mod p521;
mod pool;
mod proxy;
mod redirect;
mod renewal;
mod resend;
mod socks;
mod status_line;
#[cfg(test)]
mod tests;
mod tls;
mod upload;
mod userinfo;

pub use body::{BodyError, Inflate};
pub use client::{Client, FetchCause, FetchError, Response, UnsupportedOption};
pub use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
pub use hyper::{Method, StatusCode};
pub use p521::{SECP521R1, crypto_provider};
pub use pool::ConnectionOptions;
pub use proxy::EnvironmentProxy;
pub use renewal::Renewals;
pub use tls::with_key;
pub use upload::{Progress, RequestBody};
pub use userinfo::without_password;
