//! Limits a group's share of its process: CPU for templates, and its tenant's rate of samples.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use model::DurationMs;
use promql::parse_expr;
use rules::{RuleDecision, RuleGroupState, RuleResult, RuleWrite, TemplateContext, TimeNs, template_samples};
use tokio::runtime::Handle;

use super::GroupLoop;
use crate::StorageError;

/// Evaluations that are later than this make up for an outage, which no burst of the rate would cover.
const MADE_UP_AFTER: DurationMs = DurationMs::mins(1);

impl GroupLoop {
    /// Expands templates and decides, off Tokio's threads unless that is known to be little work. Tenants take turns
    /// after each slice.
    pub(super) async fn decide(&mut self, mut result: RuleResult, at: TimeNs, has_queries: bool) -> RuleDecision {
        while !result.is_expanded() {
            result = self.expand_slice(result, at, has_queries).await;
        }
        if result.is_small() {
            return self.group.decide(result);
        }
        let _cpu = self.shared.cpu.acquire(&self.tenant, 1).await;
        let placeholder = RuleGroupState::new(Arc::clone(self.group.definition()));
        let group = std::mem::replace(&mut self.group, placeholder);
        let decided =
            tokio::task::spawn_blocking(move || (catch_unwind(AssertUnwindSafe(|| group.decide(result))), group));
        let (decision, group) = decided.await.expect("a panic is caught");
        // The task restarts after a panic, and needs the alerts then.
        self.group = group;
        decision.unwrap_or_else(|panic| resume_unwind(panic))
    }

    async fn expand_slice(&mut self, mut result: RuleResult, at: TimeNs, has_queries: bool) -> RuleResult {
        let shared = Arc::clone(&self.shared);
        let tenant = self.tenant.clone();
        let _thread = if has_queries { Some(shared.template_threads.acquire(&tenant, 1).await) } else { None };
        let cpu = Cell::new(Some(shared.cpu.acquire(&tenant, 1).await));
        let runtime = Handle::current();
        let templates = self.metrics.templates.clone();
        let storage = Arc::clone(&self.input);
        let mut steps_left = self.template_steps_left;
        let expand = move || {
            let query = |text: &str| {
                let expr = parse_expr(text, &shared.settings.parse).map_err(|e| e.to_string())?;
                drop(cpu.take());
                let value = runtime.block_on(storage.query(&expr, &text.into(), at.to_ms(), None));
                cpu.set(Some(runtime.block_on(shared.cpu.acquire(&tenant, 1))));
                template_samples(value.map_err(|e| e.to_string())?).map_err(|e| e.to_string())
            };
            let on_expanded = &|result| templates.count(result);
            let outside = TemplateContext { external_url: &shared.external_url, query: &query, on_expanded };
            result.expand_slice(outside, &mut steps_left);
            (result, steps_left)
        };
        let (result, steps_left) = if self.shared.settings.expands_inline && !has_queries {
            expand()
        } else {
            tokio::task::spawn_blocking(expand).await.expect("templates do not panic")
        };
        self.template_steps_left = steps_left;
        result
    }

    /// Counts samples for the tenant's rate limit. Senders can retry a request, and rules cannot. So rules use up the
    /// rate of senders, and are rejected only if they exceed it alone.
    pub(super) fn count_for_rate(&self, writes: &[RuleWrite], at: TimeNs) -> Result<(), StorageError> {
        let shared = &self.shared;
        let Some(max) = shared.tenants.limits(&self.tenant).max_samples_per_second else { return Ok(()) };
        if shared.now().is_past(at, MADE_UP_AFTER) {
            return Ok(());
        }
        if shared.rates.check(&self.tenant, max as f64).is_err() {
            let text = format!("the rules of the tenant write more than its max_samples_per_second of {max}");
            return Err(StorageError::Aborted(text));
        }
        let samples = writes.iter().map(|write| write.samples.len() as u64).sum();
        for rates in [&shared.rates, shared.tenants.rates()] {
            rates.take(&self.tenant, samples, max as f64);
        }
        Ok(())
    }
}
