//! Reads the fields of a certificate that [`super::clients`] checks. Source: RFC 5280, section 4.1.

use model::TimestampMs;
use rustls::pki_types::SignatureVerificationAlgorithm;

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;

const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const NAME_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 30];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 37, 0];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];
/// The bit `keyCertSign`, in the first byte of the key usage.
const KEY_CERT_SIGN: u8 = 0x04;

pub(crate) struct Certificate<'a> {
    pub(super) is_version_1: bool,
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    pub(super) not_before: TimestampMs,
    pub(super) not_after: TimestampMs,
    /// The whole `SubjectPublicKeyInfo`.
    pub(super) encoded_key: &'a [u8],
    key_algorithm: &'a [u8],
    key: &'a [u8],
    /// The bytes that the issuer has signed.
    signed: &'a [u8],
    signature_algorithm: &'a [u8],
    signature: &'a [u8],
    pub(super) is_authority: bool,
    pub(super) may_issue: bool,
    pub(super) is_for_clients: bool,
    pub(super) has_name_constraints: bool,
    pub(super) has_critical_name_constraints: bool,
    pub(super) has_unknown_critical_extension: bool,
}

/// The unread elements of DER.
struct Elements<'a>(&'a [u8]);

impl<'a> Certificate<'a> {
    /// `None` unless `der` is exactly one certificate of version 1 or 3.
    pub(crate) fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut outer = Elements(Elements(der).last(SEQUENCE)?);
        let signed = outer.encoded(SEQUENCE)?;
        let signature_algorithm = outer.next(SEQUENCE)?;
        let signature = outer.last(BIT_STRING)?.strip_prefix(&[0])?;
        let mut fields = Elements(Elements(signed).last(SEQUENCE)?);
        let version = fields.next(VERSION);
        let _serial_number = fields.next(INTEGER)?;
        if version.is_some_and(|version| version != [INTEGER, 1, 2]) || fields.next(SEQUENCE)? != signature_algorithm {
            return None;
        }
        let issuer = fields.next(SEQUENCE)?;
        let mut validity = Elements(fields.next(SEQUENCE)?);
        let subject = fields.next(SEQUENCE)?;
        let encoded_key = fields.encoded(SEQUENCE)?;
        let mut key = Elements(Elements(encoded_key).last(SEQUENCE)?);
        let mut certificate = Certificate {
            is_version_1: version.is_none(),
            issuer,
            subject,
            not_before: validity.time()?,
            not_after: validity.time()?,
            encoded_key,
            key_algorithm: key.next(SEQUENCE)?,
            key: key.last(BIT_STRING)?.strip_prefix(&[0])?,
            signed,
            signature_algorithm,
            signature,
            is_authority: false,
            // As in Go: version 1 cannot say whether it is an authority.
            may_issue: version.is_none(),
            is_for_clients: true,
            has_name_constraints: false,
            has_critical_name_constraints: false,
            has_unknown_critical_extension: false,
        };
        if version.is_some() && !fields.0.is_empty() {
            certificate.read_extensions(Elements(Elements(fields.next(EXTENSIONS)?).last(SEQUENCE)?))?;
        }
        (fields.0.is_empty() && validity.0.is_empty()).then_some(certificate)
    }

    /// Whether the key of this certificate has signed `other`.
    pub(crate) fn has_issued(
        &self,
        other: &Certificate<'_>,
        supported: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let mut named =
            supported.iter().filter(|algorithm| *algorithm.signature_alg_id() == *other.signature_algorithm);
        self.subject == other.issuer
            && named.any(|algorithm| self.has_signed(*algorithm, other.signed, other.signature))
    }

    pub(super) fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        *algorithm.public_key_alg_id() == *self.key_algorithm
            && algorithm.verify_signature(self.key, message, signature).is_ok()
    }

    fn read_extensions(&mut self, mut extensions: Elements<'_>) -> Option<()> {
        let mut is_authority = false;
        let mut signs_certificates = true;
        while !extensions.0.is_empty() {
            let mut extension = Elements(extensions.next(SEQUENCE)?);
            let id = extension.next(OID)?;
            let is_critical = extension.next(BOOLEAN).is_some_and(|value| value != [0]);
            let value = Elements(extension.last(OCTET_STRING)?);
            match id {
                BASIC_CONSTRAINTS => is_authority = Elements(value.last(SEQUENCE)?).next(BOOLEAN) == Some(&[0xff][..]),
                KEY_USAGE => signs_certificates &= value.last(BIT_STRING)?.get(1)? & KEY_CERT_SIGN != 0,
                EXTENDED_KEY_USAGE => {
                    let mut list = Elements(value.last(SEQUENCE)?);
                    let mut purposes = std::iter::from_fn(|| list.next(OID));
                    self.is_for_clients &= purposes.any(|purpose| [CLIENT_AUTH, ANY_PURPOSE].contains(&purpose));
                }
                SUBJECT_ALT_NAME => {}
                NAME_CONSTRAINTS => {
                    self.has_name_constraints = true;
                    self.has_critical_name_constraints |= is_critical;
                }
                // Places of revocation lists, and policies. Go accepts them as critical.
                [0x55, 0x1d, 31 | 32 | 33 | 36 | 54] => {}
                _ => self.has_unknown_critical_extension |= is_critical,
            }
        }
        self.is_authority = is_authority;
        self.may_issue = is_authority && signs_certificates;
        Some(())
    }
}

impl<'a> Elements<'a> {
    /// The content of the next element. Reads nothing if that has another tag or is malformed.
    fn next(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (length, rest) = match self.0.strip_prefix(&[tag])? {
            [length @ 0..=0x7f, rest @ ..] | [0x81, length @ 0x80..=0xff, rest @ ..] => (usize::from(*length), rest),
            [0x82, high @ 1..=0xff, low, rest @ ..] => (usize::from(u16::from_be_bytes([*high, *low])), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some(content)
    }

    /// The next element with its tag and length.
    fn encoded(&mut self, tag: u8) -> Option<&'a [u8]> {
        let before = self.0;
        self.next(tag)?;
        Some(&before[..before.len() - self.0.len()])
    }

    /// The content of the next element, which nothing may follow.
    fn last(mut self, tag: u8) -> Option<&'a [u8]> {
        self.next(tag).filter(|_| self.0.is_empty())
    }

    fn time(&mut self) -> Option<TimestampMs> {
        let digits = match self.next(UTC_TIME) {
            Some(short) if *short.first()? < b'5' => [&b"20"[..], short].concat(),
            Some(short) => [&b"19"[..], short].concat(),
            None => self.next(GENERALIZED_TIME)?.to_vec(),
        };
        let text = str::from_utf8(&digits).ok().filter(|text| text.is_ascii() && text.len() == 15)?;
        let date = format!("{}-{}-{}", &text[..4], &text[4..6], &text[6..8]);
        model::date::parse(&format!("{date}T{}:{}:{}", &text[8..10], &text[10..12], &text[12..]))
    }
}
