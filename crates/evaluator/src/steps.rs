//! Where the time of a query goes. Unlike `Timings`, this is also known of a query that fails or is cancelled.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
pub enum QueryStep {
    /// Validating cached results, or waiting for an equal query.
    Cache,
    Queue,
    Plan,
    /// Reading series and evaluating, which overlap.
    Evaluation,
}

const NAMES: [&str; 4] = ["cache", "queue", "plan", "evaluation"];

#[derive(Debug, Default)]
pub struct StepTimer(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    current: Option<(QueryStep, Instant)>,
    span: Option<tracing::Span>,
    durations: [Duration; NAMES.len()],
}

impl StepTimer {
    /// Ends the current step and begins `step`.
    pub fn begin(&self, step: QueryStep) {
        self.end();
        let mut state = self.0.lock();
        state.current = Some((step, Instant::now()));
        state.span = request_id::trace::step(NAMES[step as usize]);
    }

    /// Ends the current step. Returns the time of each step, in the order of [`QueryStep`].
    pub fn end(&self) -> [Duration; NAMES.len()] {
        let mut state = self.0.lock();
        drop(state.span.take());
        if let Some((step, since)) = state.current.take() {
            state.durations[step as usize] += since.elapsed();
        }
        state.durations
    }
}
