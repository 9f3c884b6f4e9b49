//! Runs random expressions on Narthex and Prometheus, and compares results, warnings and errors.
//!
//! With a Prometheus 3 (`NARTHEX_PROMETHEUS`), the expressions use the whole language. With Debian's 2.42, they use the
//! part that `since.rs` describes. Each round has other samples and other features. If Prometheus panics, the
//! expression is rewritten (`panics.rs`). Four kinds of differences are allowed, and counted:
//! - Prometheus does not respond within 20 seconds.
//! - Prometheus gives another result when the query is repeated, or when `info()` is combined with a selector that adds
//!   nothing. One of its results must be equal to ours, or ours must be between them if all differ.
//! - The result depends on where Prometheus started a chunk of native histograms. Both must agree on histograms without
//!   empty buckets.
//! - `topk` chose another one of equal values, or `limitk` other series. The rest of the expression must give the same
//!   without the choice.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use e2e::api::Range;
use e2e::narthex::{Server, Setup};
use e2e::write;
use harness::Random;
use serde_json::Value;

mod grammar;
mod panics;
mod responses;
mod samples;
mod since;
mod starts;
mod stats;

use grammar::{Choice, Expression, Free, Grammar};
use responses::{FullResponse, Order, Strictness, When};
use samples::{BASE_MS, LENGTH_MS};
use since::Language;

/// The number of expressions for one set of samples.
const ROUND: usize = 500;
/// The last expressions of a round are chosen so that each has a construct that did not occur before.
const PICKED: usize = 50;
/// The most random expressions to find one of them.
const DRAWS_MAX: usize = 20_000;
/// How often a query with a different result is repeated on Prometheus.
const REPEATS: usize = 40;
const EMPTY_PERCENT_MAX: usize = 20;
const ERROR_PERCENT_MAX: usize = 10;
/// Limit for the allowed differences, per thousand expressions.
const ALLOWED_PER_MILLE_MAX: usize = 20;

const FEATURES: &str = "promql-experimental-functions,promql-extended-range-selectors,promql-binop-fill-modifiers,\
    promql-per-step-stats";
/// Expressions that had a wrong result once, one per line. Lines that begin with `-- ` are comments.
const FIXED: &str = include_str!("differential/fixed.txt");
/// Joins whose matchers may cross, in the same format. Every Prometheus knows them.
const JOINS: &str = include_str!("differential/joins.txt");
/// Expressions with the differences that docs/reference/compatibility.md lists. Some lines end with the time of the query in milliseconds.
const DIFFERING: &str = include_str!("differential/differing.txt");

/// Enabled in every other round.
const DELAYED: &str = ",promql-delayed-name-removal";
/// Enabled in two of four rounds. No sample has a start timestamp, because Prometheus drops those of remote write.
const TYPES_AND_STARTS: &str = ",type-and-unit-labels,use-start-timestamps";

/// Constructs that must occur, besides all functions, operators and aggregations that Prometheus lists.
const CONSTRUCTS: &str = "NaN|Inf|string|bool|on|ignoring|group_left|group_right|by|without|offset|@|@ start()|@ end()|\
    offset into the future|subquery|subquery without a step|unary -|unary +|parentheses|range selector|= in a matcher|\
    != in a matcher|=~ in a matcher|!~ in a matcher|a selector without a name";
const CONSTRUCTS_NEWER: &str = "fill|fill_left|fill_right|fill_left and fill_right|anchored|smoothed|smoothed instant|\
    duration expression|duration step()|duration range()|duration min_of|duration max_of|duration +|duration -|\
    duration *|duration /|duration %|duration ^|offset of a duration expression|duration as number|native histogram|\
    a fraction of a millisecond|a subquery that may begin with the query|a range vector in parentheses|a trimmed number|\
    floats and histograms side by side|\
    @ of labels|a label that some lack|a bound in two spellings|\
    __type__ and __unit__|custom buckets|floats and histograms in one series|UTF-8 names|</|>/";

/// All functions, aggregations and operators of 3.14 (`</` and `>/` are among the constructs).
const NAMES: &str = "abs|absent|absent_over_time|acos|acosh|asin|asinh|atan|atanh|avg_over_time|ceil|changes|clamp|clamp_max|\
    clamp_min|cos|cosh|count_over_time|day_of_month|day_of_week|day_of_year|days_in_month|deg|delta|deriv|\
    double_exponential_smoothing|end|exp|first_over_time|floor|histogram_avg|histogram_count|\
    histogram_fraction|histogram_quantile|histogram_quantiles|histogram_stddev|histogram_stdvar|\
    histogram_sum|hour|idelta|increase|info|irate|label_join|label_replace|last_over_time|ln|log10|log2|\
    mad_over_time|max_of|max_over_time|min_of|min_over_time|minute|month|pi|predict_linear|present_over_time|\
    quantile_over_time|rad|range|rate|resets|round|scalar|sgn|sin|sinh|sort|sort_by_label|sort_by_label_desc|\
    sort_desc|sqrt|start|start_timestamp|stddev_over_time|stdvar_over_time|step|sum_over_time|tan|tanh|time|\
    timestamp|ts_of_first_over_time|ts_of_last_over_time|ts_of_max_over_time|ts_of_min_over_time|vector|year|\
    avg|bottomk|count|count_values|group|limit_ratio|limitk|max|min|quantile|stddev|stdvar|sum|topk|+|-|*|/|\
    %|^|atan2|==|!=|<|<=|>|>=|and|or|unless";

#[test]
fn the_grammar_has_the_whole_language() {
    let mut random = Random::new(harness::seed("grammar"));
    for language in [Language::Newer, Language::Old] {
        let names = if language.is_newer() { NAMES.split('|').map(str::to_owned).collect() } else { Vec::new() };
        let mut tally = Tally { names, ..Tally::default() };
        for n in 0..100_000 {
            for construct in Grammar::expression(&mut random, language, n % 2 == 0).constructs {
                *tally.constructs.entry(construct).or_default() += 1;
            }
        }
        assert_eq!(tally.missing(language), [""; 0], "{language:?}");
    }
}

#[test]
fn random_expressions_have_the_answers_of_prometheus() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(probe) = Setup::prometheus(&folder.path().join("probe"))? else { return Ok(()) };
    let language = if probe.is_prometheus_3()? { Language::Newer } else { Language::Old };
    let full = harness::variable("NARTHEX_FULL").is_some();
    let rounds = if full { 20 } else { 2 };
    let mut random = Random::new(harness::seed("differential"));
    let mut tally = Tally::default();
    for round in 0..rounds {
        let features = match (language, round) {
            (Language::Old, _) => String::new(),
            (Language::Newer, _) => {
                let delayed = if round % 2 == 1 { DELAYED } else { "" };
                let types = if [1, 2].contains(&(round % 4)) { TYPES_AND_STARTS } else { "" };
                format!("{FEATURES}{delayed}{types}")
            }
        };
        let folder = folder.path().join(round.to_string());
        run(&folder, language, &features, &mut Random::new(random.bits()), &mut tally)
            .with_context(|| format!("round {round}"))?;
    }
    tally.verdict(language, rounds * ROUND)
}

/// Runs a round: writes random samples to both servers, and compares random expressions.
fn run(
    folder: &std::path::Path,
    language: Language,
    features: &str,
    random: &mut Random,
    tally: &mut Tally,
) -> Result<()> {
    let window = "storage:\n  tsdb:\n    out_of_order_time_window: 20y\n";
    let mut narthex = Setup::narthex(&folder.join("narthex"))?.with_config(window);
    let mut prometheus = Setup::prometheus(&folder.join("prometheus"))?.context("it was there before")?;
    if !features.is_empty() {
        let flag = format!("--enable-feature={features}");
        (narthex, prometheus) = (narthex.with_flag(&flag), prometheus.with_flag(&flag));
    }
    let mut ours = narthex.with_flag(TIMEOUT).start()?;
    let mut theirs = prometheus.with_flag(TIMEOUT).start()?;
    let series = samples::all(random, language);
    for server in [&mut ours, &mut theirs] {
        // A request has one sample per series, because floats come before histograms in a request, whatever their times.
        write::push_in_slices(&mut server.client, &series, 10_000)?;
    }
    if language.is_newer() {
        tally.names = names(&mut theirs)?;
        ensure!(names(&mut ours)? == tally.names, "functions or operators have other names");
    }
    let mut servers = Servers { ours, theirs, language, features };
    if language.is_newer() {
        servers.compare_fixed(tally)?;
    }
    for line in JOINS.lines().filter(|line| !line.starts_with("-- ")) {
        for in_range in [false, true] {
            let when = servers.when(random, in_range);
            servers.compare(&Expression { text: line.to_owned(), ..Expression::default() }, when, tally)?;
        }
    }
    for left in (0..ROUND).rev() {
        let wanted = if left < PICKED { tally.missing(language) } else { Vec::new() };
        let (expression, when) = servers.draw(random, &wanted);
        servers.compare_and_count(&expression, when, tally)?;
    }
    Ok(())
}

/// Functions, operators and aggregations that the server lists.
fn names(server: &mut Server) -> Result<Vec<String>> {
    let response = server.client.get("/api/v1/features")?.success("features")?;
    let body: Value = serde_json::from_slice(&response.body).context("features")?;
    let of = |part: &str| body["data"][part].as_object().map(|names| names.keys().cloned().collect::<Vec<_>>());
    let functions = of("promql_functions").context("no functions")?;
    let operators = of("promql_operators").context("no operators")?;
    // Matchers are counted separately.
    let operators = operators.into_iter().filter(|name| !["=~", "!~"].contains(&name.as_str()));
    Ok(functions.into_iter().chain(operators).collect())
}

#[derive(Default)]
struct Tally {
    names: Vec<String>,
    constructs: BTreeMap<&'static str, usize>,
    queried: usize,
    empty: usize,
    errors: usize,
    annotated: usize,
    histograms: usize,
    /// Expressions that were rewritten because Prometheus panicked.
    rewritten: usize,
    allowed: Allowed,
    /// Lines of [`DIFFERING`] with a different result.
    differing: BTreeSet<&'static str>,
    failures: usize,
}

/// Numbers of allowed differences.
#[derive(Clone, Copy, Default)]
struct Allowed {
    ties: usize,
    endless: usize,
    unstable: usize,
    by_range_read: usize,
    by_chunks: usize,
}

/// Prometheus needs minutes for some expressions.
const TIMEOUT: &str = "--query.timeout=20s";

/// Functions that may never end in Prometheus, in spite of its timeout.
const ENDLESS: [&str; 2] = ["changes(", "resets("];

/// Functions that sort.
const SORTS: [&str; 4] = ["sort", "sort_desc", "sort_by_label", "sort_by_label_desc"];

/// Compares only the samples.
const FREE: Strictness = Strictness { texts: false, order: Order::Free };

/// Two servers with the same samples.
struct Servers<'a> {
    ours: Server,
    theirs: Server,
    language: Language,
    features: &'a str,
}

impl Servers<'_> {
    /// Compares the expressions of the files, and statistics.
    fn compare_fixed(&mut self, tally: &mut Tally) -> Result<()> {
        let range = |from: i64, minutes: i64, step_ms: i64| {
            let start_ms = BASE_MS + from * 60_000;
            When::Over(Range { start_ms, end_ms: start_ms + minutes * 60_000, step_ms })
        };
        let whens = [
            When::At(BASE_MS + 20 * 60_000),
            When::At(BASE_MS + 50 * 60_000 + 7),
            range(30, 40, 60_000),
            range(5, 1, 300_000),
        ];
        let allowed = tally.allowed;
        let rewritten = tally.rewritten;
        for line in FIXED.lines().filter(|line| !line.starts_with("-- ")) {
            for when in whens {
                self.compare(
                    &Expression { text: line.to_owned(), choices: limited(line), ..Expression::default() },
                    when,
                    tally,
                )?;
            }
        }
        // Only random expressions count.
        (tally.allowed, tally.rewritten) = (allowed, rewritten);
        for line in DIFFERING.lines().filter(|line| !line.starts_with("-- ")) {
            let (text, whens) = match line.split_once(" asked at ") {
                Some((text, at_ms)) => (text, vec![When::At(at_ms.parse()?)]),
                None => (line, whens.to_vec()),
            };
            for when in whens {
                let (ours, theirs) = self.query_both(text, when)?;
                let expression = Expression { text: text.to_owned(), ..Expression::default() };
                if responses::difference(&ours, &theirs, strictness(self.language, &expression, when)).is_some() {
                    tally.differing.insert(line);
                }
            }
        }
        stats::compare(&mut self.ours, &mut self.theirs, &whens)
    }

    /// A random expression, with one of the `wanted` constructs if possible, and the time for it.
    fn draw(&self, random: &mut Random, wanted: &[&str]) -> (Expression, When) {
        let mut draws = 1;
        loop {
            let mut random = Random::new(random.bits());
            let in_range = random.below(2) == 0;
            let when = self.when(&mut random, in_range);
            let expression = Grammar::expression(&mut random, self.language, in_range);
            let is_wanted = wanted.is_empty() || wanted.iter().any(|name| expression.constructs.contains(name));
            if is_wanted || draws == DRAWS_MAX {
                return (expression, when);
            }
            draws += 1;
        }
    }

    fn compare_and_count(&mut self, expression: &Expression, when: When, tally: &mut Tally) -> Result<()> {
        let theirs = self.compare(expression, when, tally)?;
        tally.queried += 1;
        tally.empty += usize::from(theirs.is_empty());
        tally.errors += usize::from(theirs.is_error());
        tally.annotated += usize::from(!theirs.annotations().is_empty());
        tally.histograms += usize::from(theirs.has_histograms());
        for construct in &expression.constructs {
            *tally.constructs.entry(construct).or_default() += 1;
        }
        Ok(())
    }

    /// Compares the results of an expression, and returns that of Prometheus.
    fn compare(&mut self, expression: &Expression, when: When, tally: &mut Tally) -> Result<FullResponse> {
        let theirs = match responses::run_query(&mut self.theirs, &expression.text, when) {
            // With a float and a histogram of the same time, these functions never end in Prometheus.
            Err(error) if ENDLESS.iter().any(|name| expression.text.contains(name)) => {
                eprintln!("Prometheus does not end: {error:#}");
                self.theirs.replace()?;
                FullResponse::timed_out()
            }
            responded => responded?,
        };
        let ours = responses::run_query(&mut self.ours, &expression.text, when);
        self.ours.process.ensure_running().with_context(|| expression.text.clone())?;
        let ours = ours.with_context(|| expression.text.clone())?;
        if theirs.has_timed_out() {
            eprintln!("Prometheus takes too long for {} {}", expression.text, when.text());
            ensure!(ours.has_timed_out() || ours.status < 500, "{}: {}", expression.text, ours.excerpt());
            tally.allowed.endless += 1;
            return Ok(theirs);
        }
        let strictness = strictness(self.language, expression, when);
        let Some(why) = responses::difference(&ours, &theirs, strictness) else { return Ok(theirs) };
        if theirs.has_panicked() && self.agrees_after_rewriting(expression, when, &ours, tally)? {
            tally.rewritten += 1;
            return Ok(theirs);
        }
        if self.agrees_after_repeats(expression, when, &ours, strictness)? {
            tally.allowed.unstable += 1;
        } else if self.depends_on_range_read(expression, when, &ours, strictness)? {
            tally.allowed.by_range_read += 1;
        } else if self.depends_on_chunks(expression, when, strictness)? {
            tally.allowed.by_chunks += 1;
        } else if self.differs_by_choice(expression, when)? {
            tally.allowed.ties += 1;
        } else {
            let text = &expression.text;
            let when = when.text();
            let features = self.features;
            let theirs = theirs.excerpt();
            eprintln!("{text}\n  {when} [{features}]\n  {why}\n  ours:   {}\n  theirs: {theirs}", ours.excerpt());
            tally.failures += 1;
        }
        Ok(theirs)
    }

    /// A random time or range, on timestamps of samples or between them.
    fn when(&self, random: &mut Random, in_range: bool) -> When {
        let beside = match self.language {
            Language::Old => since::RESIDUE_MS,
            Language::Newer if random.below(2) == 0 => 0,
            Language::Newer => random.below(15_000).cast_signed(),
        };
        let minutes = (LENGTH_MS / 60_000).unsigned_abs() - 4;
        let start_ms = BASE_MS + 120_000 + random.below(minutes).cast_signed() * 60_000 + beside;
        if !in_range {
            return When::At(start_ms);
        }
        let steps = [15_000, 30_000, 60_000, 45_000, 97_000, 300_000, 13_000];
        let step_ms = steps[random.below(steps.len() as u64) as usize];
        let end_ms = start_ms + step_ms * random.below(30).cast_signed() + random.below(2).cast_signed() * 1000;
        When::Over(Range { start_ms, end_ms, step_ms })
    }

    /// Whether Prometheus gives our result when the query is repeated, or its results vary and ours is between them.
    fn agrees_after_repeats(
        &mut self,
        expression: &Expression,
        when: When,
        ours: &FullResponse,
        strictness: Strictness,
    ) -> Result<bool> {
        let mut repeated: Vec<FullResponse> = Vec::new();
        for _ in 0..REPEATS {
            let again = responses::run_query(&mut self.theirs, &expression.text, when)?;
            if responses::difference(ours, &again, strictness).is_none() {
                return Ok(true);
            }
            repeated.push(again);
        }
        let varies = repeated.iter().any(|again| responses::difference(&repeated[0], again, strictness).is_some());
        Ok(varies && responses::is_among(ours, &repeated))
    }

    /// Whether Prometheus gives our result if the query also has a selector that adds nothing but reads further back.
    /// For `info()`, Prometheus reads only chunks that overlap the ranges of the other selectors, although the lookback
    /// of `info()` is longer. So its result depends on where a chunk started.
    fn depends_on_range_read(
        &mut self,
        expression: &Expression,
        when: When,
        ours: &FullResponse,
        strictness: Strictness,
    ) -> Result<bool> {
        if !expression.text.contains("info(") {
            return Ok(false);
        }
        let widened = format!("({}) unless on () last_over_time(there_is_no_such_series[1h])", expression.text);
        let again = responses::run_query(&mut self.theirs, &widened, when)?;
        Ok(responses::difference(ours, &again, strictness).is_none())
    }

    /// Whether both agree if no histogram has an empty bucket. In a chunk, each histogram has the buckets of all
    /// histograms. After a negation, or if values are NaN, Prometheus distinguishes empty buckets from missing ones, so
    /// its result depends on where a chunk started. Two Prometheus with the same samples differ in the same way if one
    /// got some histograms later.
    fn depends_on_chunks(&mut self, expression: &Expression, when: When, strictness: Strictness) -> Result<bool> {
        let bare =
            ["_gauge", "_float", "_custom"].iter().fold(expression.text.clone(), |text, end| text.replace(end, ""));
        let filled = bare.replace("native", "native_filled");
        if filled == bare {
            return Ok(false);
        }
        let (ours, theirs) = self.query_both(&filled, when)?;
        Ok(responses::difference(&ours, &theirs, strictness).is_none())
    }

    /// Whether the results differ only because aggregations made other valid choices. Without the choices, the
    /// expression must have the same result.
    fn differs_by_choice(&mut self, expression: &Expression, when: When) -> Result<bool> {
        // Within subqueries, choices are made at other times, too.
        let residue_ms = when.start_ms().rem_euclid(1000);
        let start_ms = BASE_MS + residue_ms;
        let whole = When::Over(Range { start_ms, end_ms: start_ms + LENGTH_MS, step_ms: 1000 });
        // Choices with different results. Outer choices that contain them cannot be compared.
        let mut differing: Vec<&Choice> = Vec::new();
        for choice in &expression.choices {
            if differing.iter().any(|inner| choice.text.contains(&inner.text)) {
                continue;
            }
            for when in [when, whole] {
                let (ours, theirs) = self.query_both(&choice.text, when)?;
                if responses::difference(&ours, &theirs, FREE).is_none() {
                    continue;
                }
                if !self.may_choose(choice, when, &ours, &theirs)? {
                    return Ok(false);
                }
                differing.push(choice);
            }
        }
        if differing.is_empty() {
            return Ok(false);
        }
        let mut text = expression.text.clone();
        for choice in expression.choices.iter().rev() {
            text = text.replace(&choice.text, &format!("({})", choice.vector));
        }
        let whole = Expression { text, choices: Vec::new(), ..expression.clone() };
        let strictness = strictness(self.language, &whole, when);
        let (ours, theirs) = self.query_both(&whole.text, when)?;
        Ok(responses::difference(&ours, &theirs, strictness).is_none()
            || self.agrees_after_repeats(&whole, when, &ours, strictness)?)
    }

    /// Whether both results of a choice are valid.
    fn may_choose(&mut self, choice: &Choice, when: When, ours: &FullResponse, theirs: &FullResponse) -> Result<bool> {
        if choice.free == Free::OfEqualValues {
            return Ok(responses::same_values(ours, theirs));
        }
        let mut varies = false;
        let mut has_as_many = responses::same_counts(ours, theirs);
        for _ in 0..REPEATS {
            let again = responses::run_query(&mut self.theirs, &choice.text, when)?;
            varies |= responses::difference(theirs, &again, FREE).is_some();
            // With delayed name removal, some choices are errors.
            has_as_many |= responses::same_counts(ours, &again);
        }
        // With delayed name removal, the whole vector can be an error even if a part of it is not.
        let all = responses::run_query(&mut self.theirs, &choice.vector, when)?;
        let is_chosen = all.is_error() || responses::is_part_of(ours, &all);
        Ok(varies && is_chosen && has_as_many)
    }

    fn query_both(&mut self, text: &str, when: When) -> Result<(FullResponse, FullResponse)> {
        Ok((responses::run_query(&mut self.ours, text, when)?, responses::run_query(&mut self.theirs, text, when)?))
    }
}

/// What to compare in the results of `expression`.
fn strictness(language: Language, expression: &Expression, when: When) -> Strictness {
    let order = match when {
        When::Over(_) => Order::OfSeries,
        When::At(_) if SORTS.iter().any(|name| is_call_of(&expression.text, name)) => Order::OfSeries,
        When::At(_) => Order::Free,
    };
    Strictness { texts: language.is_newer(), order }
}

/// The choice in a line that consists of a call of `limitk`.
fn limited(line: &str) -> Vec<Choice> {
    let arguments = line.strip_prefix("limitk(").filter(|_| is_call_of(line, "limitk"));
    let vector = arguments.and_then(|rest| rest.strip_suffix(')')?.split_once(", "));
    let choice =
        |(_, vector): (&str, &str)| Choice { text: line.to_owned(), vector: vector.to_owned(), free: Free::Any };
    vector.map(choice).into_iter().collect()
}

/// Whether `text` is only a call of `name`. Strings in generated expressions have balanced parentheses.
fn is_call_of(text: &str, name: &str) -> bool {
    let Some(arguments) = text.strip_prefix(name).filter(|rest| rest.starts_with('(')) else { return false };
    let mut depth = 0;
    let end = arguments.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    end == Some(arguments.len() - 1)
}

impl Tally {
    /// Constructs that have not occurred yet.
    fn missing(&self, language: Language) -> Vec<&str> {
        let mut wanted: Vec<&str> = CONSTRUCTS.split('|').collect();
        if language.is_newer() {
            wanted.extend(CONSTRUCTS_NEWER.split('|'));
            wanted.extend(self.names.iter().map(String::as_str));
        }
        wanted.retain(|name| !self.constructs.contains_key(name));
        wanted
    }

    fn verdict(&self, language: Language, expected: usize) -> Result<()> {
        let Tally { queried, empty, errors, annotated, histograms, rewritten, allowed, .. } = self;
        let Allowed { ties, endless, unstable, by_range_read, by_chunks } = allowed;
        eprintln!(
            "differential: {queried} expressions, {empty} empty, {errors} errors, {annotated} with annotations, {histograms} \
             with histograms, {} constructs; {rewritten} make Prometheus panic and were \
             rewritten; allowed differences: {ties} by choices, {endless} without an answer, {unstable} vary, {by_range_read} depend on \
             the range that is read, {by_chunks} on chunks; {} have a different answer",
            self.constructs.len(),
            self.failures
        );
        let most = if language.is_newer() { 0 } else { since::DIFFERING_MAX };
        ensure!(self.failures <= most, "{} have a different answer", self.failures);
        ensure!(*queried == expected, "{queried} of {expected} expressions were compared");
        ensure!(empty * 100 <= queried * EMPTY_PERCENT_MAX, "{empty} of {queried} are empty");
        ensure!(errors * 100 <= queried * ERROR_PERCENT_MAX, "{errors} of {queried} are errors");
        ensure!(
            (ties + endless + unstable + by_range_read + by_chunks) * 1000 <= queried * ALLOWED_PER_MILLE_MAX,
            "more than {ALLOWED_PER_MILLE_MAX} of a thousand have an allowed difference"
        );
        if language.is_newer() {
            let alike: Vec<&str> =
                DIFFERING.lines().filter(|line| !line.starts_with("-- ") && !self.differing.contains(line)).collect();
            ensure!(
                alike.is_empty(),
                "docs/reference/compatibility.md lists differences that do not exist: {alike:#?}"
            );
            ensure!(*errors > 0 && *annotated > 0 && *histograms > 0, "no errors, annotations or histograms");
        }
        let missing = self.missing(language);
        ensure!(missing.is_empty(), "these did not occur: {missing:?}");
        Ok(())
    }
}
