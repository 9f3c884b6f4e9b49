//! Counts work for tests, which check that something is done once per series and not once per step.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Work {
    /// Number of group keys computed from labels.
    pub(crate) group_keys: u64,
    /// Number of series pairs that an operator was applied to.
    pub(crate) pairs: u64,
    /// Number of leaves that the planner compared with a selector.
    pub(crate) compared_leaves: usize,
}

thread_local! {
    static DONE: Cell<Work> = const { Cell::new(Work { group_keys: 0, pairs: 0, compared_leaves: 0 }) };
}

/// Records work of this thread.
pub(crate) fn note(change: impl FnOnce(&mut Work)) {
    let mut work = DONE.get();
    change(&mut work);
    DONE.set(work);
}

/// Returns and resets the counts of this thread.
pub(crate) fn take() -> Work {
    DONE.take()
}
