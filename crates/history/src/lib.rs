//! The commands that move history into and out of a running server.

pub mod backup;
pub mod export;
pub mod import;
pub mod intake;
