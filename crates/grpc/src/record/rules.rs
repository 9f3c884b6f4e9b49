//! The state of rules and alerts.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::DecodeError;
use cluster::codec::Encoder;
use model::{DurationMs, Labels, TimestampMs};
use role_api::{AlertmanagerUrls, RulerStatus, RulesApiRequest, RulesApiResponse};
use rule_status::{
    Alert, AlertState, AlertingStatus, Diagnosis, DiagnosisReason, EmptySelector, EvaluationTiming, GroupStatus,
    QueryFix, RuleHealth, RuleStatus, TimeNs,
};

use super::{RecordSource, WireRecord, impossible};

/// Declares how the fields of a type are encoded, in this order. Those after a semicolon are not encoded.
macro_rules! fields {
    ($($type:ty { $($field:ident: $as:ty),+ $(,)? $(; $($skipped:ident),+)? })*) => {$(
        impl WireRecord for $type {
            const BYTES_MIN: usize = 0 $(+ <$as as WireRecord>::BYTES_MIN)+;

            fn put(&self, out: &mut Encoder) {
                $(WireRecord::put(&self.$field, out);)+
            }

            fn get(from: &mut RecordSource<'_>) -> Result<$type, DecodeError> {
                $(let $field = <$as as WireRecord>::get(from)?;)+
                Ok(Self { $($field),+ $($(, $skipped: Default::default())+)? })
            }
        }
    )*};
}

fields! {
    RulesApiRequest { method: String, path: String, origin: Option<String>, body: String }
    RulesApiResponse { status: u32, content_type: String, body: String }
    role_api::TenantStatus {
        tenant: model::TenantId, series: u64, exemplars: u64, metadata: u64, rejected: Vec<role_api::RejectedMetric>,
    }
    role_api::RejectedMetric {
        job: String, metric: String, label: String, series: u64, rejections: u64, last_rejected: model::TimestampMs, why: String,
    }
    RulerStatus { groups: Vec<Arc<GroupStatus>>, alertmanagers: AlertmanagerUrls; loaded_groups }
    AlertmanagerUrls { active: Vec<String>, dropped: Vec<String> }
    GroupStatus {
        file: String, name: String, interval: DurationMs, limit: i64, timing: Option<EvaluationTiming>, rules: Vec<RuleStatus>;
        source_tenants
    }
    RuleStatus {
        name: String, query: Arc<str>, labels: BTreeMap<String, String>, health: RuleHealth, last_error: Option<String>,
        timing: Option<EvaluationTiming>, alerting: Option<AlertingStatus>; empty_selectors, diagnosis
    }
    EmptySelector { selector: Arc<str>, since: TimestampMs, has_matched: bool }
    Diagnosis { at: TimestampMs, reasons: Vec<DiagnosisReason> }
    DiagnosisReason { kind: String, all_is_well: bool, text: String, code: String, from: usize, to: usize, fixes: Vec<QueryFix> }
    QueryFix { text: String, expression: Option<String>, time: Option<TimestampMs> }
    AlertingStatus {
        for_duration: DurationMs, keep_firing_for: DurationMs, annotations: BTreeMap<String, String>, alerts: Vec<Alert>,
    }
    Alert {
        labels: Labels, annotations: Arc<BTreeMap<String, String>>, value: f64, state: AlertState, active_at: TimeNs,
        fired_at: Option<TimeNs>, keep_firing_since: Option<TimeNs>, resolved_at: Option<TimeNs>,
        last_sent_at: Option<TimeNs>; delivery, held_because
    }
    EvaluationTiming { started: TimestampMs, seconds: f64 }
}

impl WireRecord for f64 {
    const BYTES_MIN: usize = 8;

    fn put(&self, out: &mut Encoder) {
        out.u64(self.to_bits());
    }

    fn get(from: &mut RecordSource<'_>) -> Result<f64, DecodeError> {
        from.decoder.u64().map(f64::from_bits)
    }
}

impl WireRecord for DurationMs {
    const BYTES_MIN: usize = 8;

    fn put(&self, out: &mut Encoder) {
        out.i64(self.0);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<DurationMs, DecodeError> {
        from.decoder.i64().map(DurationMs)
    }
}

impl WireRecord for TimeNs {
    const BYTES_MIN: usize = 8;

    fn put(&self, out: &mut Encoder) {
        out.i64(self.0);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<TimeNs, DecodeError> {
        from.decoder.i64().map(TimeNs)
    }
}

impl WireRecord for RuleHealth {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        out.u8(match self {
            RuleHealth::Unknown => 0,
            RuleHealth::Good => 1,
            RuleHealth::Bad => 2,
        });
    }

    fn get(from: &mut RecordSource<'_>) -> Result<RuleHealth, DecodeError> {
        match from.decoder.u8()? {
            0 => Ok(RuleHealth::Unknown),
            1 => Ok(RuleHealth::Good),
            2 => Ok(RuleHealth::Bad),
            found => Err(impossible("a rule's health", found)),
        }
    }
}

impl WireRecord for AlertState {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut Encoder) {
        out.u8(match self {
            AlertState::Inactive => 0,
            AlertState::Pending => 1,
            AlertState::Firing => 2,
        });
    }

    fn get(from: &mut RecordSource<'_>) -> Result<AlertState, DecodeError> {
        match from.decoder.u8()? {
            0 => Ok(AlertState::Inactive),
            1 => Ok(AlertState::Pending),
            2 => Ok(AlertState::Firing),
            found => Err(impossible("an alert's state", found)),
        }
    }
}

impl<R: WireRecord> WireRecord for Arc<R> {
    const BYTES_MIN: usize = R::BYTES_MIN;

    fn put(&self, out: &mut Encoder) {
        R::put(self, out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Arc<R>, DecodeError> {
        R::get(from).map(Arc::new)
    }
}

#[cfg(test)]
mod tests {
    use rule_status::Delivery;

    use super::*;
    use crate::deliveries;
    use crate::empty_selectors::{decode_extended, encode_extended};
    use crate::record::{decode, encode};

    #[test]
    fn the_state_of_rules_reads_back() {
        let annotations = BTreeMap::from([("a".to_owned(), "b".to_owned()), ("c".to_owned(), String::new())]);
        let alert = Alert {
            labels: Labels::from_pairs([("alertname", "A")]).unwrap(),
            annotations: Arc::new(annotations.clone()),
            value: 1.5,
            state: AlertState::Firing,
            active_at: TimeNs(1),
            fired_at: Some(TimeNs(2)),
            keep_firing_since: None,
            resolved_at: None,
            last_sent_at: Some(TimeNs(3)),
            delivery: Default::default(),
            held_because: None,
        };
        let timing = Some(EvaluationTiming { started: TimestampMs(4), seconds: 0.5 });
        let for_duration = DurationMs(5);
        let keep_firing_for = DurationMs(6);
        let alerts = vec![alert];
        let rule = RuleStatus {
            name: "A".to_owned(),
            query: "up == 0".into(),
            labels: annotations.clone(),
            health: RuleHealth::Bad,
            last_error: Some("late".to_owned()),
            timing,
            alerting: Some(AlertingStatus { for_duration, keep_firing_for, annotations, alerts }),
            empty_selectors: Vec::new(),
            diagnosis: None,
        };
        let file = "r.yml".to_owned();
        let name = "g".to_owned();
        let interval = DurationMs(7);
        let group = GroupStatus {
            file,
            name,
            interval,
            limit: -1,
            source_tenants: Vec::new(),
            timing: None,
            rules: vec![rule],
        };
        let alertmanagers = AlertmanagerUrls { active: vec!["http://a".to_owned()], dropped: Vec::new() };
        let status = RulerStatus { groups: vec![Arc::new(group)], alertmanagers, loaded_groups: None };
        let bytes = encode(&status);
        assert_eq!(decode::<RulerStatus>(&bytes).unwrap(), status);
        (0..bytes.len()).for_each(|len| assert!(decode::<RulerStatus>(&bytes.slice(..len)).is_err(), "{len}"));

        let delivery_of =
            |status: &RulerStatus| status.groups[0].rules[0].alerting.as_ref().unwrap().alerts[0].delivery.clone();
        let failed = Delivery::Failed { alertmanager: "a".into(), error: "b".into() };
        for delivery in
            [Delivery::Taken { alertmanager: "a".into() }, failed, Delivery::Dropped, Delivery::NoAlertmanager]
        {
            delivery_of(&status).set(std::time::Instant::now(), delivery.clone());
            let wrapped = deliveries::wrap(deliveries::collect(std::slice::from_ref(&status)), encode(&status));
            let (sent, reply) = deliveries::unwrap(&[wrapped]).unwrap();
            assert_eq!(reply, bytes, "released versions read this record");
            let read = [decode::<RulerStatus>(&reply).unwrap()];
            deliveries::set(&read, sent);
            assert_eq!(delivery_of(&read[0]).get(), Some(delivery));
        }

        let mut held = [status.clone(), status.clone()];
        let mut read = held.clone();
        Arc::make_mut(&mut held[1].groups[0]).rules[0].alerting.as_mut().unwrap().alerts[0].held_because =
            Some("Late.".into());
        assert_eq!(encode(&held[1]), bytes, "released versions read this record");
        crate::held_alerts::set(&mut read, crate::held_alerts::collect(&held));
        assert_eq!(read, held);

        let mut federated = [status.clone(), status.clone()];
        let mut read = federated.clone();
        Arc::make_mut(&mut federated[1].groups[0]).source_tenants = vec![model::TenantId::new("eu").unwrap()];
        assert_eq!(encode(&federated[1]), bytes, "released versions read this record");
        crate::source_tenants::set(&mut read, crate::source_tenants::collect(&federated));
        assert_eq!(read, federated);

        let mut hinted = status.clone();
        let empty = EmptySelector { selector: "up".into(), since: TimestampMs(8), has_matched: true };
        Arc::make_mut(&mut hinted.groups[0]).rules[0].empty_selectors.push(empty);
        assert_eq!(encode(&hinted), bytes, "released versions read this record");
        let mut diagnosed = hinted.clone();
        let fixes = vec![QueryFix { text: "Use b".to_owned(), expression: Some("b".to_owned()), time: None }];
        let [kind, text, code] = ["noMetric", "There is no a.", "a"].map(str::to_owned);
        let reasons = vec![DiagnosisReason { kind, all_is_well: false, text, code, from: 1, to: 2, fixes }];
        let diagnosis = Diagnosis { at: TimestampMs(9), reasons };
        Arc::make_mut(&mut diagnosed.groups[0]).rules[0].diagnosis = Some(Arc::new(diagnosis));
        let all = vec![status.clone(), diagnosed];
        assert_eq!(decode_extended(&encode_extended(all.clone())).unwrap(), all);
    }
}
