//! Carries the empty selectors and diagnoses of rules. They are not part of the record of a rule, which released
//! versions read.
//!
//! Rulers of version 0.9 send them only if the request has a header.

use std::sync::Arc;

use bytes::Bytes;
use cluster::DecodeError;
use role_api::RulerStatus;
use rule_status::{Diagnosis, EmptySelector};
use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::record::{decode, encode};

const HEADER: &str = "narthex-empty-selectors";

/// The status of each tenant, and the empty selectors and the diagnosis of each of its rules in their order.
pub(crate) type FullStatus = (Vec<RulerStatus>, Vec<Vec<EmptySelector>>, Vec<Option<Arc<Diagnosis>>>);

pub(crate) fn with_header<M>(mut request: Request<M>) -> Request<M> {
    request.metadata_mut().insert(HEADER, MetadataValue::from_static("2"));
    request
}

pub(crate) fn encode_extended(status: Vec<RulerStatus>) -> Bytes {
    let rules = status.iter().flat_map(|status| &status.groups).flat_map(|group| &group.rules);
    let empty: Vec<_> = rules.clone().map(|rule| rule.empty_selectors.clone()).collect();
    let diagnoses: Vec<_> = rules.map(|rule| rule.diagnosis.clone()).collect();
    encode(&(status, empty, diagnoses))
}

pub(crate) fn decode_extended(bytes: &Bytes) -> Result<Vec<RulerStatus>, DecodeError> {
    let (mut status, empty, diagnoses): FullStatus = decode(bytes)?;
    let groups = status.iter_mut().flat_map(|status| &mut status.groups);
    let mut diagnoses = diagnoses.into_iter();
    for (rule, empty) in groups.flat_map(|group| &mut Arc::make_mut(group).rules).zip(empty) {
        rule.empty_selectors = empty;
        rule.diagnosis = diagnoses.next().flatten();
    }
    Ok(status)
}
