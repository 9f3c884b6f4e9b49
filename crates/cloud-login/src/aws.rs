//! Credentials, regions and signatures for Amazon's services, for S3 buckets, EC2 discovery and `sigv4`.
//!
//! `reqsign` reads each source and signs. This module decides the order of the sources and caches the result. A source
//! that is configured and fails is an error: the next one would silently give another identity.

mod credentials;
mod environment;
mod signer;
mod sources;
#[cfg(test)]
mod tests;
mod transport;

pub use credentials::{Credentials, Error, sign_with};
pub use environment::AwsEnvironment;
pub use reqsign::aws::Credential;
pub use signer::Signer;
pub use sources::{AssumedRole, AwsIdentity};
