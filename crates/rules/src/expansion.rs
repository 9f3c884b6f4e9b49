//! Expands the templates of a rule for all elements of its result, in slices. The caller chooses the thread of each
//! slice, and can let others work between them.

use std::error::Error;
use std::sync::Arc;

use limits::{Budget, Reservation, shortened};
use promql_engine::{Value, VectorSample};
use rule_status::TimeNs;
use template::{AlertData, Environment, Template};

use crate::alerting::TemplateContext;
use crate::definition::{GroupDefinition, NamedTemplate};
use crate::error::RuleError;
use crate::group::{RuleGroupState, elements_of, value_of};
use crate::holds::Holds;
use crate::memory::{self, ANNOTATION_COPIES, LABEL_COPIES};

/// Maximum number of steps for all templates in one evaluation of a group, about ten seconds. A usual template takes
/// 50.
pub const EVALUATION_STEPS_MAX: usize = 100_000_000;
/// A slice ends with the template that passes this many steps, about 10 ms.
const SLICE_STEPS: usize = 100_000;
/// The work for a label or annotation besides its template.
const TEXT_STEPS: usize = 5;
/// Building this many labels of recorded series takes less time than a switch of threads.
const SMALL_LABELS_MAX: usize = 2_000;

/// The result of a rule's query, and the texts that its templates have given so far.
#[derive(Debug)]
pub struct RuleResult {
    group: Arc<GroupDefinition>,
    pub(crate) rule: usize,
    pub(crate) at: TimeNs,
    pub(crate) elements: Result<Vec<VectorSample>, RuleError>,
    /// For each element its labels, then its annotations.
    pub(crate) texts: Vec<String>,
    /// The memory for the alerts or series that the elements become, beyond `held_bytes`. `None` without a limit.
    pub(crate) growth: Option<Reservation>,
    pub(crate) holds: Option<Arc<dyn Holds>>,
    /// The memory that the rule has reserved already.
    held_bytes: usize,
    needed_bytes: usize,
}

impl RuleResult {
    /// `rule` is an index. An incomplete result must be passed as an error: the alerts of the rule then do not change,
    /// and none of its series ends.
    pub fn new(group: Arc<GroupDefinition>, rule: usize, at: TimeNs, result: Result<Value, impl Error>) -> RuleResult {
        let elements = result.map_err(|error| RuleError::Query(error.to_string())).and_then(elements_of);
        RuleResult {
            group,
            rule,
            at,
            elements,
            texts: Vec::new(),
            growth: None,
            holds: None,
            held_bytes: 0,
            needed_bytes: 0,
        }
    }

    pub fn with_holds(self, holds: Option<Arc<dyn Holds>>) -> RuleResult {
        RuleResult { holds, ..self }
    }

    /// Reserves the alerts or series of the result from `budget`. The rule fails if they do not fit. Only growth counts,
    /// so a full budget fails no rule of `group` whose result keeps its size.
    pub fn within(mut self, budget: &Budget, group: &RuleGroupState) -> RuleResult {
        self.growth = Some(budget.reservation());
        self.held_bytes = group.reserved_bytes(self.rule);
        if let Ok(elements) = &self.elements {
            self.reserve(memory::result_bytes(&self.group.rules[self.rule], elements));
        }
        self
    }

    fn reserve(&mut self, more_bytes: usize) {
        let Some(growth) = &mut self.growth else { return };
        self.needed_bytes += more_bytes;
        if let Err(exceeded) = memory::resize(growth, self.needed_bytes.saturating_sub(self.held_bytes)) {
            self.elements = Err(RuleError::Memory(exceeded));
            self.texts = Vec::new();
        }
    }

    /// Whether the result is ready for [`RuleGroupState::decide`](crate::RuleGroupState::decide).
    pub fn is_expanded(&self) -> bool {
        let alerting = self.group.rules[self.rule].alerting();
        let of_element = alerting.map_or(0, |rule| rule.label_templates.len() + rule.annotation_templates.len());
        self.elements.as_ref().map_or(true, |elements| self.texts.len() == elements.len() * of_element)
    }

    /// Whether the remaining work is known to be small.
    pub fn is_small(&self) -> bool {
        let labels = self.elements.as_ref().map_or(0, Vec::len) * (self.group.rules[self.rule].labels.len() + 1);
        self.is_expanded() && labels <= SMALL_LABELS_MAX
    }

    /// Expands the next templates. The rule fails when they take more than `steps_left`, which all rules of an
    /// evaluation share.
    pub fn expand_slice(&mut self, outside: TemplateContext<'_>, steps_left: &mut usize) {
        let group = Arc::clone(&self.group);
        let Some(alerting) = group.rules[self.rule].alerting() else { return };
        let labels = &alerting.label_templates;
        let annotations = &alerting.annotation_templates;
        let of_element = labels.len() + annotations.len();
        let expansion = Expansion { group: &group, rule: self.rule, at: self.at, outside };
        let mut steps = 0;
        while steps < SLICE_STEPS.min(*steps_left)
            && !self.is_expanded()
            && let Ok(elements) = &self.elements
        {
            let element = &elements[self.texts.len() / of_element];
            let index = self.texts.len() % of_element;
            let template = labels.get(index).unwrap_or_else(|| &annotations[index - labels.len()]);
            let regexp_bytes = || template.template.as_ref().map_or(0, Template::regexp_bytes);
            let regexp_bytes_before = regexp_bytes();
            let mut text = expansion.expand(template, element, &mut steps);
            text.shrink_to_fit();
            let text_bytes = text.len() * if index < labels.len() { LABEL_COPIES } else { ANNOTATION_COPIES };
            self.texts.push(text);
            self.reserve(text_bytes + regexp_bytes().saturating_sub(regexp_bytes_before));
        }
        *steps_left = steps_left.saturating_sub(steps);
        if *steps_left == 0 && !self.is_expanded() {
            self.elements = Err(RuleError::TemplateSteps);
        }
        if self.is_expanded() {
            // No budget counts the templates' cached regexps between evaluations.
            for template in labels.iter().chain(annotations.iter()).flat_map(|named| &named.template) {
                template.clear_regexps();
            }
        }
    }
}

/// The data that the templates of a rule see at one evaluation, besides the element.
pub(crate) struct Expansion<'a> {
    pub(crate) group: &'a GroupDefinition,
    pub(crate) rule: usize,
    pub(crate) at: TimeNs,
    pub(crate) outside: TemplateContext<'a>,
}

impl Expansion<'_> {
    /// Expands one template. An invalid template only affects its own label or annotation, because the alert must still
    /// be sent.
    pub(crate) fn expand(&self, template: &NamedTemplate, element: &VectorSample, steps: &mut usize) -> String {
        let outside = self.outside;
        let external_labels = self.group.tenant_external_labels.as_ref().unwrap_or(&self.group.external_labels);
        let data = AlertData {
            labels: self.group.with_source_label(element.labels.clone()).into(),
            external_labels: external_labels.clone().into(),
            value: value_of(element),
        };
        let environment =
            Environment { now: self.at.to_ms(), external_url: outside.external_url, query: outside.query };
        *steps += TEXT_STEPS;
        let expanded = template.template.as_ref().map(|parsed| parsed.expand_counting(&data, &environment, steps));
        (outside.on_expanded)(if matches!(expanded, Ok(Ok(_))) { Ok(()) } else { Err(()) });
        let error = match expanded {
            Ok(Ok(text)) => return text,
            Ok(Err(error)) => error.to_string(),
            Err(error) => format!("error parsing template __alert_{}: {error}", self.group.rules[self.rule].name),
        };
        *steps += error.len();
        format!("<error expanding template: {}>", shortened(&error))
    }
}
