//! Counts parsed queries and selectors, whose regular expressions can be a million times as large as their text.

use std::cell::{Cell, RefCell};

use ::limits::{Budget, Exceeded, MemoryPurpose, Reservation};
use model::Matcher;
use tenant_access::Caller;

use super::Api;
use super::error::{ApiError, ErrorType};
use super::form::{COPIES, Form};

/// Memory is reserved in steps of this size. The first is free, so that usual queries work while the budget is full.
const STEP_BYTES: usize = 64 << 10;
/// Longer PromQL is parsed on the pool.
const QUICK_TEXT_BYTES_MAX: usize = 4 << 10;

/// The memory of what a parser builds.
pub(super) struct ParserMemory {
    bytes: Cell<usize>,
    /// Becomes the error once the budget has rejected a resize.
    reservation: RefCell<Result<Reservation, Exceeded>>,
}

impl ParserMemory {
    fn new(budget: &Budget) -> ParserMemory {
        ParserMemory { bytes: Cell::new(0), reservation: RefCell::new(Ok(budget.reservation())) }
    }

    /// Reserves more memory. After `false`, the parser must stop, and the budget's error replaces its result.
    pub(super) fn grow(&self, more_bytes: usize) -> bool {
        self.bytes.set(self.bytes.get().saturating_add(more_bytes));
        let mut reservation = self.reservation.borrow_mut();
        let resized = reservation.as_mut().map(|held| held.resize(self.bytes.get() / STEP_BYTES * STEP_BYTES));
        if let Ok(Err(exceeded)) = resized {
            *reservation = Err(exceeded);
        }
        reservation.is_ok()
    }

    /// For matchers that are not part of a form, which counts their copies.
    pub(super) fn grow_for_copies<'a>(&self, matchers: impl IntoIterator<Item = &'a Matcher>) {
        self.grow(matchers.into_iter().map(|matcher| COPIES * (matcher.name().len() + matcher.value().len())).sum());
    }
}

impl Api {
    /// Runs a parser that reserves its memory as it goes.
    pub(super) async fn parse_reserved<T: Send + 'static>(
        &self,
        caller: &Caller,
        parser: impl FnOnce(&ParserMemory) -> T + Send + 'static,
    ) -> Result<(T, Reservation), ApiError> {
        let budget = self.parser_budget(caller);
        self.parse(caller, move || run_reserving(&budget, parser)).await?
    }

    /// Like [`Api::parse_parameter`], for the PromQL in the parameters `name`. The parser runs on the calling thread if
    /// it is quick.
    pub(super) async fn parse_promql<T: Send + 'static>(
        &self,
        form: &Form,
        name: &str,
        parser: impl FnOnce(&ParserMemory) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        if !is_quick_to_parse(form, name) {
            return self.parse_parameter(form, parser).await;
        }
        let parse = || run_reserving(&self.parser_budget(&form.caller), parser);
        let (parsed, reservation) = self.evaluator.pool().run_here(parse).ok_or_else(super::panicked)??;
        form.reservations.lock().push(reservation);
        Ok(parsed)
    }

    fn parser_budget(&self, caller: &Caller) -> Budget {
        self.sources.process.memory.budget(MemoryPurpose::Patterns).for_tenant(caller.account())
    }

    /// Like [`Api::parse_reserved`], for parameters of `form`, which keeps the reservation.
    pub(super) async fn parse_parameter<T: Send + 'static>(
        &self,
        form: &Form,
        parser: impl FnOnce(&ParserMemory) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (parsed, reservation) = self.parse_reserved(&form.caller, parser).await?;
        form.reservations.lock().push(reservation);
        Ok(parsed)
    }
}

fn run_reserving<T>(budget: &Budget, parser: impl FnOnce(&ParserMemory) -> T) -> Result<(T, Reservation), ApiError> {
    let memory = ParserMemory::new(budget);
    let parsed = parser(&memory);
    memory.reservation.into_inner().map(|reservation| (parsed, reservation)).map_err(|exceeded| {
        let kind = if exceeded.is_transient() { ErrorType::Overloaded } else { ErrorType::BadData };
        ApiError::new(kind, format!("the request and its regular expressions are too large: {exceeded}"))
    })
}

/// Whether parsing takes about as long as waking another thread, or less.
fn is_quick_to_parse(form: &Form, name: &str) -> bool {
    form.all(name).map(<[u8]>::len).sum::<usize>() <= QUICK_TEXT_BYTES_MAX
        && form.all(name).all(promql::has_only_kept_patterns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_queries_and_new_patterns_are_parsed_on_the_pool() {
        let is_quick = |text: &str| is_quick_to_parse(&Form::parse("/", &format!("query={text}"), None), "query");
        let with_pattern = r#"x{a=~"only.*here"}"#;
        assert_eq!([r#"x{a!="b"}"#, with_pattern, &"x - ".repeat(2000)].map(is_quick), [true, false, false]);
        promql::parse_selector(with_pattern).unwrap();
        assert!(is_quick(with_pattern));
    }
}
