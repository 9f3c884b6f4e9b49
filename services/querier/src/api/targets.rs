//! The endpoints about scraping: `targets`, `targets/metadata`, `targets/relabel_steps`, `scrape_pools`, `metadata`
//! and `next_scrape`.

use std::collections::BTreeMap;
use std::sync::Arc;

use json::{NO_DATE, put_date, put_labels, put_list, put_number, put_text, put_texts, put_tree, put_uint};
use model::{Labels, LabelsBuilder, Metadata};
use relabel::{Rule, Verdict};
use serde_json::{Value, json};
use target_status::{DroppedSelection, ScrapeDetails};

use super::Api;
use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::response::{ApiResponse, ApiResult};
use super::{held, params};
use crate::{
    ActiveTarget, DroppedTarget, MetadataFilter, NextScrapeRequest, TargetFilter, TargetMetadata, TargetSource,
    TargetsSnapshot, WithWarnings,
};

/// Limit of the texts that select targets and lines. Each is compared with all of them.
const SEARCH_BYTES_MAX: usize = 1 << 10;
const LABELS_BYTES_MAX: usize = 64 << 10;

/// What a tenant gets in the place of the errors of discovery, which name the operator's files and servers.
const HIDDEN_DISCOVERY_ERROR: &str = "Discovery fails. An operator can see why.";

fn source(api: &Api) -> Result<&Arc<dyn TargetSource>, ApiError> {
    api.sources.targets.as_ref().ok_or_else(|| ApiError::missing("targets in this role"))
}

fn text(value: &[u8]) -> String {
    String::from_utf8_lossy(value).into_owned()
}

fn bounded<'a>(form: &'a Form, name: &str, bytes_max: usize) -> Result<&'a [u8], ApiError> {
    let value = Some(form.get(name)).filter(|value| value.len() <= bytes_max);
    value.ok_or_else(|| ApiError::parameter(name, format!("longer than {bytes_max} bytes")))
}

pub(crate) async fn scrape_pools(api: &Api, form: &Form) -> ApiResult {
    let WithWarnings { value: mut pools, warnings } = source(api)?.scrape_pools(form.caller.tenants()).await;
    pools.sort_unstable();
    Ok(ApiResponse::with_warnings(warnings, |out| {
        out.extend_from_slice(b"{\"scrapePools\":");
        put_texts(out, &pools);
        out.push(b'}');
    }))
}

/// The endpoint `targets`. With `discoveredLabels=false`, an addition to Prometheus, the targets come without their
/// discovered labels, which are most of the response. The counts of dropped targets are then always included.
/// `details=true`, `health` and the parameters of [`DroppedPage`] are additions as well.
pub(crate) async fn targets(api: &Api, form: &Form) -> ApiResult {
    let page = DroppedPage::from_form(form)?;
    let mut wanted = TargetFilter::new(text(form.url_get("scrapePool")), &text(form.url_get("state")));
    let with_discovered = form.url_get("discoveredLabels") != b"false";
    let with_counts = wanted.dropped || !with_discovered;
    let with_details = wants_details(form);
    // A tenant's job may discover the pods of all teams, and drop those of others.
    wanted.dropped &= form.caller.is_operator();
    wanted.health = text(form.url_get("health"));
    wanted.without_discovered_labels = !with_discovered;
    wanted.dropped_selection = page.as_ref().map(|page| page.selection.clone()).unwrap_or_default();
    let limits = api.reply_limits(&form.caller);
    let WithWarnings { value: mut snapshot, warnings } =
        source(api)?.targets(form.caller.tenants(), wanted.clone(), limits.clone()).await;
    let memory = limits.into_memory()?;
    snapshot.active.retain(|t| wanted.active && wanted.takes_pool(&t.scrape_pool) && wanted.takes_health(t.health));
    snapshot.dropped.retain(|t| wanted.dropped && wanted.takes_pool(&t.scrape_pool));
    // The sort is stable, so the order within a pool does not change.
    snapshot.active.sort_by(|a, b| a.scrape_pool.cmp(&b.scrape_pool));
    snapshot.dropped.sort_by(|a, b| a.scrape_pool.cmp(&b.scrape_pool));
    hide_details(api, &mut snapshot, form);
    let mut match_count = None;
    if let Some(page) = page {
        let all = std::mem::take(&mut snapshot.dropped);
        let (shown, count) = api.compute(move || page.select(all)).await??;
        snapshot.dropped = shown;
        match_count = Some(count.saturating_add(snapshot.unlisted_matches));
    }
    let bytes =
        snapshot.active.iter().map(ActiveTarget::bytes).chain(snapshot.dropped.iter().map(DroppedTarget::bytes));
    let bytes = bytes.sum();
    let put = move |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"activeTargets\":");
        put_list(out, b"[]", &snapshot.active, |out, target| put_active(out, target, with_discovered));
        out.extend_from_slice(b",\"droppedTargets\":");
        put_list(out, b"[]", &snapshot.dropped, |out, target| put_dropped(out, target, with_discovered));
        out.extend_from_slice(b",\"droppedTargetCounts\":");
        if with_counts {
            put_list(out, b"{}", &snapshot.dropped_counts, |out, (pool, count)| {
                put_text(out, pool);
                out.push(b':');
                put_uint(out, *count);
            });
        } else {
            out.extend_from_slice(b"null");
        }
        if let Some(count) = match_count {
            out.extend_from_slice(b",\"droppedMatches\":");
            put_uint(out, count as u64);
        }
        if with_details {
            out.extend_from_slice(b",\"jobs\":");
            put_tree(out, &json!(snapshot.jobs));
        }
        out.push(b'}');
    };
    held::estimated_in(api, memory, bytes, warnings, put).await
}

/// Removes what the caller has not requested, or may not see.
fn hide_details(api: &Api, snapshot: &mut TargetsSnapshot, form: &Form) {
    for target in &mut snapshot.active {
        if !wants_details(form) {
            target.details = ScrapeDetails::default();
        } else if !may_see_responses(form) || api.options.administration.is_none() {
            target.details.last_response = None;
        }
    }
    for job in snapshot.jobs.values_mut().filter(|job| !job.discovery_errors.is_empty() && !may_see_responses(form)) {
        job.discovery_errors = vec![HIDDEN_DISCOVERY_ERROR.to_owned()];
    }
}

/// The responses of targets can hold secrets. By default, any web page may read the API from an operator's browser.
fn may_see_responses(form: &Form) -> bool {
    form.caller.is_operator() && !form.origin.has_origin_header
}

fn wants_details(form: &Form) -> bool {
    form.url_get("details") == b"true"
}

/// A part of the dropped targets.
struct DroppedPage {
    offset: usize,
    /// Its limit includes the offset.
    selection: DroppedSelection,
}

impl DroppedPage {
    /// `None` if the request is for all of them.
    fn from_form(form: &Form) -> Result<Option<DroppedPage>, ApiError> {
        let count = |name: &str| {
            let rejected = format!("{name} must be a number that is not negative");
            let number = params::number(form, name, &rejected)?;
            number.map(usize::try_from).transpose().map_err(|_| ApiError::bad_data(rejected))
        };
        let offset = count("droppedOffset")?;
        let limit = count("droppedLimit")?;
        let search = text(bounded(form, "droppedSearch", SEARCH_BYTES_MAX)?).to_lowercase();
        let terms = text(bounded(form, "droppedFilter", SEARCH_BYTES_MAX)?);
        let is_wanted = offset.is_some() || limit.is_some() || !search.is_empty() || !terms.is_empty();
        let offset = offset.unwrap_or(0);
        let limit = limit.map(|limit| limit.saturating_add(offset));
        let selection = DroppedSelection { search, terms, limit, by_labels: false };
        Ok(is_wanted.then_some(DroppedPage { offset, selection }))
    }

    /// Returns the page, and the number of all targets that match.
    fn select(&self, mut all: Vec<DroppedTarget>) -> Result<(Vec<DroppedTarget>, usize), ApiError> {
        // A tenant has no dropped targets, so it cannot make the server compile regular expressions.
        if !all.is_empty() {
            let filter = self.selection.filter().map_err(|problem| ApiError::parameter("droppedFilter", problem))?;
            all.retain(|target| filter.matches(target));
        }
        let count = all.len();
        Ok((all.into_iter().take(self.selection.limit.unwrap_or(usize::MAX)).skip(self.offset).collect(), count))
    }
}

/// The endpoint `next_scrape`: waits for the next scrape of a target, and shows the fate of each line.
pub(crate) async fn next_scrape(api: &Api, form: &Form) -> ApiResult {
    if !may_see_responses(form) {
        return Err(ApiError::new(
            ErrorType::Forbidden,
            "the next scrape is not for tenants, or for pages of other origins",
        ));
    }
    if api.options.administration.is_none() {
        return Err(ApiError::unavailable("admin APIs disabled: the next scrape needs --web.enable-admin-api"));
    }
    let labels = serde_json::from_slice(bounded(form, "labels", LABELS_BYTES_MAX)?);
    let request = NextScrapeRequest {
        scrape_pool: text(bounded(form, "scrapePool", LABELS_BYTES_MAX)?),
        labels: labels.map_err(|_| ApiError::parameter("labels", "must be a JSON object of strings"))?,
        scrape_url: text(bounded(form, "scrapeUrl", LABELS_BYTES_MAX)?),
        search: text(bounded(form, "search", SEARCH_BYTES_MAX)?),
    };
    let timeout = params::timeout(form, api.options.query_timeout)?;
    let late = |_| ApiError::new(ErrorType::Timeout, format!("the target was not scraped within {timeout:?}"));
    // Cancel-safe because the request changes nothing.
    let response = tokio::time::timeout(timeout, source(api)?.next_scrape(form.caller.tenants(), request)).await;
    match response.map_err(late)? {
        WithWarnings { value: Some(scrape), .. } => {
            api.compute(move || ApiResponse::data(|out| put_tree(out, &json!(scrape)))).await
        }
        WithWarnings { warnings, .. } if warnings.is_empty() => {
            Err(ApiError::bad_data("no active target has this scrapePool and these labels"))
        }
        WithWarnings { warnings, .. } => Err(ApiError::unavailable(warnings.join("; "))),
    }
}

fn put_active(out: &mut Vec<u8>, target: &ActiveTarget, with_discovered: bool) {
    out.push(b'{');
    if with_discovered {
        out.extend_from_slice(b"\"discoveredLabels\":");
        put_labels(out, &target.discovered_labels);
        out.push(b',');
    }
    out.extend_from_slice(b"\"labels\":");
    put_labels(out, &target.labels);
    for (name, value) in [
        ("scrapePool", &target.scrape_pool),
        ("scrapeUrl", &target.scrape_url),
        ("globalUrl", &target.global_url),
        ("lastError", &target.last_error),
    ] {
        put_member(out, name, value);
    }
    out.extend_from_slice(b",\"lastScrape\":");
    match target.last_scrape {
        Some(at) => put_date(out, at),
        None => out.extend_from_slice(NO_DATE),
    }
    out.extend_from_slice(b",\"lastScrapeDuration\":");
    put_number(out, target.last_scrape_seconds);
    put_member(out, "health", target.health.as_str());
    put_member(out, "scrapeInterval", &target.scrape_interval);
    put_member(out, "scrapeTimeout", &target.scrape_timeout);
    // An addition to Prometheus.
    if let Some(scraper) = &target.scraper {
        put_member(out, "scraper", scraper);
    }
    if target.details != ScrapeDetails::default() {
        out.extend_from_slice(b",\"details\":");
        put_tree(out, &json!(target.details));
    }
    out.push(b'}');
}

fn put_dropped(out: &mut Vec<u8>, target: &DroppedTarget, with_discovered: bool) {
    out.push(b'{');
    if with_discovered {
        out.extend_from_slice(b"\"discoveredLabels\":");
        put_labels(out, &target.discovered_labels);
        out.push(b',');
    }
    out.extend_from_slice(b"\"scrapePool\":");
    put_text(out, &target.scrape_pool);
    // An addition to Prometheus.
    if let Some(rule) = target.relabel_rule {
        out.extend_from_slice(b",\"relabelRule\":");
        put_uint(out, rule as u64);
    }
    out.push(b'}');
}

/// Writes `,"name":"value"`.
fn put_member(out: &mut Vec<u8>, name: &str, value: &str) {
    out.push(b',');
    put_text(out, name);
    out.push(b':');
    put_text(out, value);
}

/// The endpoint `targets/metadata`.
pub(crate) async fn target_metadata(api: &Api, form: &Form) -> ApiResult {
    let limit = params::number(form, "limit", "limit must be a number")?;
    let matchers: Vec<model::Matcher> = match form.get("match_target") {
        b"" => Vec::new(),
        selector => {
            let selector = selector.to_vec();
            let sets = api.parse_parameter(form, move |memory| {
                promql::parse_selectors_within([selector], &|bytes| memory.grow(bytes))
            });
            sets.await?.map_err(|e| ApiError::parameter("match_target", e))?.into_iter().flatten().collect()
        }
    };
    let given = |name| Some(text(form.get(name))).filter(|value| !value.is_empty());
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let wanted = MetadataFilter { family: given("metric"), match_target: given("match_target"), limit };
    let names_family = wanted.family.is_none();
    let limits = api.reply_limits(&form.caller);
    let WithWarnings { value: mut found, warnings } =
        source(api)?.metadata(form.caller.tenants(), wanted, limits.clone()).await;
    let memory = limits.into_memory()?;
    found.retain(|m| matchers.iter().all(|matcher| matcher.matches_labels(&m.target)));
    if let Some(limit) = limit {
        found.truncate(up_to_target_end(&found, limit));
    }
    let bytes = |m: &TargetMetadata| {
        held::labels_bytes(&m.target) + held::text_bytes(&m.family) + held::text_bytes(&m.metadata.help)
    };
    let bytes = found.iter().map(bytes).sum::<u64>() as usize;
    let put = move |out: &mut Vec<u8>| put_list(out, b"[]", &found, |out, m| put_target_metadata(out, m, names_family));
    held::estimated_in(api, memory, bytes, warnings, put).await
}

/// As in Prometheus, the limit applies to whole targets: the metadata of the last one is complete.
fn up_to_target_end(found: &[TargetMetadata], limit: usize) -> usize {
    if limit == 0 || limit >= found.len() {
        return limit.min(found.len());
    }
    let last = &found[limit - 1].target;
    limit + found[limit..].iter().take_while(|m| m.target == *last).count()
}

fn put_target_metadata(out: &mut Vec<u8>, of: &TargetMetadata, names_family: bool) {
    out.extend_from_slice(b"{\"target\":");
    put_labels(out, &of.target);
    if names_family {
        put_member(out, "metric", &of.family);
    }
    out.push(b',');
    out.extend_from_slice(b"\"type\":");
    put_text(out, of.metadata.metric_type.as_str());
    put_member(out, "help", &of.metadata.help);
    put_member(out, "unit", &of.metadata.unit);
    out.push(b'}');
}

/// The members have another order than in `targets/metadata`.
fn put_metadata(out: &mut Vec<u8>, metadata: &Metadata) {
    out.extend_from_slice(b"{\"type\":");
    put_text(out, metadata.metric_type.as_str());
    put_member(out, "unit", &metadata.unit);
    put_member(out, "help", &metadata.help);
    out.push(b'}');
}

/// The endpoint `metadata`.
pub(crate) async fn metadata(api: &Api, form: &Form) -> ApiResult {
    let limit = params::number(form, "limit", "limit must be a number")?;
    let per_family = params::number(form, "limit_per_metric", "limit_per_metric must be a number")?;
    let family = text(form.get("metric"));
    let named = (!family.is_empty()).then_some(family.as_str());
    let Some(source) = &api.sources.metadata else { return Err(ApiError::missing("metadata in this role")) };
    let missing = storage::Missing::new();
    let found = super::across::metadata(api, &form.caller, &**source, named, &missing).await;
    let bound = |n: Option<i64>| n.and_then(|n| usize::try_from(n).ok());
    let families_max = bound(limit).unwrap_or(usize::MAX);
    let per_family_max = bound(per_family).filter(|n| *n > 0).unwrap_or(usize::MAX);
    Ok(ApiResponse::with_warnings(missing.to_vec(), |out| {
        put_list(out, b"{}", found.iter().take(families_max), |out, (family, all)| {
            put_text(out, family);
            out.push(b':');
            put_list(out, b"[]", all.iter().take(per_family_max), put_metadata);
        });
    }))
}

/// The endpoint `targets/relabel_steps`: the result of each relabelling rule of a pool for the given labels.
pub(crate) async fn relabel_steps(api: &Api, form: &Form) -> ApiResult {
    let pool = text(form.get("scrapePool"));
    if pool.is_empty() {
        return Err(ApiError::bad_data("no scrapePool parameter provided"));
    }
    if form.get("labels").is_empty() {
        return Err(ApiError::bad_data("no labels parameter provided"));
    }
    let labels = parse_labels(form.get("labels"))
        .map_err(|problem| ApiError::bad_data(format!("error parsing labels: {problem}")))?;
    let WithWarnings { value: rules, warnings } = source(api)?.relabel_rules(form.caller.tenants(), pool.clone()).await;
    let rules = rules.ok_or_else(|| no_rules(&pool, &warnings))?;
    let mut builder = LabelsBuilder::from_labels(&labels);
    let mut keeps = true;
    Ok(ApiResponse::with_warnings(warnings, |out| {
        out.extend_from_slice(b"{\"steps\":");
        put_list(out, b"[]", &rules, |out, rule| {
            keeps = keeps && relabel::process(std::slice::from_ref(rule), &mut builder) == Verdict::Keep;
            // `labelmap` can create a label without a name, which a label set cannot hold.
            let named = builder.iter().filter(|(name, _)| !name.is_empty());
            let output = if keeps { Labels::from_pairs(named) } else { None };
            out.extend_from_slice(b"{\"rule\":");
            put_rule(out, rule);
            out.extend_from_slice(b",\"output\":");
            put_labels(out, &output.unwrap_or_default());
            out.extend_from_slice(if keeps { b",\"keep\":true}" } else { b",\"keep\":false}" });
        });
        out.push(b'}');
    }))
}

/// The error if the pool does not exist, or the scrapers that know it do not respond.
fn no_rules(pool: &str, warnings: &[String]) -> ApiError {
    let text = format!("error retrieving scrape config: scrape pool {} not found", promql::quoted(pool.as_bytes()));
    match warnings {
        [] => ApiError::bad_data(text),
        _ => ApiError::unavailable(format!("{text}: {}", warnings.join("; "))),
    }
}

/// Parses a JSON object of strings.
fn parse_labels(json: &[u8]) -> Result<Labels, String> {
    let members: BTreeMap<String, Value> = serde_json::from_slice(json)
        .map_err(|e| if e.is_eof() { "unexpected end of JSON input".to_owned() } else { e.to_string() })?;
    let mut pairs = Vec::with_capacity(members.len());
    for (name, value) in &members {
        let value = value.as_str().ok_or_else(|| format!("the value of {name:?} is not a string"))?;
        pairs.push((name.as_str(), value));
    }
    Labels::from_pairs(pairs).ok_or_else(|| "a label has no name".to_owned())
}

/// Writes a rule with its defaults filled in.
fn put_rule(out: &mut Vec<u8>, rule: &Rule) {
    out.push(b'{');
    if !rule.source_labels().is_empty() {
        out.extend_from_slice(b"\"source_labels\":");
        put_texts(out, rule.source_labels());
        out.push(b',');
    }
    out.extend_from_slice(b"\"separator\":");
    put_text(out, rule.separator());
    put_member(out, "regex", rule.regex());
    if rule.modulus() != 0 {
        out.extend_from_slice(b",\"modulus\":");
        put_uint(out, rule.modulus());
    }
    if !rule.target_label().is_empty() {
        put_member(out, "target_label", rule.target_label());
    }
    put_member(out, "replacement", rule.replacement());
    put_member(out, "action", rule.action().as_str());
    out.push(b'}');
}
