//! The problems that `narthex admin status` shows.

use health::ListedProblem;
use membership::decode_problems;
use process::clock;

use crate::{ControlPlane, Error, print};

impl ControlPlane {
    /// For a control plane without a leader: prints the problems that the first ruler that answers can see itself.
    pub(crate) async fn print_problems_of_any_ruler(&self) -> Result<(), Error> {
        for address in &self.addresses {
            if let Ok(status) = self.ruler_status(address).await {
                return print(as_text(&decode_problems(status.problems, clock::now())).trim_end());
            }
        }
        Ok(())
    }
}

/// A paragraph with a line for each problem; empty if there is none.
pub(crate) fn as_text(problems: &[ListedProblem]) -> String {
    let lines = problems.iter().map(|problem| format!("{problem}\n"));
    lines.chain(problems.first().map(|_| "\n".to_owned())).collect()
}
