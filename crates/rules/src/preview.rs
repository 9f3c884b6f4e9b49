//! Finds the episodes that an alerting rule would have had, from the results of range queries.
//!
//! The transitions are those of [`Alert`]. A live evaluation expands all templates for each element. A preview expands
//! labels once for a series unless they depend on the value or the time, and annotations once for an episode.
//!
//! A preview can begin with a warm-up: evaluations before its range, which only establish the state of the alerts.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::iter::Peekable;
use std::sync::Arc;

use limits::Exceeded;
use model::{DurationMs, FloatHistogram, Labels, METRIC_NAME, MatchOp, TimestampMs};
use promql_engine::{Interrupt, QueryError, QueryParams, RangeSeries, Reservation, VectorSample};
use rule_status::{Alert, AlertState, TimeNs};
use template::{ExternalUrl, Template};

use crate::alerting::{AlertEvaluation, TemplateContext};
use crate::definition::{AlertingDefinition, GroupDefinition, NamedTemplate, RuleDefinition};
use crate::empty_selectors::reads_alerts;
use crate::error::RuleError;
use crate::expansion::{EVALUATION_STEPS_MAX, Expansion};

/// The memory of an alert, an episode or a series besides its texts.
const ITEM_BYTES: usize = 512;

/// The state of one alerting rule between the ranges that it is given.
pub struct AlertPreview {
    templates: Templates,
    slots: Vec<Slot>,
    slot_by_labels: HashMap<Labels, usize>,
    /// The slots that have an alert.
    active: Vec<usize>,
    /// The newest episodes, each with the element that made it fire.
    episodes: VecDeque<(Episode, VectorSample)>,
    episodes_max: usize,
    last_at: TimeNs,
    /// The first evaluation after the warm-up.
    range_start: TimestampMs,
    /// [`Slot::unsettled_until`] of labels that have had no element yet.
    unsettled_until: TimestampMs,
    outcome: PreviewOutcome,
}

pub struct PreviewOptions {
    pub external_url: ExternalUrl,
    /// The query offset, if the group specifies none.
    pub query_offset: DurationMs,
    /// Maximum number of listed episodes. Older ones are only counted.
    pub episodes_max: usize,
    /// The reservation for the returned episodes.
    pub memory: Reservation,
    pub interrupt: Interrupt,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PreviewOutcome {
    /// Number of episodes, including those that are not listed.
    pub firings: usize,
    /// The total length of all episodes within the range.
    pub firing_time: DurationMs,
    /// The episodes, newest first.
    pub episodes: Vec<Episode>,
    /// Number of evaluations that would have failed.
    pub failures: usize,
    /// Whether any evaluation had an element.
    pub was_active: bool,
    pub first_failure: Option<(TimestampMs, RuleError)>,
    /// Whether a template has called `query`, which fails in a preview.
    pub has_skipped_queries: bool,
}

/// A time in which one alert fires without a pause.
#[derive(Clone, Debug, PartialEq)]
pub struct Episode {
    pub labels: Labels,
    /// The annotations at `fired_at`.
    pub annotations: BTreeMap<String, String>,
    /// The value at `fired_at`.
    pub value: f64,
    pub active_at: TimestampMs,
    pub fired_at: TimestampMs,
    /// `None` if the alert still fires after the last evaluation.
    pub resolved_at: Option<TimestampMs>,
}

#[derive(Debug, thiserror::Error)]
pub enum PreviewError {
    #[error(transparent)]
    Memory(#[from] Exceeded),
    #[error(transparent)]
    Interrupted(#[from] QueryError),
    #[error("the templates of the rule take more than {EVALUATION_STEPS_MAX} steps: shorten the range")]
    TemplateSteps,
}

/// The labels of an alert, and the alert while it is active.
struct Slot {
    labels: Labels,
    alert: Option<Alert>,
    /// The last evaluation that had an element with these labels.
    seen_at: Option<TimeNs>,
    /// While the alert fires in the range: the number of its episode, and since when its time counts.
    firing: Option<(usize, TimestampMs)>,
    /// While the alert fires in the warm-up: the element that made it fire.
    fired_by: Option<VectorSample>,
    /// An element before this time may continue an alert from before the warm-up.
    unsettled_until: TimestampMs,
}

type Point<'a> = (TimestampMs, f64, Option<&'a Arc<FloatHistogram>>);

/// The remaining floats or histograms of a series.
struct Cursor<'a> {
    labels: &'a Labels,
    points: Peekable<Box<dyn Iterator<Item = Point<'a>> + 'a>>,
    /// The slot of the current point.
    slot: Option<usize>,
}

/// Expands the templates of the rule within the limits of the preview.
struct Templates {
    group: Arc<GroupDefinition>,
    rule: usize,
    external_url: ExternalUrl,
    query_offset: DurationMs,
    steps: usize,
    /// The memory of slots and episodes.
    bytes: usize,
    memory: Reservation,
    interrupt: Interrupt,
    has_skipped_queries: Cell<bool>,
}

impl AlertPreview {
    /// `rule` is the index of an alerting rule. It starts without alerts, as if it had just been loaded.
    pub fn new(group: Arc<GroupDefinition>, rule: usize, options: PreviewOptions) -> AlertPreview {
        let PreviewOptions { external_url, query_offset, episodes_max, memory, interrupt } = options;
        let query_offset = group.query_offset.unwrap_or(query_offset);
        AlertPreview {
            templates: Templates {
                group,
                rule,
                external_url,
                query_offset,
                steps: 0,
                bytes: 0,
                memory,
                interrupt,
                has_skipped_queries: Cell::new(false),
            },
            slots: Vec::new(),
            slot_by_labels: HashMap::new(),
            active: Vec::new(),
            episodes: VecDeque::new(),
            episodes_max,
            last_at: TimeNs::default(),
            range_start: TimestampMs(0),
            unsettled_until: TimestampMs(0),
            outcome: PreviewOutcome::default(),
        }
    }

    /// Makes the evaluations from `first` until before `range_start` a warm-up. The outcome has only the episodes that
    /// reach into the range, with their true start.
    pub fn with_warm_up(mut self, first: TimestampMs, range_start: TimestampMs) -> AlertPreview {
        self.range_start = range_start;
        self.unsettled_until = first - self.templates.group.interval + self.resolving_gap();
        self
    }

    /// The shortest warm-up after which an alert can be firing or resolved.
    pub fn warm_up_min(&self) -> DurationMs {
        let delays = self.templates.alerting().delays();
        DurationMs(delays.for_duration.0.saturating_add(delays.keep_firing_for.0))
    }

    /// After the warm-up: whether a longer one would give the same outcome.
    pub fn is_settled(&self) -> bool {
        self.unsettled_until <= self.range_start
            && self.slots.iter().all(|slot| slot.unsettled_until <= self.range_start)
    }

    /// Two elements that are at least this far apart never belong to the same alert.
    fn resolving_gap(&self) -> DurationMs {
        let keep_firing_for = self.templates.alerting().delays().keep_firing_for;
        DurationMs(keep_firing_for.0.saturating_add(2 * self.templates.group.interval.0))
    }

    /// The range query for `count` evaluations, of which the first is at `first`.
    pub fn query(&self, first: TimestampMs, count: u64) -> QueryParams {
        let interval = self.templates.group.interval;
        let start = first - self.templates.query_offset;
        QueryParams::range(start, start + DurationMs(interval.0 * (count.cast_signed() - 1)), interval)
    }

    /// Makes the evaluations of a [query](Self::query) with its result. Queries must follow each other without gaps.
    pub fn evaluate(&mut self, query: &QueryParams, result: &[RangeSeries]) -> Result<(), PreviewError> {
        self.templates.reserve(result.len() * ITEM_BYTES)?;
        let mut cursors: Vec<Cursor<'_>> = result.iter().flat_map(Cursor::for_series).collect();
        let step_of = |at: TimestampMs| usize::try_from((at - query.start).0 / query.step.0).expect("in the range");
        // For each step, the cursors whose next point is there.
        let mut due = vec![Vec::new(); step_of(query.end) + 1];
        for (index, cursor) in cursors.iter_mut().enumerate() {
            if let Some((at, ..)) = cursor.points.peek() {
                due[step_of(*at)].push(index);
            }
        }
        let labels_vary = self.templates.definition().labels.values().any(|text| may_vary(text));
        let mut present: Vec<usize> = Vec::new();
        let mut requested_at = query.start;
        for step in 0..due.len() {
            self.templates.interrupt.check()?;
            let at = TimeNs::from(requested_at + self.templates.query_offset);
            present.extend(std::mem::take(&mut due[step]));
            for index in &present {
                let cursor = &mut cursors[*index];
                if labels_vary || cursor.slot.is_none() {
                    cursor.slot = Some(self.slot_of(&cursor.element(), at)?);
                }
            }
            self.evaluate_step(&mut cursors, &present, at)?;
            requested_at = requested_at + query.step;
            present.retain(|index| {
                let points = &mut cursors[*index].points;
                points.next();
                let Some((next, ..)) = points.peek() else { return false };
                if *next != requested_at {
                    due[step_of(*next)].push(*index);
                }
                *next == requested_at
            });
        }
        self.drop_inactive();
        Ok(())
    }

    /// Records an evaluation that fails. Alerts keep their state.
    pub fn fail(&mut self, at: TimestampMs, error: RuleError) {
        self.last_at = TimeNs::from(at);
        if at >= self.range_start {
            self.outcome.failures += 1;
            self.outcome.first_failure.get_or_insert((at, error));
            return;
        }
        let of_slots = self.slots.iter_mut().map(|slot| &mut slot.unsettled_until);
        for until in of_slots.chain([&mut self.unsettled_until]).filter(|until| at < **until) {
            *until = *until + self.templates.group.interval;
        }
    }

    pub fn finish(mut self) -> Result<PreviewOutcome, PreviewError> {
        self.start_episodes_of_warm_up()?;
        for (_, since) in self.slots.iter().filter_map(|slot| slot.firing) {
            self.outcome.firing_time.0 += (self.last_at.to_ms() - since).0;
        }
        let annotations = Arc::clone(&self.templates.alerting().annotation_templates);
        for (mut episode, element) in self.episodes.into_iter().rev() {
            let texts = self.templates.expand(&annotations, &element, TimeNs::from(episode.fired_at))?;
            episode.annotations = annotations.iter().map(|template| template.name.clone()).zip(texts).collect();
            let texts = episode.annotations.iter().map(|(name, text)| name.len() + text.len() + ITEM_BYTES / 8);
            self.templates
                .memory
                .keep((ITEM_BYTES + episode.labels.as_packed().len() + texts.sum::<usize>()) as u64)?;
            self.outcome.episodes.push(episode);
        }
        Ok(PreviewOutcome { has_skipped_queries: self.templates.has_skipped_queries.get(), ..self.outcome })
    }

    fn slot_of(&mut self, element: &VectorSample, at: TimeNs) -> Result<usize, PreviewError> {
        let labels = self.templates.labels(element, at)?;
        if let Some(slot) = self.slot_by_labels.get(&labels) {
            return Ok(*slot);
        }
        self.templates.reserve(ITEM_BYTES + labels.as_packed().len())?;
        self.slot_by_labels.insert(labels.clone(), self.slots.len());
        let unsettled_until = self.unsettled_until;
        self.slots.push(Slot { labels, alert: None, seen_at: None, firing: None, fired_by: None, unsettled_until });
        Ok(self.slots.len() - 1)
    }

    /// One evaluation, whose elements are the current points of the cursors in `present`.
    fn evaluate_step(&mut self, cursors: &mut [Cursor<'_>], present: &[usize], at: TimeNs) -> Result<(), Exceeded> {
        self.last_at = at;
        let is_in_range = at.to_ms() >= self.range_start;
        self.outcome.was_active |= is_in_range && !present.is_empty();
        if at.to_ms() > self.range_start {
            // The first evaluation of the range may have failed.
            self.start_episodes_of_warm_up()?;
        }
        let slot_of = |cursor: &Cursor<'_>| cursor.slot.expect("it was set for this step");
        if present.iter().any(|index| self.slots[slot_of(&cursors[*index])].seen_at.replace(at) == Some(at)) {
            self.fail(at.to_ms(), RuleError::DuplicateAlerts);
            return Ok(());
        }
        self.change_alerts(present.iter().map(|index| slot_of(&cursors[*index])), at);
        if at.to_ms() == self.range_start {
            self.start_episodes_of_warm_up()?;
        }
        for index in present {
            let cursor = &mut cursors[*index];
            let slot = &mut self.slots[slot_of(cursor)];
            let is_firing = slot.alert.as_ref().is_some_and(|alert| alert.state == AlertState::Firing);
            if is_firing && is_in_range && slot.firing.is_none() {
                self.start_episode(slot_of(cursor), cursor.element())?;
            } else if is_firing && !is_in_range && slot.fired_by.is_none() {
                self.templates.reserve(cursor.labels.as_packed().len())?;
                slot.fired_by = Some(cursor.element());
            }
        }
        let oldest_listed = self.outcome.firings - self.episodes.len();
        self.active.retain(|slot| {
            let slot = &mut self.slots[*slot];
            if slot.alert.is_some() {
                return true;
            }
            slot.fired_by = None;
            if let Some((number, since)) = slot.firing.take() {
                self.outcome.firing_time.0 += (at.to_ms() - since).0;
                if let Some(index) = number.checked_sub(oldest_listed) {
                    self.episodes[index].0.resolved_at = Some(at.to_ms());
                }
            }
            false
        });
        Ok(())
    }

    fn change_alerts(&mut self, seen: impl Iterator<Item = usize>, at: TimeNs) {
        let delays = self.templates.alerting().delays();
        let resolving_gap = self.resolving_gap();
        let mut count = 0;
        for index in seen {
            let slot = &mut self.slots[index];
            if at.to_ms() < slot.unsettled_until {
                slot.unsettled_until = at.to_ms() + resolving_gap;
            }
            let alert = slot.alert.get_or_insert_with(|| {
                self.active.push(index);
                Alert::new(slot.labels.clone(), BTreeMap::new(), 0.0, at)
            });
            alert.keep_firing_since = None;
            if alert.state == AlertState::Pending {
                slot.alert = slot.alert.take().map(|alert| alert.held(delays, at));
            }
        }
        for index in &self.active {
            let slot = &mut self.slots[*index];
            if slot.seen_at != Some(at) {
                slot.alert = slot.alert.take().and_then(|alert| alert.unseen(delays, at)).filter(Alert::is_active);
            }
            count += usize::from(slot.alert.is_some());
        }
        if let Err(error) = self.templates.group.check_limit(count, "alerts") {
            self.active.iter().for_each(|index| self.slots[*index].alert = None);
            self.fail(at.to_ms(), error);
        }
    }

    /// Starts the episodes of the alerts that have been firing since the warm-up, the oldest first.
    fn start_episodes_of_warm_up(&mut self) -> Result<(), Exceeded> {
        let mut earlier = Vec::new();
        for index in &self.active {
            let slot = &mut self.slots[*index];
            if let (Some(element), Some(alert)) = (slot.fired_by.take(), &slot.alert) {
                earlier.push((alert.fired_at, *index, element));
            }
        }
        earlier.sort_by_key(|(fired_at, ..)| *fired_at);
        earlier.into_iter().try_for_each(|(_, slot, element)| self.start_episode(slot, element))
    }

    fn start_episode(&mut self, slot: usize, element: VectorSample) -> Result<(), Exceeded> {
        let slot = &mut self.slots[slot];
        let alert = slot.alert.as_ref().expect("the alert fires");
        let fired_at = alert.fired_at.expect("the alert fires").to_ms();
        slot.firing = Some((self.outcome.firings, fired_at.max(self.range_start)));
        self.outcome.firings += 1;
        let episode = Episode {
            labels: slot.labels.clone(),
            annotations: BTreeMap::new(),
            value: element.value,
            active_at: alert.active_at.to_ms(),
            fired_at,
            resolved_at: None,
        };
        let listed = (episode, element);
        self.templates.reserve(episode_bytes(&listed))?;
        self.episodes.push_back(listed);
        if self.episodes.len() > self.episodes_max {
            self.templates.bytes -= self.episodes.pop_front().as_ref().map_or(0, episode_bytes);
        }
        Ok(())
    }

    fn drop_inactive(&mut self) {
        let last_at = self.last_at.to_ms();
        self.slots.retain(|slot| slot.alert.is_some() || last_at < slot.unsettled_until.min(self.range_start));
        self.active = (0..self.slots.len()).filter(|index| self.slots[*index].alert.is_some()).collect();
        self.slot_by_labels = self.slots.iter().map(|slot| slot.labels.clone()).zip(0..).collect();
        let slots: usize = self.slots.iter().map(slot_bytes).sum();
        self.templates.bytes = slots + self.episodes.iter().map(episode_bytes).sum::<usize>();
    }
}

impl RuleDefinition {
    /// The names of the metrics that the rule reads, except for the series of alerts.
    pub fn metric_names(&self) -> BTreeSet<&str> {
        let selectors = self.expr.selectors().into_iter().filter(|selector| !reads_alerts(selector));
        let matchers = selectors.flat_map(|selector| &selector.matchers);
        matchers.filter(|m| m.name() == METRIC_NAME && m.op() == MatchOp::Equal).map(|m| m.value()).collect()
    }

    /// The names of the labels whose templates read the value.
    pub fn labels_with_value(&self) -> impl Iterator<Item = &str> {
        let reads_value = |template: &str| {
            let mut actions = template.split("{{").skip(1).filter_map(|rest| Some(rest.split_once("}}")?.0));
            actions
                .any(|action| action.contains("$value") || action.trim_start_matches(['-', ' ']).starts_with(".Value"))
        };
        self.labels.iter().filter(move |(_, template)| reads_value(template)).map(|(name, _)| name.as_str())
    }

    /// Whether a step of a range query can differ from an instant query, unless it is the only step.
    pub fn depends_on_range(&self) -> bool {
        ["start()", "end()", "range()"].iter().any(|call| self.query.contains(call))
    }
}

impl<'a> Cursor<'a> {
    fn for_series(RangeSeries { labels, points }: &'a RangeSeries) -> [Cursor<'a>; 2] {
        let floats: Box<dyn Iterator<Item = Point<'a>>> = Box::new(points.iter().map(|(at, value)| (at, value, None)));
        let histograms = Box::new(points.histograms().map(|(at, histogram)| (at, 0.0, Some(histogram))));
        [floats, histograms].map(|points| Cursor { labels, points: points.peekable(), slot: None })
    }

    fn element(&mut self) -> VectorSample {
        let (_, value, histogram) = *self.points.peek().expect("a present cursor has a point");
        VectorSample { labels: self.labels.clone(), value, histogram: histogram.cloned() }
    }
}

impl Templates {
    fn definition(&self) -> &RuleDefinition {
        &self.group.rules[self.rule]
    }

    fn alerting(&self) -> &AlertingDefinition {
        self.definition().alerting().expect("only alerting rules have previews")
    }

    fn reserve(&mut self, more_bytes: usize) -> Result<(), Exceeded> {
        self.bytes += more_bytes;
        self.memory.grow_to(self.bytes as u64)
    }

    fn labels(&mut self, element: &VectorSample, at: TimeNs) -> Result<Labels, PreviewError> {
        let texts = self.expand(&Arc::clone(&self.alerting().label_templates), element, at)?;
        let evaluation = AlertEvaluation { group: &self.group, rule: self.definition(), alerting: self.alerting(), at };
        Ok(evaluation.labels_of(element, &mut texts.into_iter()))
    }

    fn expand(
        &mut self,
        templates: &[NamedTemplate],
        element: &VectorSample,
        at: TimeNs,
    ) -> Result<Vec<String>, PreviewError> {
        self.interrupt.check()?;
        let has_skipped_queries = &self.has_skipped_queries;
        let query = |_: &str| {
            has_skipped_queries.set(true);
            Err("a preview evaluates no queries of templates".to_owned())
        };
        let outside = TemplateContext { external_url: &self.external_url, query: &query, on_expanded: &drop };
        let expansion = Expansion { group: &self.group, rule: self.rule, at, outside };
        let mut texts = Vec::with_capacity(templates.len());
        let mut bytes = self.bytes;
        for template in templates {
            let mut text = expansion.expand(template, element, &mut self.steps);
            if self.steps > EVALUATION_STEPS_MAX {
                return Err(PreviewError::TemplateSteps);
            }
            text.shrink_to_fit();
            bytes += text.len() + template.template.as_ref().map_or(0, Template::regexp_bytes);
            self.memory.grow_to(bytes as u64)?;
            texts.push(text);
        }
        Ok(texts)
    }
}

fn slot_bytes(slot: &Slot) -> usize {
    let of_element = slot.fired_by.as_ref().map_or(0, |element| element.labels.as_packed().len());
    ITEM_BYTES + slot.labels.as_packed().len() + of_element
}

fn episode_bytes((episode, element): &(Episode, VectorSample)) -> usize {
    ITEM_BYTES + episode.labels.as_packed().len() + element.labels.as_packed().len()
}

/// Whether a template may give different texts for the points of one series. `.` and `$` contain the value.
/// Text after the first action counts too, which only costs time.
fn may_vary(template: &str) -> bool {
    let actions = template.split_once("{{").map_or("", |(_, actions)| actions);
    let mut words = actions.split(|c: char| !c.is_alphanumeric() && !"_.$".contains(c));
    words.any(|word| matches!(word, "." | "$" | "now") || word.contains("$value") || word.contains(".Value"))
}

#[cfg(test)]
mod tests;
