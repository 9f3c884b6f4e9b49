//! Carries the empty selectors and diagnoses of rules. They are not part of the record of a rule, which released
//! versions read.
//!
//! A querier requests them with a header. A ruler that knows the header starts its reply with `false` instead of
//! `true`, and sends a [`FullStatus`]. Version 0.5 neither sends nor reads its last part.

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

/// What a querier can read besides the records.
#[derive(Clone, Copy)]
pub(crate) enum Extras {
    EmptySelectors,
    /// Diagnoses and empty selectors.
    Diagnoses,
}

pub(crate) fn with_header<M>(mut request: Request<M>) -> Request<M> {
    request.metadata_mut().insert(HEADER, MetadataValue::from_static("2"));
    request
}

impl Extras {
    pub(crate) fn from_request<M>(request: &Request<M>) -> Option<Extras> {
        let version = request.metadata().get(HEADER)?;
        Some(if version == "1" { Extras::EmptySelectors } else { Extras::Diagnoses })
    }

    pub(crate) fn encode(self, status: Vec<RulerStatus>) -> Bytes {
        let rules = status.iter().flat_map(|status| &status.groups).flat_map(|group| &group.rules);
        let empty: Vec<_> = rules.clone().map(|rule| rule.empty_selectors.clone()).collect();
        let diagnoses: Vec<_> = rules.map(|rule| rule.diagnosis.clone()).collect();
        match self {
            Extras::EmptySelectors => encode(&(status, empty)),
            Extras::Diagnoses => encode(&(status, empty, diagnoses)),
        }
    }
}

pub(crate) fn decode_extended(bytes: &Bytes) -> Result<Vec<RulerStatus>, DecodeError> {
    let without_diagnoses = |_| decode(bytes).map(|(status, empty)| (status, empty, Vec::new()));
    let (mut status, empty, diagnoses): FullStatus = decode(bytes).or_else(without_diagnoses)?;
    let groups = status.iter_mut().flat_map(|status| &mut status.groups);
    let mut diagnoses = diagnoses.into_iter();
    for (rule, empty) in groups.flat_map(|group| &mut Arc::make_mut(group).rules).zip(empty) {
        rule.empty_selectors = empty;
        rule.diagnosis = diagnoses.next().flatten();
    }
    Ok(status)
}
