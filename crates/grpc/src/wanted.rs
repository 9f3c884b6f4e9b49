//! Carries the filters of requests for targets, their metadata and rules in the fields of a request. A node of 0.9
//! ignores them, so the querier applies each filter again.

use model::Matcher;
use proto::v1::{RequestFields, WantedMetadata, WantedRules, WantedTargets};
use role_api::{RuleFilter, RuleGroupKey};
use target_status::{DroppedSelection, ScraperRequest};
use tonic::Status;

use crate::MESSAGE_BYTES_MAX;
use crate::record::encode;
use crate::service::AdmittedCall;

/// A longer filter is left to the querier, so that it never makes a request too large.
const BYTES_MAX: usize = MESSAGE_BYTES_MAX / 4;

fn count(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// The parts of a request that its query lacks.
pub(crate) fn of_scraper(request: &ScraperRequest) -> RequestFields {
    let mut fields = RequestFields::default();
    match request.clone() {
        ScraperRequest::Targets(wanted) if wanted.health.len() <= BYTES_MAX => {
            let DroppedSelection { search, terms, limit, by_labels } = wanted.dropped_selection;
            fields.targets = Some(Box::new(WantedTargets {
                health: wanted.health,
                without_discovered_labels: wanted.without_discovered_labels,
                dropped_search: search,
                dropped_terms: terms,
                dropped_limit: limit.map(|limit| limit as u64),
                dropped_by_labels: by_labels,
            }));
        }
        ScraperRequest::Metadata(wanted) if wanted.match_target.as_ref().map_or(0, String::len) <= BYTES_MAX => {
            let limit = wanted.limit.map(|limit| limit as u64);
            fields.metadata = Some(Box::new(WantedMetadata { match_target: wanted.match_target, limit }));
        }
        _ => {}
    }
    fields
}

/// The inverse of [`of_scraper`].
pub(crate) fn add_to_scraper_request(request: &mut ScraperRequest, fields: RequestFields) {
    match (request, fields.targets, fields.metadata) {
        (ScraperRequest::Targets(wanted), Some(sent), _) => {
            wanted.health = sent.health;
            wanted.without_discovered_labels = sent.without_discovered_labels;
            wanted.dropped_selection = DroppedSelection {
                search: sent.dropped_search,
                terms: sent.dropped_terms,
                limit: sent.dropped_limit.map(count),
                by_labels: sent.dropped_by_labels,
            };
        }
        (ScraperRequest::Metadata(wanted), _, Some(sent)) => {
            wanted.match_target = sent.match_target;
            wanted.limit = sent.limit.map(count);
        }
        _ => {}
    }
}

pub(crate) fn of_rules(wanted: RuleFilter) -> RequestFields {
    let matchers = encode(&wanted.matchers);
    let names = [&wanted.rule_names, &wanted.group_names, &wanted.files].into_iter().flatten();
    if matchers.len() + names.map(|name| size_of::<u64>() + name.len()).sum::<usize>() > BYTES_MAX {
        return RequestFields::default();
    }
    let key = |RuleGroupKey { tenant, file, name }| proto::v1::RuleGroupKey { tenant: tenant as u64, file, name };
    let rules = WantedRules {
        rule_names: wanted.rule_names,
        group_names: wanted.group_names,
        files: wanted.files,
        matchers: Some(proto::seal(matchers)),
        without_alerting: wanted.without_alerting,
        without_recording: wanted.without_recording,
        without_inactive: wanted.without_inactive,
        without_alerts: wanted.without_alerts,
        first_group: wanted.first_group.map(key),
        group_limit: wanted.group_limit.map(|limit| limit as u64),
    };
    RequestFields { rules: Some(Box::new(rules)), ..RequestFields::default() }
}

/// The inverse of [`of_rules`].
pub(crate) async fn rules(mut call: AdmittedCall) -> Result<(AdmittedCall, RuleFilter), Status> {
    let Some(sent) = call.request_fields.rules.take() else { return Ok((call, RuleFilter::default())) };
    let (call, matchers) = call.decode_matchers::<Vec<Vec<Matcher>>>(proto::open(sent.matchers, BYTES_MAX)?).await?;
    let key = |proto::v1::RuleGroupKey { tenant, file, name }| RuleGroupKey { tenant: count(tenant), file, name };
    let wanted = RuleFilter {
        rule_names: sent.rule_names,
        group_names: sent.group_names,
        files: sent.files,
        matchers,
        without_alerting: sent.without_alerting,
        without_recording: sent.without_recording,
        without_inactive: sent.without_inactive,
        without_alerts: sent.without_alerts,
        first_group: sent.first_group.map(key),
        group_limit: sent.group_limit.map(count),
    };
    Ok((call, wanted))
}
