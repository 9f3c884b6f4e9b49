//! The empty selectors of rules are no part of the record of a rule, which released versions read.
//!
//! A querier asks for them with a header. A ruler that knows it starts its reply with `false` instead of `true`, and
//! sends a [`FullStatus`].

use std::sync::Arc;

use role_api::RulerStatus;
use rule_status::EmptySelector;
use tonic::Request;
use tonic::metadata::MetadataValue;

const HEADER: &str = "narthex-empty-selectors";

/// The status of each tenant, and the empty selectors of each of its rules in their order.
pub(crate) type FullStatus = (Vec<RulerStatus>, Vec<Vec<EmptySelector>>);

pub(crate) fn asking<M>(mut request: Request<M>) -> Request<M> {
    request.metadata_mut().insert(HEADER, MetadataValue::from_static("1"));
    request
}

pub(crate) fn are_wanted<M>(request: &Request<M>) -> bool {
    request.metadata().contains_key(HEADER)
}

pub(crate) fn split(status: Vec<RulerStatus>) -> FullStatus {
    let rules = status.iter().flat_map(|status| &status.groups).flat_map(|group| &group.rules);
    let empty = rules.map(|rule| rule.empty_selectors.clone()).collect();
    (status, empty)
}

pub(crate) fn join((mut status, empty): FullStatus) -> Vec<RulerStatus> {
    let groups = status.iter_mut().flat_map(|status| &mut status.groups);
    for (rule, empty) in groups.flat_map(|group| &mut Arc::make_mut(group).rules).zip(empty) {
        rule.empty_selectors = empty;
    }
    status
}
