//! The commands that move stored samples into and out of a running server.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

pub mod backup;
pub mod export;
pub mod import;
pub mod intake;
