//! Reads the tenants file, and indexes its tokens.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::TextError;
use config::tenants::{parse_next_tenants, parse_tenants};
use model::TenantId;
use sha2::{Digest, Sha256};
use tenants::{TenantToken, TenantsFile};

/// Maximum size of the file, to protect memory. A thousand tenants with ten tokens each take 1.3 MB.
pub(crate) const FILE_BYTES_MAX: u64 = 16 << 20;

/// Why a tenants file is not used.
#[derive(Debug, thiserror::Error)]
pub enum TenantsFileError {
    #[error("read {path}: {cause}")]
    Read { path: PathBuf, cause: io::Error },
    #[error("{path} has more than {} MiB", FILE_BYTES_MAX >> 20)]
    TooLarge { path: PathBuf },
    #[error("{path}:{}: {cause}", .cause.at())]
    Rejected { path: PathBuf, cause: TextError },
}

/// Reads and checks a file as a process does at its start.
pub fn check_file(path: &Path) -> Result<Arc<TenantsFile>, TenantsFileError> {
    Ok(LoadedFile::parse(path, &read(path)?, None)?.file)
}

/// A valid file. The default is that of a process without one.
#[derive(Default)]
pub(crate) struct LoadedFile {
    pub(crate) file: Arc<TenantsFile>,
    /// The tokens by hash. The timing of a look-up can reveal only parts of a hash, which lead to no token.
    pub(crate) tokens: HashMap<[u8; 32], (TenantId, TenantToken)>,
    pub(crate) checksum: u64,
}

impl LoadedFile {
    /// `in_force` is the previous file, if tenants are on.
    pub(crate) fn parse(
        path: &Path,
        text: &str,
        in_force: Option<&TenantsFile>,
    ) -> Result<LoadedFile, TenantsFileError> {
        let dir = path.parent().unwrap_or(Path::new("")).to_string_lossy();
        let parsed = in_force.map_or_else(|| parse_tenants(text, &dir), |old| parse_next_tenants(text, &dir, old));
        let file = parsed.map_err(|cause| TenantsFileError::Rejected { path: path.to_owned(), cause })?;
        let mut tokens = HashMap::new();
        for (id, tenant) in &file.tenants {
            tokens.extend(tenant.tokens.iter().map(|token| (token.sha256, (id.clone(), token.clone()))));
        }
        tokens.extend(file.operator_tokens.iter().map(|token| (token.sha256, (TenantId::anonymous(), token.clone()))));
        Ok(LoadedFile { file: Arc::new(file), tokens, checksum: checksum(text) })
    }
}

pub(crate) fn read(path: &Path) -> Result<String, TenantsFileError> {
    let failed = |cause| TenantsFileError::Read { path: path.to_owned(), cause };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(TenantsFileError::TooLarge { path: path.to_owned() });
    }
    config::text_of(bytes).map_err(failed)
}

/// The checksum must be the same in every Narthex version, because nodes compare it. Never zero.
pub(crate) fn checksum(text: &str) -> u64 {
    Sha256::digest(text).iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte)).max(1)
}
