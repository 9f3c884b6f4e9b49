//! Reads the end of a certificate's validity (RFC 5280, section 4.1), which rustls checks but does not return.

use model::TimestampMs;

const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;

/// `None` if the bytes are no certificate in DER.
pub(super) fn expires_at(der: &[u8]) -> Option<TimestampMs> {
    let (_, certificate) = elements(der).next()?;
    let (_, signed) = elements(certificate).next()?;
    // The serial number, the algorithm and the issuer come first.
    let (_, validity) = elements(signed).filter(|(tag, _)| *tag != VERSION).nth(3)?;
    let (tag, time) = elements(validity).nth(1)?;
    let time = std::str::from_utf8(time).ok()?;
    let century = match tag {
        UTC_TIME if time < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let time = format!("{century}{time}");
    let [month, day, hour, minute, second] = [4, 6, 8, 10, 12].map(|at| time.get(at..at + 2));
    model::date::parse(&format!("{}-{}-{}T{}:{}:{}Z", time.get(..4)?, month?, day?, hour?, minute?, second?))
}

/// The tags and contents of consecutive elements.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        let (digits, rest) = rest.split_at_checked(usize::from(first.saturating_sub(0x80)))?;
        let long = digits.iter().fold(0, |length, digit| (length << 8) | usize::from(*digit));
        let (content, rest) = rest.split_at_checked(if digits.is_empty() { usize::from(first) } else { long })?;
        der = rest;
        Some((tag, content))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_time_are_read_and_a_truncated_certificate_has_none() {
        for year in [1999, 2049, 2050] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 3, 4);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let der: &[u8] = certificate.der();
            assert_eq!(model::date::format(expires_at(der).unwrap()), format!("{year}-03-04T00:00:00Z"));
            assert!((0..der.len()).all(|end| expires_at(&der[..end]).is_none()));
        }
    }
}
