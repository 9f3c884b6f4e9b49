//! Counts work for tests, which check that it does not grow with unrelated series. Other builds count nothing.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Work {
    /// Number of series, label values and entries of lists that were looked at.
    pub(crate) visits: usize,
    /// Number of values that a pattern was run on.
    pub(crate) pattern_runs: usize,
    /// Number of series that were sorted by id.
    pub(crate) sorted_series: usize,
    /// How often the index of a partition was locked.
    pub(crate) locks: usize,
    pub(crate) is_locked: bool,
    /// The visits under such a lock.
    #[cfg(test)]
    pub(crate) locked_visits: usize,
}

impl Work {
    pub(crate) fn count_lock(&mut self) {
        self.locks += 1;
        self.is_locked = true;
    }
}

#[cfg(test)]
thread_local! {
    static DONE: std::cell::Cell<Work> = std::cell::Cell::default();
}

/// Records work of this thread.
#[cfg(test)]
pub(crate) fn note(change: impl FnOnce(&mut Work)) {
    let mut work = DONE.get();
    change(&mut work);
    if work.is_locked {
        work.locked_visits += work.visits - DONE.get().visits;
    }
    DONE.set(work);
}

#[cfg(not(test))]
#[inline(always)]
pub(crate) fn note(_: impl FnOnce(&mut Work)) {}

/// Runs `f`, and returns its result and its work.
#[cfg(test)]
pub(crate) fn measure<T>(f: impl FnOnce() -> T) -> (T, Work) {
    DONE.take();
    (f(), DONE.take())
}
