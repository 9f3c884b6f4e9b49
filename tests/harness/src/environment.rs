//! The checkout and the environment.

use std::path::PathBuf;

/// The root of the checkout in which the test runs. The test may have been built in another one.
pub fn checkout() -> PathBuf {
    let package = std::env::current_dir().expect("cargo runs a test in the folder of its package");
    package.ancestors().find(|folder| folder.join("tools/peers.sh").is_file()).unwrap_or(&package).to_owned()
}

/// An environment variable, or `None` if it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "the one place where tests read the environment")]
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
