//! What requests to Amazon's services need of the process.

use std::collections::HashMap;

use config::Secret;
use discovery::{Aws, AwsKeys};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::TimestampMs;
use parking_lot::Mutex;
use server::clock;

/// The environment of the process.
pub(crate) struct AwsEnvironment {
    variable: fn(&str) -> Option<String>,
    /// By profile and region. They remember keys that were lent to them.
    found: Mutex<HashMap<(String, String), bucket::AwsKeys>>,
}

impl AwsEnvironment {
    pub(crate) fn new(variable: fn(&str) -> Option<String>) -> AwsEnvironment {
        AwsEnvironment { variable, found: Mutex::default() }
    }
}

impl Aws for AwsEnvironment {
    fn now(&self) -> TimestampMs {
        clock::now()
    }

    fn region(&self) -> Option<String> {
        (self.variable)("AWS_REGION")
            .or_else(|| (self.variable)("AWS_DEFAULT_REGION"))
            .filter(|region| !region.is_empty())
    }

    fn keys(&self, profile: &str, region: &str) -> BoxFuture<'static, Result<AwsKeys, String>> {
        let id = (profile.to_owned(), region.to_owned());
        let known = self.found.lock().get(&id).cloned();
        let keys = known.map_or_else(
            || {
                let with_profile = |name: &str| match name {
                    "AWS_PROFILE" if !profile.is_empty() => Some(profile.to_owned()),
                    // A profile was asked for, not these.
                    "AWS_ACCESS_KEY_ID" | "AWS_ACCESS_KEY" if !profile.is_empty() => None,
                    name => (self.variable)(name),
                };
                bucket::AwsKeys::find(region, &with_profile).map_err(|e| e.to_string())
            },
            Ok,
        );
        match keys {
            Ok(keys) => {
                self.found.lock().insert(id, keys.clone());
                let current = async move {
                    let (id, secret, token) = keys.current().await?;
                    Ok(AwsKeys { id, secret: Secret::new(secret), token: token.map(Secret::new) })
                };
                current.boxed()
            }
            Err(error) => std::future::ready(Err(error)).boxed(),
        }
    }
}
