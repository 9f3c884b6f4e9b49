//! Tests of the ledger, and short scenarios. They run the binary that `NARTHEX_BIN` names, or the one that was built.

mod faults;
mod rules;
mod scenarios;
mod slow_leader;
