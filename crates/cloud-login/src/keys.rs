//! RSA keys and certificates in PEM or PKCS #12 files, and signatures with these keys.

mod der;
mod encryption;
mod pkcs12;
#[cfg(test)]
mod tests;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RsaEncoding};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::Value;

/// How long a signed token is valid. Entra ID accepts at most ten minutes.
const ASSERTION_SECONDS: i64 = 600;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("neither valid PEM nor valid PKCS #12")]
    Format,
    #[error("cannot decrypt: the password is incorrect or missing")]
    Password,
    #[error("the encryption is not supported: use AES in CBC mode, with PBKDF2 and at most a million iterations")]
    Encryption,
    #[error("no RSA private key of 2048 to 8192 bits")]
    NoKey,
    #[error("no certificate for the private key")]
    NoCertificate,
    #[error("the RSA operation has failed")]
    Rsa,
}

/// The content of a file, decrypted, as DER.
#[derive(Default)]
pub struct KeyFile {
    key: Option<Vec<u8>>,
    pub certificates: Vec<Vec<u8>>,
}

impl KeyFile {
    pub fn parse(bytes: &[u8], password: &str) -> Result<KeyFile, KeyError> {
        let text = String::from_utf8_lossy(bytes);
        if !text.contains("-----BEGIN ") {
            return pkcs12::parse(bytes, password);
        }
        let mut file = KeyFile::default();
        for block in text.split("-----BEGIN ").skip(1) {
            let (label, rest) = block.split_once("-----").ok_or(KeyError::Format)?;
            let (body, _) = rest.split_once("-----END ").ok_or(KeyError::Format)?;
            let encoded =
                String::from_iter(body.lines().filter(|line| !line.contains(':')).flat_map(str::split_whitespace));
            let der = BASE64_STANDARD.decode(encoded).map_err(|_| KeyError::Format)?;
            match (label, body.lines().find_map(|line| line.trim().strip_prefix("DEK-Info:"))) {
                ("CERTIFICATE", _) => file.certificates.push(der),
                ("ENCRYPTED PRIVATE KEY", _) => {
                    file.key = Some(encryption::decrypt_pkcs8(der::first(&der)?, password)?)
                }
                ("PRIVATE KEY" | "RSA PRIVATE KEY", None) => file.key = Some(der),
                ("PRIVATE KEY" | "RSA PRIVATE KEY", Some(info)) => {
                    file.key = Some(encryption::decrypt_pem(info, &der, password)?)
                }
                _ => {}
            }
        }
        Ok(file)
    }

    pub fn rsa_key(&self) -> Result<RsaKey, KeyError> {
        let der = self.key.as_ref().ok_or(KeyError::NoKey)?;
        KeyPair::from_pkcs8(der).or_else(|_| KeyPair::from_der(der)).map(RsaKey).map_err(|_| KeyError::NoKey)
    }

    /// The certificates, with that of `key` first.
    pub(crate) fn chain(&self, key: &RsaKey) -> Result<Vec<&[u8]>, KeyError> {
        let has_key = |der: &&[u8]| {
            let parsed = x509_parser::parse_x509_certificate(der);
            parsed.is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *key.0.public_key().as_ref())
        };
        let mut chain = Vec::from_iter(self.certificates.iter().map(Vec::as_slice));
        let leaf = chain.iter().position(has_key).ok_or(KeyError::NoCertificate)?;
        chain[..=leaf].rotate_right(1);
        Ok(chain)
    }

    /// The values in the subject of the first certificate.
    pub fn subject_values(&self) -> Result<Vec<String>, KeyError> {
        let der = self.certificates.first().ok_or(KeyError::NoCertificate)?;
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|_| KeyError::Format)?;
        Ok(certificate.subject().iter_attributes().filter_map(|one| one.as_str().ok()).map(str::to_owned).collect())
    }
}

/// Named as in RFC 7518.
#[derive(Clone, Copy)]
pub enum SignatureAlgorithm {
    Ps256,
    Rs256,
    Rs512,
}

impl SignatureAlgorithm {
    fn name_and_encoding(self) -> (&'static str, &'static dyn RsaEncoding) {
        match self {
            SignatureAlgorithm::Ps256 => ("PS256", &RSA_PSS_SHA256),
            SignatureAlgorithm::Rs256 => ("RS256", &RSA_PKCS1_SHA256),
            SignatureAlgorithm::Rs512 => ("RS512", &RSA_PKCS1_SHA512),
        }
    }
}

pub struct RsaKey(KeyPair);

impl RsaKey {
    /// Blocks for a fraction of a second.
    pub fn generate() -> Result<RsaKey, KeyError> {
        KeyPair::generate(KeySize::Rsa2048).map(RsaKey).map_err(|_| KeyError::Rsa)
    }

    /// A `SubjectPublicKeyInfo` as DER.
    pub fn public_key(&self) -> Result<Vec<u8>, KeyError> {
        Ok(self.0.public_key().as_der().map_err(|_| KeyError::Rsa)?.as_ref().to_vec())
    }

    pub fn sign(&self, algorithm: SignatureAlgorithm, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        let mut signature = vec![0; self.0.public_modulus_len()];
        let (_, encoding) = algorithm.name_and_encoding();
        self.0.sign(encoding, &SystemRandom::new(), message, &mut signature).map_err(|_| KeyError::Rsa)?;
        Ok(signature)
    }

    /// A JSON Web Token for one login (RFC 7523). Adds the algorithm to `header`, and an ID and times to `claims`.
    pub fn assertion(
        &self,
        algorithm: SignatureAlgorithm,
        mut header: Value,
        mut claims: Value,
    ) -> Result<String, KeyError> {
        header["alg"] = algorithm.name_and_encoding().0.into();
        header["typ"] = "JWT".into();
        let now = process::clock::now().0 / 1000;
        claims["iat"] = now.into();
        claims["exp"] = (now + ASSERTION_SECONDS).into();
        claims["jti"] = random_uuid().into();
        let signed = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        Ok(format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(self.sign(algorithm, signed.as_bytes())?)))
    }
}

pub fn sha256(bytes: &[u8]) -> Vec<u8> {
    digest(&SHA256, bytes).as_ref().to_vec()
}

/// A UUID of version 4.
fn random_uuid() -> String {
    let hex = format!("{:032x}", rand::random::<u128>());
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}
