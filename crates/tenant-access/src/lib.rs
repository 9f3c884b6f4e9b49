//! Decides which tenant a request belongs to and what it may do, by `--tenants.file`.
//!
//! One guard stands in front of all routes. Handlers take their tenant from the [`Caller`] that it adds to a request.
//!
//! `access` holds the settings in force, `reload` replaces them, `identity` reads credentials, `routes` says what each
//! route needs, and `guard` puts these together.

mod access;
mod audit;
mod caller;
mod denials;
mod denied;
mod file;
mod guard;
mod identity;
mod metrics;
mod problems;
mod reload;
mod removed_tokens;
mod routes;
#[cfg(test)]
mod tests;

pub use access::{Access, Need};
pub use caller::Caller;
pub use denied::Denial;
pub use file::{TenantsFileError, check_file};
pub use identity::{ALL_TENANTS, TENANT_HEADER, token_hash};
pub use reload::{EnableFeatures, ReloadError};
pub use routes::only_reads;
