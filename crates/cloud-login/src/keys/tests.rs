//! The files are the seeds of the fuzz target. OpenSSL 3 has written them, all with one key that protects nothing.

use super::{KeyError, KeyFile};

fn read(name: &str, password: &str) -> Result<KeyFile, KeyError> {
    KeyFile::parse(&std::fs::read(crate::tests::key_file(name)).unwrap(), password)
}

#[test]
fn each_format_has_the_same_key_and_needs_its_password() {
    let expected = read("plain.pem", "").unwrap().rsa_key().unwrap().public_key();
    for name in
        ["pkcs8-aes.pem", "pkcs8-des.pem", "traditional-aes.pem", "traditional-des.pem", "aes.pfx", "legacy.pfx"]
    {
        assert_eq!(read(name, "made-up").unwrap().rsa_key().unwrap().public_key(), expected, "{name}");
        assert_eq!(read(name, "wrong").err(), Some(KeyError::Password), "{name}");
    }
    assert_eq!(read("no-password.pfx", "").unwrap().rsa_key().unwrap().public_key(), expected);
}

#[test]
fn the_certificate_of_the_key_leads_the_chain() {
    let mut file = read("legacy.pfx", "made-up").unwrap();
    let key = file.rsa_key().unwrap();
    let own = file.certificates.remove(0);
    assert_eq!(file.chain(&key), Err(KeyError::NoCertificate));
    file.certificates.push(own.clone());
    assert_eq!(file.chain(&key).unwrap(), [&own, &file.certificates[0]]);
}
