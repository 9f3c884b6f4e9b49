//! The frames with the metadata and the exemplars of a tenant.

use std::collections::BTreeMap;

use model::{Exemplar, Metadata, MetricType, TenantId, TimestampMs};

use super::frames::{Fields, put_bytes, put_count};
use crate::tenant::Tenant;

const TYPES: [MetricType; 8] = [
    MetricType::Unknown,
    MetricType::Counter,
    MetricType::Gauge,
    MetricType::Histogram,
    MetricType::GaugeHistogram,
    MetricType::Summary,
    MetricType::Info,
    MetricType::StateSet,
];

pub(super) fn put_metadata(out: &mut Vec<u8>, tenant: &TenantId, metadata: &BTreeMap<String, Metadata>) {
    put_bytes(out, tenant.as_str().as_bytes());
    put_count(out, metadata.len());
    for (name, m) in metadata {
        let known = TYPES.iter().position(|t| *t == m.metric_type);
        out.push(u8::try_from(known.unwrap_or(0)).expect("eight types"));
        for text in [name, &m.help, &m.unit] {
            put_bytes(out, text.as_bytes());
        }
    }
}

pub(super) fn read_metadata(f: &mut Fields<'_>, tenant: &Tenant) -> Option<()> {
    let mut metadata = tenant.metadata.lock();
    for _ in 0..f.u32()? {
        let [code] = f.array()?;
        let metric_type = *TYPES.get(usize::from(code))?;
        let name = f.text()?.to_owned();
        let help = f.text()?.to_owned();
        let unit = f.text()?.to_owned();
        metadata.insert(name, Metadata { metric_type, help, unit }, usize::MAX);
    }
    Some(())
}

pub(super) fn put_exemplars(out: &mut Vec<u8>, id: &TenantId, tenant: &Tenant) {
    let ring = tenant.exemplars.lock();
    put_bytes(out, id.as_str().as_bytes());
    put_count(out, ring.len());
    for (series, labels, e) in ring.iter() {
        out.extend_from_slice(&series.0.to_le_bytes());
        put_bytes(out, labels.as_packed());
        out.extend_from_slice(&e.timestamp.map_or(0, |t| t.0).to_le_bytes());
        out.extend_from_slice(&e.value.to_bits().to_le_bytes());
        put_bytes(out, e.labels.as_packed());
    }
}

pub(super) fn read_exemplars(f: &mut Fields<'_>, tenant: &Tenant, exemplars_max: usize) -> Option<()> {
    let mut ring = tenant.exemplars.lock();
    for _ in 0..f.u32()? {
        let id = f.id()?;
        let labels = f.labels()?;
        let t = f.i64()?;
        let bits = f.u64()?;
        let timestamp = Some(TimestampMs(t));
        let value = f64::from_bits(bits);
        let exemplar = Exemplar { labels: f.labels()?, value, timestamp };
        ring.add(id, &labels, exemplar, exemplars_max);
    }
    Some(())
}
