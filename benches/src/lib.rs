//! Compares Narthex with Prometheus and VictoriaMetrics. A generator sends or serves samples of simulated targets, and the
//! driver starts the systems and reads their CPU and memory from `/proc`. Narthex is measured as a binary with
//! Prometheus' HTTP interface, like the other systems. Its crates only write the blocks of long histories.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

pub mod aims;
pub mod exporter;
pub mod fleet;
pub mod machine;
pub mod native;
pub mod phases;
pub mod plot;
pub mod queries;
pub mod report;
pub mod response;
pub mod scale;
pub mod shapes;
pub mod summary;
pub mod system;
pub mod verify;
pub mod wire;
pub mod writer;
