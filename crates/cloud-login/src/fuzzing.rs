//! Entry point for fuzzing.

/// A file with keys and certificates, whose password is `made-up`.
pub fn fuzz_key_file(bytes: &[u8]) {
    if let Ok(file) = crate::keys::KeyFile::parse(bytes, "made-up") {
        drop(file.rsa_key());
        drop(file.subject_values());
    }
}
