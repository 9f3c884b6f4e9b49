use harness::Random;
use limits::{Budget, MemoryPurpose};
use promql_engine::{Value, promqltest};

use super::*;
use crate::simulation::{Settings, Simulation};
use crate::{LoadOptions, RuleGroupState, RuleHealth, load_group, load_group_within};

const FIRST: TimestampMs = TimestampMs(120_000);

fn definition(text: &str) -> Arc<GroupDefinition> {
    Arc::new(load_group("n", text, &LoadOptions::default()).unwrap().0)
}

fn options(episodes_max: usize) -> PreviewOptions {
    let external_url = ExternalUrl::new("");
    PreviewOptions {
        external_url,
        query_offset: DurationMs::ZERO,
        episodes_max,
        memory: Reservation::default(),
        interrupt: Interrupt::default(),
    }
}

/// Evaluates the first rule with one range query for each of `counts`.
fn preview(
    group: &Arc<GroupDefinition>,
    script: &str,
    counts: &[u64],
    options: PreviewOptions,
) -> Result<PreviewOutcome, PreviewError> {
    let store = promqltest::load(script).unwrap();
    let mut preview = AlertPreview::new(Arc::clone(group), 0, options);
    let mut first = FIRST;
    for count in counts {
        let query = preview.query(first, *count);
        let Value::Matrix(result) = store.evaluate(&group.rules[0].expr, query.clone()).unwrap().value else {
            panic!()
        };
        preview.evaluate(&query, &result)?;
        first = first + DurationMs(group.interval.0 * count.cast_signed());
    }
    preview.finish()
}

/// The episodes of the rule as a ruler evaluates it, and the number of failed evaluations.
fn live(definition: &Arc<GroupDefinition>, script: &str, count: u64) -> (Vec<Episode>, usize) {
    let mut simulation = Simulation::new(Settings::default(), script, TimestampMs(0)).unwrap();
    let mut group = RuleGroupState::new(Arc::clone(definition));
    let mut episodes: Vec<Episode> = Vec::new();
    let mut failures = 0;
    for evaluation in 0..count.cast_signed() {
        let at = FIRST + DurationMs(definition.interval.0 * evaluation);
        simulation.evaluate(&mut group, TimeNs::from(at));
        let status = group.rule_status(0);
        failures += usize::from(status.health == RuleHealth::Bad);
        let mut firing = status.alerting.unwrap().alerts;
        firing.retain(|alert| alert.state == AlertState::Firing);
        for open in episodes.iter_mut().filter(|episode| episode.resolved_at.is_none()) {
            match firing.iter().position(|alert| alert.labels == open.labels) {
                Some(index) => drop(firing.remove(index)),
                None => open.resolved_at = Some(at),
            }
        }
        episodes.extend(firing.into_iter().map(|alert| Episode {
            annotations: (*alert.annotations).clone(),
            value: alert.value,
            active_at: alert.active_at.to_ms(),
            fired_at: alert.fired_at.unwrap().to_ms(),
            resolved_at: None,
            labels: alert.labels,
        }));
    }
    (episodes, failures)
}

fn random_script(random: &mut Random) -> String {
    let mut script = "load 30s\n".to_owned();
    for (a, b) in [(1, 1), (1, 2), (2, 1), (3, 1)] {
        script += &format!("  m{{a=\"{a}\", b=\"{b}\"}}");
        for _ in 0..25 {
            let value = random.pick(&["0", "0", "0", "1", "2", "3", "_", "stale", "{{count:2 sum:3}}"]);
            script += &format!(" {value}").repeat(1 + random.index(5));
        }
        script.push('\n');
    }
    script
}

fn random_group(random: &mut Random) -> String {
    let expr = random.pick(&["m > 0", "m", "sum by (a) (m) > 1", "max_over_time(m[2m]) > 2", "absent(m > 1)", "1"]);
    let labels = random.pick(&[
        "{}",
        "{c: 'of {{ $labels.a }}'}",
        "{b: same}",
        "{c: '{{ if gt (printf \"%v\" $value) \"1\" }}high{{ end }}'}",
        "{c: '{{ .Value }}'}",
        "{c: '{{ print . }}'}",
        "{c: '{{ now }}'}",
    ]);
    format!(
        "{{name: g, interval: {}, query_offset: {}, limit: {}, rules: [{{alert: A, expr: '{expr}', for: {}, \
         keep_firing_for: {}, labels: {labels}, annotations: {{text: '{{{{ $labels }}}} is {{{{ $value }}}}'}}}}]}}",
        random.pick(&["20s", "30s", "1m"]),
        random.pick(&["0s", "0s", "45s"]),
        random.pick(&[0, 0, 2]),
        random.pick(&["0s", "30s", "70s", "3m"]),
        random.pick(&["0s", "0s", "40s", "2m"]),
    )
}

#[test]
fn a_preview_has_the_episodes_of_the_rule_run_live() {
    let mut random = Random::new(harness::seed("preview"));
    let mut compared = 0;
    let mut failed = 0;
    for _ in 0..200 {
        let script = random_script(&mut random);
        let text = random_group(&mut random);
        let group = definition(&text);
        let counts = [(); 4].map(|()| 1 + random.below(25));
        let count: u64 = counts.iter().sum();
        let (mut expected, failures) = live(&group, &script, count);
        let mut outcome = preview(&group, &script, &counts, options(usize::MAX)).unwrap();
        let newest = preview(&group, &script, &counts, options(3)).unwrap();
        let episodes = outcome.episodes.iter().take(3).cloned().collect();
        assert_eq!(newest, PreviewOutcome { episodes, ..outcome.clone() }, "{text}\n{script}");
        for episodes in [&mut expected, &mut outcome.episodes] {
            episodes.sort_by_key(|episode| (episode.fired_at, episode.labels.clone()));
        }
        assert_eq!(outcome.episodes, expected, "{text}\n{script}");
        let last = FIRST + DurationMs(group.interval.0 * (count.cast_signed() - 1));
        let firing_ms = expected.iter().map(|episode| (episode.resolved_at.unwrap_or(last) - episode.fired_at).0).sum();
        let totals = (outcome.firings, outcome.firing_time.0, outcome.failures);
        assert_eq!(totals, (expected.len(), firing_ms, failures), "{text}\n{script}");
        compared += expected.len();
        failed += failures;
    }
    assert!(compared > 500 && failed > 100, "{compared} episodes, {failed} failures");
}

#[test]
fn a_settled_preview_has_the_episodes_of_a_longer_one_that_reach_into_its_range() {
    const COUNT: u64 = 80;
    let mut random = Random::new(harness::seed("warm-up"));
    let (mut begun_earlier, mut unsettled) = (0, 0);
    for _ in 0..300 {
        let script = random_script(&mut random);
        let text = random_group(&mut random);
        let group = definition(&text);
        let time = |evaluation: u64| FIRST + DurationMs(group.interval.0 * evaluation.cast_signed());
        let skipped = random.below(20);
        let start = skipped + 1 + random.below(30);
        let store = promqltest::load(&script).unwrap();
        let mut zoomed =
            AlertPreview::new(Arc::clone(&group), 0, options(usize::MAX)).with_warm_up(time(skipped), time(start));
        let evaluate = |preview: &mut AlertPreview, from: u64, until: u64| {
            let query = preview.query(time(from), until - from);
            let result = store.evaluate(&group.rules[0].expr, query.clone()).unwrap().value;
            let Value::Matrix(result) = result else { panic!() };
            preview.evaluate(&query, &result).unwrap();
        };
        (skipped..start).for_each(|evaluation| evaluate(&mut zoomed, evaluation, evaluation + 1));
        if !zoomed.is_settled() {
            unsettled += 1;
            continue;
        }
        evaluate(&mut zoomed, start, COUNT);
        let mut outcome = zoomed.finish().unwrap();
        let mut expected = preview(&group, &script, &[COUNT], options(usize::MAX)).unwrap().episodes;
        expected.retain(|episode| episode.resolved_at.is_none_or(|at| at > time(start)));
        assert!(outcome.episodes.is_sorted_by(|a, b| a.fired_at >= b.fired_at), "{text}\n{script}");
        for episodes in [&mut expected, &mut outcome.episodes] {
            episodes.sort_by_key(|episode| (episode.fired_at, episode.labels.clone()));
        }
        assert_eq!(outcome.episodes, expected, "{skipped} {start} {text}\n{script}");
        let length = |e: &Episode| (e.resolved_at.unwrap_or(time(COUNT - 1)) - e.fired_at.max(time(start))).0;
        assert_eq!((outcome.firings, outcome.firing_time.0), (expected.len(), expected.iter().map(length).sum()));
        begun_earlier += expected.iter().filter(|episode| episode.fired_at < time(start)).count();
    }
    assert!(begun_earlier > 10 && unsettled > 10, "{begun_earlier} episodes, {unsettled} unsettled");
}

#[test]
fn labels_are_expanded_once_for_a_series_and_annotations_once_for_an_episode() {
    let slow = "{a: '{{ range 500000 }}{{ end }}{{ $labels.a }}'}";
    let run = |labels: &str| {
        let rule = format!("{{alert: A, expr: m, labels: {labels}, annotations: {slow}}}");
        preview(&definition(&format!("{{name: g, rules: [{rule}]}}")), "load 1m\n  m 1x999", &[900], options(10))
    };
    assert_eq!(run(slow).unwrap().firings, 1);
    assert!(!may_vary("{{ $labels.a }}/{{ .Labels.value }}") && may_vary("{{ $.Value }}"));
}

#[test]
fn alerts_and_annotations_count_in_the_memory_of_queries() {
    let long = "{a: '{{ printf \"%100000v\" $value }}'}";
    for texts in [format!("labels: {long}"), format!("annotations: {long}")] {
        let group = definition(&format!("{{name: g, rules: [{{alert: A, expr: m % 2 > 0, {texts}}}]}}"));
        let budget = Budget::new(MemoryPurpose::Queries, 2 << 20);
        let options = PreviewOptions { memory: Reservation::new(&budget), ..options(1000) };
        let rejected = preview(&group, "load 1m\n  m 0+1x200", &[200], options);
        assert!(matches!(rejected, Err(PreviewError::Memory(_))), "{texts}");
        assert_eq!(budget.used_bytes(), 0);
    }
}

#[test]
fn a_cancelled_preview_stops_although_no_template_is_expanded() {
    let options = options(10);
    options.interrupt.cancel();
    let stopped =
        preview(&definition("{name: g, rules: [{alert: A, expr: m < 0}]}"), "load 1m\n  m 1x9", &[5], options);
    assert!(matches!(stopped, Err(PreviewError::Interrupted(QueryError::Canceled))));
}

#[test]
fn the_labels_of_a_group_are_reserved_rule_by_rule() {
    let text =
        format!("{{name: g, labels: {{a: {}}}, rules: [{}]}}", "a".repeat(10_000), "{alert: A, expr: m},".repeat(100));
    let requested_bytes = Cell::new(0);
    let reserve = |bytes| requested_bytes.replace(requested_bytes.get() + bytes) < 200_000;
    assert!(load_group_within("n", &text, &LoadOptions::default(), &reserve).unwrap().is_none());
    assert!(requested_bytes.get() < 300_000, "{requested_bytes:?}");
}
