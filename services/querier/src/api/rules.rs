//! The endpoints `rules`, `alerts` and `alertmanagers`. Source: `API.rules` of `web/api/v1/api.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use json::{NO_DATE, put_date, put_int, put_labels, put_list, put_number, put_text, put_tree};
use promql::numbers::format_e;
use promql_engine::Reservation;
use role_api::{RuleFilter, RuleGroupKey};
use rules::{Alert, AlertState, AlertingStatus, EmptySelector, EvaluationTiming, GroupStatus, RuleHealth, RuleStatus};
use sha2::{Digest, Sha256};

use super::Api;
use super::error::ApiError;
use super::form::Form;
use super::response::{ApiResponse, ApiResult};
use super::{held, params, reasons};
use crate::{AlertmanagerUrls, RulerStatus, WithWarnings};

/// The JSON of a rule, and of an alert, without their texts.
const RULE_BYTES: usize = 400;
const ALERT_BYTES: usize = 200;

#[derive(Clone)]
struct TenantGroup {
    /// Position among the caller's tenants.
    tenant_index: usize,
    /// The name of the tenant, if the request reads several.
    tenant: Option<String>,
    group: Arc<GroupStatus>,
}

/// The state of the rules of each of the caller's tenants, and its memory.
async fn status(
    api: &Api,
    form: &Form,
    wanted: RuleFilter,
) -> Result<(WithWarnings<Vec<RulerStatus>>, Reservation), ApiError> {
    let source = api.sources.rules.as_ref().ok_or_else(|| ApiError::missing("rules"))?;
    let limits = api.reply_limits(&form.caller);
    let status = source.status(form.caller.tenants(), wanted, limits.clone()).await;
    Ok((status, limits.into_memory()?))
}

/// The caller's groups, sorted by tenant, file and name, and their memory.
async fn groups(
    api: &Api,
    form: &Form,
    wanted: RuleFilter,
) -> Result<(WithWarnings<Vec<TenantGroup>>, Reservation), ApiError> {
    let (WithWarnings { value, warnings }, memory) = status(api, form, wanted).await?;
    let tenants = form.caller.tenants();
    let file = api.evaluator.tenants().current();
    let groups = tenants.iter().zip(value).enumerate().flat_map(|(tenant_index, (tenant, status))| {
        let tenant = form.caller.is_cross_tenant().then(|| file.name(tenant).to_owned());
        status.groups.into_iter().map(move |group| TenantGroup { tenant_index, tenant: tenant.clone(), group })
    });
    Ok((WithWarnings { value: groups.collect(), warnings }, memory))
}

/// The filter of a request for rules.
struct Filter {
    rules: RuleFilter,
    /// Maximum number of groups in a response.
    group_limit: Option<usize>,
    /// Identifies the first group of the response.
    token: String,
}

impl Filter {
    async fn from_form(api: &Api, form: &Form) -> Result<Filter, ApiError> {
        let all = |name: &str| form.all(name).map(|value| String::from_utf8_lossy(value).into_owned()).collect();
        let url = |name: &str| String::from_utf8_lossy(form.url_get(name)).into_owned();
        let matchers = params::matcher_sets(api, form, ApiError::bad_data).await?;
        let kind = url("type").to_lowercase();
        if !matches!(kind.as_str(), "" | "alert" | "record") {
            let problem = format!("not supported value {}", promql::quoted(kind.as_bytes()));
            return Err(ApiError::parameter("type", problem));
        }
        let without_alerts = parse_exclude_alerts(&url("exclude_alerts"))?;
        let group_limit = group_limit(&url("group_limit"))?;
        let token = url("group_next_token");
        if !token.is_empty() && group_limit.is_none() {
            let problem = "group_limit needs to be present in order to paginate over the groups";
            return Err(ApiError::parameter("group_next_token", problem));
        }
        let rules = RuleFilter {
            rule_names: all("rule_name[]"),
            group_names: all("rule_group[]"),
            files: all("file[]"),
            matchers,
            without_alerting: kind == "record",
            without_recording: kind == "alert",
            without_inactive: false,
            without_alerts,
            first_group: None,
            // The token names the group after the last one.
            group_limit: group_limit.map(|limit| limit + 1),
        };
        Ok(Filter { rules, group_limit, token })
    }

    /// The position of the first group of the response.
    fn start(&self, groups: &[TenantGroup]) -> Result<usize, ApiError> {
        match self.token.as_str() {
            "" => Ok(0),
            token => groups.iter().position(|group| token_of(group) == token).ok_or_else(|| {
                let problem = format!("invalid group_next_token '{token}'. were rule groups changed?");
                ApiError::parameter("group_next_token", problem)
            }),
        }
    }
}

fn parse_exclude_alerts(text: &str) -> Result<bool, ApiError> {
    match model::parse_bool(text.as_bytes()) {
        Some(value) => Ok(value),
        None if text.is_empty() => Ok(false),
        None => {
            let quoted = promql::quoted(text.as_bytes());
            let problem =
                format!("error converting exclude_alerts: strconv.ParseBool: parsing {quoted}: invalid syntax");
            Err(ApiError::parameter("exclude_alerts", problem))
        }
    }
}

/// A 32-bit integer in Go's syntax.
fn group_limit(text: &str) -> Result<Option<usize>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let limit = match text.parse::<i32>() {
        Ok(limit) => limit,
        Err(_) => {
            let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
            let reason = if is_number { "value out of range" } else { "invalid syntax" };
            let quoted = promql::quoted(text.as_bytes());
            let problem =
                format!("group_limit needs to be a valid number: strconv.ParseInt: parsing {quoted}: {reason}");
            return Err(ApiError::parameter("group_limit", problem));
        }
    };
    match usize::try_from(limit) {
        Ok(limit) if limit > 0 => Ok(Some(limit)),
        _ => Err(ApiError::parameter("group_limit", "group_limit needs to be greater than 0")),
    }
}

/// The `group_next_token` that identifies a group.
fn token_of(TenantGroup { tenant, group, .. }: &TenantGroup) -> String {
    let tenant = tenant.as_ref().map(|tenant| format!("{tenant};")).unwrap_or_default();
    let hash = Sha256::digest(format!("{tenant}{};{}", group.file, group.name));
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) async fn rules(api: &Api, form: &Form) -> ApiResult {
    let mut filter = Filter::from_form(api, form).await?;
    if !filter.token.is_empty() {
        // A token is a hash, so only the ruler of its group could tell where the page starts.
        let (WithWarnings { value: names, .. }, _memory) = groups(api, form, RuleFilter::none()).await?;
        let TenantGroup { tenant_index, group, .. } = &names[filter.start(&names)?];
        filter.rules.first_group =
            Some(RuleGroupKey { tenant: *tenant_index, file: group.file.clone(), name: group.name.clone() });
    }
    let (WithWarnings { value: groups, warnings }, memory) = groups(api, form, filter.rules.clone()).await?;
    let first = filter.start(&groups)?;
    let with_alerts = !filter.rules.without_alerts;
    // Each group with the positions of its rules.
    let mut shown: Vec<(TenantGroup, Vec<usize>)> = Vec::new();
    let mut bytes = 0;
    let mut next = None;
    for group in groups[first..].iter().filter(|of| filter.rules.matches_group(&of.group)) {
        let all = &group.group.rules;
        let rules = Vec::from_iter((0..all.len()).filter(|at| filter.rules.matches_rule(&all[*at])));
        if rules.is_empty() {
            continue;
        }
        if filter.group_limit == Some(shown.len()) {
            next = Some(token_of(group));
            break;
        }
        bytes += rules.iter().map(|at| rule_bytes(&all[*at], with_alerts)).sum::<usize>();
        bytes += group.group.source_tenants.iter().map(|name| name.as_str().len() + "\"\",".len()).sum::<usize>();
        shown.push((group.clone(), rules));
    }
    let put = move |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"groups\":");
        put_list(out, b"[]", &shown, |out, (group, rules)| put_group(out, group, rules, with_alerts));
        if let Some(next) = &next {
            put_member(out, "groupNextToken", next);
        }
        out.push(b'}');
    };
    held::estimated_in(api, memory, bytes, warnings, put).await
}

pub(crate) async fn alerts(api: &Api, form: &Form) -> ApiResult {
    let wanted = RuleFilter { without_recording: true, without_inactive: true, ..RuleFilter::default() };
    let (WithWarnings { value: groups, warnings }, memory) = groups(api, form, wanted).await?;
    match form.get("only") {
        b"" => {}
        b"count" => {
            let firing = alerts_of(&groups).filter(|(_, alert)| alert.state == AlertState::Firing).count();
            let put = move |out: &mut Vec<u8>| put_tree(out, &serde_json::json!({ "firing": firing }));
            return held::estimated_in(api, memory, 0, warnings, put).await;
        }
        _ => return Err(ApiError::parameter("only", "expected count")),
    }
    let bytes = alerts_of(&groups).map(|(_, alert)| alert_bytes(alert)).sum();
    let put = move |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"alerts\":");
        put_list(out, b"[]", alerts_of(&groups), |out, (tenant, alert)| put_alert(out, tenant, alert));
        out.push(b'}');
    };
    held::estimated_in(api, memory, bytes, warnings, put).await
}

fn alerts_of(groups: &[TenantGroup]) -> impl Iterator<Item = (Option<&str>, &Alert)> {
    groups.iter().flat_map(|TenantGroup { tenant, group, .. }| {
        let alerts = group.rules.iter().filter_map(|rule| rule.alerting.as_ref()).flat_map(|rule| &rule.alerts);
        alerts.map(move |alert| (tenant.as_deref(), alert))
    })
}

fn rule_bytes(rule: &RuleStatus, with_alerts: bool) -> usize {
    let of_alerting = |alerting: &AlertingStatus| {
        let alerts: usize = if with_alerts { alerting.alerts.iter().map(alert_bytes).sum() } else { 0 };
        map_bytes(&alerting.annotations) + alerts
    };
    RULE_BYTES
        + rule.name.len()
        + rule.query.len()
        + map_bytes(&rule.labels)
        + rule.empty_selectors.iter().map(|empty| ALERT_BYTES + empty.selector.len()).sum::<usize>()
        + rule.diagnosis.as_ref().map_or(0, |diagnosis| reasons::json_bytes(&diagnosis.reasons))
        + rule.alerting.as_ref().map_or(0, of_alerting)
}

fn alert_bytes(alert: &Alert) -> usize {
    ALERT_BYTES + super::delivery::bytes(alert) + alert.labels.as_packed().len() + map_bytes(&alert.annotations)
}

pub(super) fn map_bytes(map: &BTreeMap<String, String>) -> usize {
    map.iter().map(|(name, value)| name.len() + value.len() + r#""":"","#.len()).sum()
}

pub(crate) async fn alertmanagers(api: &Api, form: &Form) -> ApiResult {
    let (WithWarnings { value, warnings }, _memory) = status(api, form, RuleFilter::none()).await?;
    let mut active = Vec::new();
    let mut dropped = Vec::new();
    for RulerStatus { alertmanagers, .. } in value {
        let AlertmanagerUrls { active: own_active, dropped: own_dropped } = alertmanagers;
        // Tenants may share Alertmanagers.
        for (all, mut own) in [(&mut active, own_active), (&mut dropped, own_dropped)] {
            own.retain(|url| !all.contains(url));
            all.extend(own);
        }
    }
    Ok(ApiResponse::with_warnings(warnings, |out| {
        let put_url = |out: &mut Vec<u8>, url: &String| {
            out.extend_from_slice(b"{\"url\":");
            put_text(out, url);
            out.push(b'}');
        };
        out.extend_from_slice(b"{\"activeAlertmanagers\":");
        put_list(out, b"[]", &active, put_url);
        out.extend_from_slice(b",\"droppedAlertmanagers\":");
        put_list(out, b"[]", &dropped, put_url);
        out.push(b'}');
    }))
}

fn put_group(out: &mut Vec<u8>, TenantGroup { tenant, group, .. }: &TenantGroup, rules: &[usize], with_alerts: bool) {
    out.extend_from_slice(b"{\"name\":");
    put_text(out, &group.name);
    put_member(out, "file", &group.file);
    if let Some(tenant) = tenant {
        put_member(out, "tenant", tenant);
    }
    out.extend_from_slice(b",\"rules\":");
    put_list(out, b"[]", rules, |out, at| put_rule(out, &group.rules[*at], with_alerts));
    out.extend_from_slice(b",\"interval\":");
    put_number(out, group.interval.as_secs_f64());
    out.extend_from_slice(b",\"limit\":");
    put_int(out, group.limit);
    put_timing(out, group.timing);
    if !group.source_tenants.is_empty() {
        out.extend_from_slice(b",\"sourceTenants\":");
        put_list(out, b"[]", &group.source_tenants, |out, name| put_text(out, name.as_str()));
    }
    out.push(b'}');
}

fn put_rule(out: &mut Vec<u8>, rule: &RuleStatus, with_alerts: bool) {
    out.push(b'{');
    if let Some(alerting) = &rule.alerting {
        out.extend_from_slice(b"\"state\":");
        // Alerts that were restored after a restart or failover keep their state.
        let is_unknown = rule.health == RuleHealth::Unknown && alerting.alerts.is_empty();
        put_text(out, if is_unknown { "unknown" } else { alerting.state().as_str() });
        out.push(b',');
    }
    out.extend_from_slice(b"\"name\":");
    put_text(out, &rule.name);
    put_member(out, "query", &rule.query);
    if let Some(AlertingStatus { for_duration, keep_firing_for, .. }) = &rule.alerting {
        out.extend_from_slice(b",\"duration\":");
        put_number(out, for_duration.as_secs_f64());
        out.extend_from_slice(b",\"keepFiringFor\":");
        put_number(out, keep_firing_for.as_secs_f64());
    }
    out.extend_from_slice(b",\"labels\":");
    put_map(out, &rule.labels);
    if let Some(alerting) = &rule.alerting {
        out.extend_from_slice(b",\"annotations\":");
        put_map(out, &alerting.annotations);
        out.extend_from_slice(b",\"alerts\":");
        if with_alerts {
            put_list(out, b"[]", &alerting.alerts, |out, alert| put_alert(out, None, alert));
        } else {
            out.extend_from_slice(b"null");
        }
    }
    put_member(out, "health", rule.health.as_str());
    if let Some(error) = &rule.last_error {
        put_member(out, "lastError", error);
    }
    if !rule.empty_selectors.is_empty() {
        out.extend_from_slice(b",\"emptySelectors\":");
        put_list(out, b"[]", &rule.empty_selectors, put_empty_selector);
    }
    if let Some(diagnosis) = &rule.diagnosis {
        out.extend_from_slice(b",\"diagnosis\":");
        let at = model::date::format(diagnosis.at);
        put_tree(out, &serde_json::json!({"at": at, "reasons": reasons::as_json(&diagnosis.reasons)}));
    }
    put_timing(out, rule.timing);
    put_member(out, "type", if rule.alerting.is_some() { "alerting" } else { "recording" });
    out.push(b'}');
}

fn put_empty_selector(out: &mut Vec<u8>, empty: &EmptySelector) {
    out.extend_from_slice(b"{\"selector\":");
    put_text(out, &empty.selector);
    put_member(out, "since", &model::date::format(empty.since));
    out.extend_from_slice(if empty.has_matched { b",\"hasMatched\":true}" } else { b",\"hasMatched\":false}" });
}

fn put_alert(out: &mut Vec<u8>, tenant: Option<&str>, alert: &Alert) {
    out.extend_from_slice(b"{\"labels\":");
    put_labels(out, &alert.labels);
    out.extend_from_slice(b",\"annotations\":");
    put_map(out, &alert.annotations);
    put_member(out, "state", alert.state.as_str());
    put_member(out, "activeAt", &model::date::format_ns(alert.active_at.0));
    // A pending alert has this time while it is held.
    if let Some(since) = alert.keep_firing_since.filter(|_| alert.fired_at.is_some()) {
        put_member(out, "keepFiringSince", &model::date::format_ns(since.0));
    }
    if let Some(reason) = &alert.held_because {
        put_member(out, "heldBecause", reason);
    }
    put_member(out, "value", &format_e(alert.value));
    super::delivery::put(out, alert);
    if let Some(tenant) = tenant {
        put_member(out, "tenant", tenant);
    }
    out.push(b'}');
}

fn put_timing(out: &mut Vec<u8>, timing: Option<EvaluationTiming>) {
    out.extend_from_slice(b",\"evaluationTime\":");
    put_number(out, timing.map_or(0.0, |timing| timing.seconds));
    out.extend_from_slice(b",\"lastEvaluation\":");
    match timing {
        Some(timing) => put_date(out, timing.started),
        None => out.extend_from_slice(NO_DATE),
    }
}

pub(super) fn put_map(out: &mut Vec<u8>, map: &BTreeMap<String, String>) {
    put_list(out, b"{}", map, |out, (name, value)| {
        put_text(out, name);
        out.push(b':');
        put_text(out, value);
    });
}

/// Writes `,"name":"value"`.
pub(super) fn put_member(out: &mut Vec<u8>, name: &str, value: &str) {
    out.push(b',');
    put_text(out, name);
    out.push(b':');
    put_text(out, value);
}

#[cfg(test)]
mod tests {
    use model::{DurationMs, Labels};
    use rules::TimeNs;

    use super::*;

    #[test]
    fn an_alerting_rule_is_unknown_until_its_first_evaluation() {
        let restored = Alert::new(Labels::empty(), Default::default(), 0.0, TimeNs(0));
        for (health, alerts, expected) in [
            (RuleHealth::Unknown, vec![], "unknown"),
            (RuleHealth::Good, vec![], "inactive"),
            (RuleHealth::Unknown, vec![restored], "pending"),
        ] {
            let (for_duration, keep_firing_for) = (DurationMs(0), DurationMs(0));
            let rule = RuleStatus {
                name: "A".to_owned(),
                query: "up".into(),
                labels: Default::default(),
                health,
                last_error: None,
                timing: None,
                alerting: Some(AlertingStatus {
                    for_duration,
                    keep_firing_for,
                    annotations: Default::default(),
                    alerts,
                }),
                empty_selectors: Vec::new(),
                diagnosis: None,
            };
            let mut out = Vec::new();
            put_rule(&mut out, &rule, false);
            assert!(out.starts_with(format!(r#"{{"state":"{expected}""#).as_bytes()), "{expected}");
        }
    }
}
