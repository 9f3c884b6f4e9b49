//! The ruler: a voter of the control plane that evaluates its share of the rules and serves the rules API.
//!
//! `control-plane` and `rule-runner` do the work. This service connects them.

mod for_queriers;
mod rule_store;
mod ruler;
mod rules_api;

pub use ruler::{Ruler, single_rules_api};
pub use rules_api::rules_api_off;
