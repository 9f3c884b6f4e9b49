//! Entry points for fuzzing. The first byte selects the settings.

use config::{OtlpConfig, PromotedAttributes};
use model::{DurationMs, PackedLabels, SampleValue, TenantId, TimeRange, TimestampMs};

use crate::{DeltaTotals, Deltas, RequestError, TranslationMemory, TranslationSettings, from_json, translate};

/// Fuzzes a request in protobuf. Its series must have valid labels if it is UTF-8 throughout, and valid histograms.
pub fn fuzz_message(bytes: &[u8]) {
    if let Some((first, message)) = bytes.split_first() {
        drop(check(*first, message, message.is_ascii()));
    }
}

/// Fuzzes a request in JSON. What is accepted must be a valid message.
pub fn fuzz_json(bytes: &[u8]) {
    let Some((first, json)) = bytes.split_first() else { return };
    if let Ok(message) = from_json(json, &mut TranslationMemory::new(&mut grow)) {
        let checked = check(*first, &message, true);
        assert!(matches!(checked, Ok(()) | Err(RequestError::MemoryLimit)), "{checked:?}");
    }
}

fn grow(bytes: usize) -> Option<usize> {
    (bytes <= 16 << 20).then_some(bytes)
}

fn check(choice: u8, message: &[u8], is_text: bool) -> Result<(), RequestError> {
    let bit = |n: u8| choice >> n & 1 == 1;
    let config = OtlpConfig {
        promoted: if bit(0) { PromotedAttributes::AllBut(Vec::new()) } else { PromotedAttributes::Only(Vec::new()) },
        escapes_names: !bit(1),
        adds_suffixes: !bit(2),
        keeps_identifying: bit(0),
        custom_buckets: bit(3),
        promotes_scope: bit(0),
        prefixes_underscore: !bit(4),
        keeps_multiple_underscores: !bit(4),
    };
    let accepted = TimeRange::new(TimestampMs(1_700_000_000_000), TimestampMs(1_700_010_000_000));
    let deltas = if bit(6) { Deltas::Stored } else { Deltas::Summed };
    let settings = TranslationSettings {
        config: &config,
        deltas,
        type_and_unit_labels: bit(7),
        lookback: DurationMs::mins(5),
        accepted,
    };
    let mut samples = translate(message, settings, &mut TranslationMemory::new(&mut grow))?;
    DeltaTotals::new(limits::Budget::new(limits::MemoryPurpose::Deltas, 1 << 20)).add(
        &mut samples,
        &TenantId::anonymous(),
        accepted,
        accepted.mint,
        &mut TranslationMemory::new(&mut grow),
    )?;
    for row in &samples.rows {
        let mut packed = Vec::new();
        row.pack(&samples.text, &mut packed);
        let name = PackedLabels::check(&packed).map(|labels| labels.to_labels().metric_name().is_some());
        assert!(name.unwrap_or(!is_text), "{}", String::from_utf8_lossy(&packed));
        if let Some(SampleValue::Histogram(histogram)) = &row.value {
            assert!(histogram.is_stale() || histogram.validate().is_ok(), "{histogram:?}");
        }
    }
    Ok(())
}
