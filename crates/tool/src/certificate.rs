//! `certificate`: makes one certificate for all nodes of a cluster, and the file for `--grpc.config.file`.

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::TimestampMs;
use rcgen::{CertificateParams, DnType, IsCa, KeyPair};

const VALIDITY: Duration = Duration::from_hours(3650 * 24);
/// The certificate is valid from this long ago, so that a node whose clock is behind accepts it.
const CLOCK_TOLERANCE: Duration = Duration::from_hours(24);

const CONFIG: &str = "\
tls_server_config:
  cert_file: tls.crt
  key_file: tls.key
  client_auth_type: RequireAndVerifyClientCert
  client_ca_file: ca.crt
";

#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("write {}", .0.display())]
    Write(PathBuf, #[source] io::Error),
    #[error("{} exists, but {missing} does not: add it, or give an empty folder", .existing.display())]
    Incomplete { existing: PathBuf, missing: &'static str },
    #[error("make a certificate")]
    Generate(#[from] rcgen::Error),
}

/// Changes no file that exists, because a new key would lock out the nodes that have the old one. `name` is the one
/// that all nodes share. Returns a message for the user.
pub fn write(folder: &Path, name: &str, now: TimestampMs) -> Result<String, CertificateError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
    created.map_err(|e| CertificateError::Write(folder.to_owned(), e))?;
    let files = ["tls.key", "ca.crt", "tls.crt"];
    let existing = files.iter().map(|file| folder.join(file)).find(|path| path.exists());
    let missing = files.into_iter().find(|file| !folder.join(file).exists());
    let done = match (existing, missing) {
        (Some(existing), Some(missing)) => return Err(CertificateError::Incomplete { existing, missing }),
        (Some(_), None) => "Kept the certificate",
        (None, _) => {
            let key = KeyPair::generate()?;
            let certificate = parameters(name, now)?.self_signed(&key)?.pem();
            create(&folder.join("tls.key"), &key.serialize_pem())?;
            create(&folder.join("ca.crt"), &certificate)?;
            create(&folder.join("tls.crt"), &certificate)?;
            "Made a certificate for ten years"
        }
    };
    let config = folder.join("grpc.yml");
    if !config.exists() {
        create(&config, CONFIG)?;
    }
    Ok(format!(
        "{done} in {}. Whoever has its key can change the cluster.\n\
         Copy the folder to each node, and give every node --grpc.config.file={}\n",
        folder.display(),
        config.display()
    ))
}

fn parameters(name: &str, now: TimestampMs) -> Result<CertificateParams, rcgen::Error> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(u64::try_from(now.0 / 1000).unwrap_or(0));
    let mut parameters = CertificateParams::new([name.to_owned()])?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::ExplicitNoCa;
    parameters.not_before = now - CLOCK_TOLERANCE;
    parameters.not_after = now + VALIDITY;
    Ok(parameters)
}

fn create(path: &Path, text: &str) -> Result<(), CertificateError> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|e| CertificateError::Write(path.to_owned(), e))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_key_is_private_and_is_never_replaced() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("tls");
        let run = || write(&folder, "node", TimestampMs(0)).unwrap_or_else(|e| e.to_string());
        assert!(run().starts_with("Made a certificate"));
        let key = folder.join("tls.key");
        assert_eq!([&folder, &key].map(|path| fs::metadata(path).unwrap().mode() & 0o777), [0o700, 0o600]);

        let first = fs::read(&key).unwrap();
        fs::remove_file(folder.join("grpc.yml")).unwrap();
        assert!(run().starts_with("Kept the certificate"));
        assert!(folder.join("grpc.yml").exists());
        fs::remove_file(folder.join("tls.crt")).unwrap();
        assert!(run().contains("tls.key exists, but tls.crt does not"));
        assert_eq!(fs::read(&key).unwrap(), first);
    }
}
