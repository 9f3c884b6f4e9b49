//! Decrypts what a password protects: PBES2 (RFC 8018), the schemes of PKCS #12 (RFC 7292), and OpenSSL's traditional PEM.

use std::num::NonZeroU32;

use aws_lc_rs::cipher::{AES_128, AES_192, AES_256, DecryptingKey, DecryptionContext, UnboundCipherKey};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use aws_lc_rs::pbkdf2;
use des::TdesEde3;
use des::cipher::consts::U8;
use des::cipher::{BlockCipherDecrypt, KeyInit};
use md5::{Digest, Md5};
use rc2::Rc2;

use super::KeyError;
use super::der::{elements, fields, first};

/// Bounds the CPU time of a key derivation. OpenSSL uses 2,048 iterations.
const ITERATIONS_MAX: u32 = 1_000_000;

/// Object identifiers as DER content: two prefixes, then whole ones.
const RSADSI: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d";
const AES: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x01";
const PBKDF2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
const DES_EDE3_CBC: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x03\x07";

/// All are used in CBC mode.
#[derive(Clone, Copy)]
enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    Rc2With40Bits,
    TripleDes,
}

/// `info` is the content of an `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_pkcs8(info: &[u8], password: &str) -> Result<Vec<u8>, KeyError> {
    let [algorithm, data] = fields(info)?;
    decrypt(algorithm, data, password)
}

/// `algorithm` is the content of an `AlgorithmIdentifier`.
pub(super) fn decrypt(algorithm: &[u8], data: &[u8], password: &str) -> Result<Vec<u8>, KeyError> {
    let [scheme, parameters] = fields(algorithm)?;
    let cipher = match scheme.strip_prefix(RSADSI) {
        Some([1, 5, 13]) => return decrypt_pbes2(parameters, data, password),
        Some([1, 12, 1, 3]) => Cipher::TripleDes,
        Some([1, 12, 1, 6]) => Cipher::Rc2With40Bits,
        _ => return Err(KeyError::Encryption),
    };
    let [salt, count] = fields(parameters)?;
    let count = iterations(count)?;
    let key = derive_pkcs12(1, password, salt, count);
    let iv = derive_pkcs12(2, password, salt, count);
    cipher.decrypt(&key[..cipher.key_bytes()], &iv[..8], data)
}

fn decrypt_pbes2(parameters: &[u8], data: &[u8], password: &str) -> Result<Vec<u8>, KeyError> {
    let [derivation, encryption] = fields(parameters)?;
    let [cipher, iv] = fields(encryption)?;
    let cipher = match cipher.strip_prefix(AES) {
        Some([2]) => Cipher::Aes128,
        Some([22]) => Cipher::Aes192,
        Some([42]) => Cipher::Aes256,
        None if cipher == DES_EDE3_CBC => Cipher::TripleDes,
        _ => return Err(KeyError::Encryption),
    };
    let [PBKDF2, parameters] = fields(derivation)? else { return Err(KeyError::Encryption) };
    let [salt, count] = fields(parameters)?;
    // The optional key length before the optional function is a number of one byte.
    let function = elements(parameters)?.into_iter().skip(2).find_map(|field| first(field).ok());
    let function = match function.map(|function| function.strip_prefix(RSADSI)) {
        None | Some(Some([2, 7])) => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(Some([2, 9])) => pbkdf2::PBKDF2_HMAC_SHA256,
        Some(Some([2, 10])) => pbkdf2::PBKDF2_HMAC_SHA384,
        Some(Some([2, 11])) => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(_) => return Err(KeyError::Encryption),
    };
    let mut key = vec![0; cipher.key_bytes()];
    pbkdf2::derive(function, iterations(count)?, salt, password.as_bytes(), &mut key);
    cipher.decrypt(&key, iv, data)
}

/// `info` is the value of the header `DEK-Info`. Source: `EVP_BytesToKey` in OpenSSL's manual.
pub(super) fn decrypt_pem(info: &str, data: &[u8], password: &str) -> Result<Vec<u8>, KeyError> {
    let (cipher, hex) = info.trim().split_once(',').ok_or(KeyError::Format)?;
    let cipher = match cipher {
        "AES-128-CBC" => Cipher::Aes128,
        "AES-192-CBC" => Cipher::Aes192,
        "AES-256-CBC" => Cipher::Aes256,
        "DES-EDE3-CBC" => Cipher::TripleDes,
        _ => return Err(KeyError::Encryption),
    };
    let iv = u128::from_str_radix(hex, 16).map_err(|_| KeyError::Format)?.to_be_bytes();
    let iv = if hex.len() == 16 { &iv[8..] } else { &iv[..] };
    let seed = [password.as_bytes(), &iv[..8]].concat();
    let mut key = Md5::digest(&seed).to_vec();
    key.extend(Md5::digest([&key[..], &seed].concat()));
    cipher.decrypt(&key[..cipher.key_bytes()], iv, data)
}

fn iterations(integer: &[u8]) -> Result<NonZeroU32, KeyError> {
    let count = integer.iter().try_fold(0_u32, |count, byte| Some(count.checked_mul(256)? + u32::from(*byte)));
    count.filter(|count| *count <= ITERATIONS_MAX).and_then(NonZeroU32::new).ok_or(KeyError::Encryption)
}

/// Derives 40 bytes of a key (`purpose` 1) or an initialization vector (2). Source: RFC 7292, appendix B.2.
fn derive_pkcs12(purpose: u8, password: &str, salt: &[u8], count: NonZeroU32) -> Vec<u8> {
    const BLOCK_BYTES: usize = 64;
    let repeated =
        |bytes: &[u8]| Vec::from_iter(bytes.iter().copied().cycle().take(bytes.len().next_multiple_of(BLOCK_BYTES)));
    let password = Vec::from_iter(password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes));
    let mut input = [repeated(salt), repeated(&password)].concat();
    let mut derived = Vec::new();
    for _ in 0..2 {
        let mut hash = [&[purpose; BLOCK_BYTES][..], &input].concat();
        for _ in 0..count.get() {
            hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &hash).as_ref().to_vec();
        }
        let addend = repeated(&hash);
        for block in input.chunks_mut(BLOCK_BYTES) {
            let mut carry = 1;
            for (byte, added) in block.iter_mut().zip(&addend).rev() {
                [carry, *byte] = (u16::from(*byte) + u16::from(*added) + u16::from(carry)).to_be_bytes();
            }
        }
        derived.extend(hash);
    }
    derived
}

impl Cipher {
    fn key_bytes(self) -> usize {
        match self {
            Cipher::Rc2With40Bits => 5,
            Cipher::Aes128 => 16,
            Cipher::Aes192 | Cipher::TripleDes => 24,
            Cipher::Aes256 => 32,
        }
    }

    /// The plain text is one ASN.1 element with padding, unless the key is wrong.
    fn decrypt(self, key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, KeyError> {
        let plain = match self {
            Cipher::Aes128 => decrypt_aes(&AES_128, key, iv, data),
            Cipher::Aes192 => decrypt_aes(&AES_192, key, iv, data),
            Cipher::Aes256 => decrypt_aes(&AES_256, key, iv, data),
            Cipher::Rc2With40Bits => decrypt_blocks(&Rc2::new_with_eff_key_len(key, 40), iv, data),
            Cipher::TripleDes => TdesEde3::new_from_slice(key).ok().and_then(|des| decrypt_blocks(&des, iv, data)),
        };
        let mut plain = plain.ok_or(KeyError::Format)?;
        let padding = plain.last().copied().unwrap_or_default();
        let padded = plain.split_off(plain.len().saturating_sub(padding.into()));
        let is_right = padded.iter().all(|byte| *byte == padding) && elements(&plain).is_ok_and(|all| all.len() == 1);
        if is_right { Ok(plain) } else { Err(KeyError::Password) }
    }
}

fn decrypt_aes(aes: &'static aws_lc_rs::cipher::Algorithm, key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let key = DecryptingKey::cbc(UnboundCipherKey::new(aes, key).ok()?).ok()?;
    let mut plain = data.to_vec();
    key.decrypt(&mut plain, DecryptionContext::Iv128(iv.try_into().ok()?)).ok()?;
    Some(plain)
}

fn decrypt_blocks(cipher: &impl BlockCipherDecrypt<BlockSize = U8>, iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let mut previous: &[u8; 8] = iv.try_into().ok()?;
    let (blocks, []) = data.as_chunks::<8>() else { return None };
    let mut plain = Vec::new();
    for encrypted in blocks {
        let mut block = (*encrypted).into();
        cipher.decrypt_block(&mut block);
        plain.extend(block.iter().zip(previous).map(|(byte, mask)| byte ^ mask));
        previous = encrypted;
    }
    Some(plain)
}
