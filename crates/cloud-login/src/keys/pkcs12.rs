//! The keys and certificates of a PKCS #12 file (RFC 7292). Its MAC is not verified: the file is the operator's own, and
//! decryption detects a wrong password.

use super::der::{elements, fields, first};
use super::encryption::{decrypt, decrypt_pkcs8};
use super::{KeyError, KeyFile};

/// Object identifiers, as DER content.
const ENCRYPTED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x06";
const BAG_TYPES: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01";

pub(super) fn parse(bytes: &[u8], password: &str) -> Result<KeyFile, KeyError> {
    let [_version, authenticated_safe] = fields(first(bytes)?)?;
    let [_type, content] = fields(authenticated_safe)?;
    let mut file = KeyFile::default();
    for content_info in elements(first(first(content)?)?)? {
        let [content_type, content] = fields(content_info)?;
        let bags = if content_type == ENCRYPTED_DATA {
            let [_version, encrypted] = fields(first(content)?)?;
            let [_type, algorithm, data] = fields(encrypted)?;
            decrypt(algorithm, data, password)?
        } else {
            first(content)?.to_vec()
        };
        for bag in elements(first(&bags)?)? {
            let [bag_type, value] = fields(bag)?;
            match bag_type.strip_prefix(BAG_TYPES) {
                Some([1]) => file.key = Some(value.to_vec()),
                Some([2]) => file.key = Some(decrypt_pkcs8(first(value)?, password)?),
                Some([3]) => {
                    let [_type, certificate] = fields(first(value)?)?;
                    file.certificates.push(first(certificate)?.to_vec());
                }
                _ => {}
            }
        }
    }
    Ok(file)
}
