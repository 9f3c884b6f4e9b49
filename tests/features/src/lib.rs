//! Has no code. It depends on all libraries of the workspace, and the tests of every crate depend on it. So cargo selects
//! the same features for `cargo test -p NAME` as for the whole workspace, and compiles no dependency twice.
//! `tools/build/check-features.sh` checks that nothing is missing.
