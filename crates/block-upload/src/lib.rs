//! Mimir's block upload API, which the compactor and `narthex all` serve.
//!
//! Files are received into a local folder. A block enters the bucket only after it was completely verified, under a
//! name that no other tenant can have. An upload never replaces or removes a stored block.
//!
//! `admission` validates `meta.json`, `uploads` tracks the uploads in progress, `storing` verifies and stores blocks,
//! `names` maps block names, and `routes` has the HTTP handlers.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod admission;
mod error;
mod metrics;
mod names;
mod retention;
mod routes;
mod splitting;
mod storing;
mod uploads;

pub use uploads::{Options, Uploads};

#[cfg(test)]
mod tests;
