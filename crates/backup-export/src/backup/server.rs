//! The requests of backups and restores, and the tenants that they are for.

use std::path::Path;

use bucket::{StoredRuleGroup, TenantContents};
use httpclient::header::CONTENT_TYPE;
use httpclient::{HeaderMap, HeaderName, HeaderValue, Method};
use model::TenantId;
use sample_transfer::{Connection, Response, TransferProgress};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use ulid::Ulid;

use crate::backup::Error;
use crate::backup::files::{BackupFileWriter, BlockFileSizes};

/// Maximum size of a response: enough for the `meta.json` of 100,000 blocks.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// `narthex all` or a cluster.
pub struct BackupServer {
    /// The connection for remote read and rule groups.
    pub(crate) queries: Connection,
    /// The connection for blocks.
    pub(crate) blocks: Connection,
    has_tenants: bool,
    /// The name that requests use for the tenant that is stored as `anonymous`.
    default: String,
    pub(crate) tenants: Vec<TenantId>,
    /// Whether `tenants` are all tenants: no flag and no token has restricted them.
    pub(crate) is_whole: bool,
}

#[derive(Deserialize)]
struct BackupApiResponse<T> {
    data: T,
}

#[derive(Deserialize)]
struct TenantList {
    enabled: bool,
    operator: bool,
    #[serde(default)]
    anonymous: bool,
    default: String,
    tenants: Vec<ListedTenant>,
}

#[derive(Deserialize)]
struct ListedTenant {
    name: String,
}

/// The limit of one request.
const LOSSES_MAX: usize = 64;

impl BackupServer {
    /// Requests the tenants that the credentials may use. `only` selects one of them. In a cluster, `queries` leads to
    /// a querier and `blocks` to a compactor.
    pub fn connect(queries: Connection, blocks: Connection, only: Option<&TenantId>) -> Result<BackupServer, Error> {
        let list: TenantList = parse(queries.get("/api/v1/status/tenants")?)?;
        // A backup that silently lacked all other tenants would look complete.
        if list.anonymous && only.is_none() {
            return Err(Error::Anonymous);
        }
        let names =
            list.tenants.iter().map(|tenant| tenant.name.as_str()).chain(list.anonymous.then_some(&*list.default));
        let selected = names.filter(|name| only.is_none_or(|only| only.as_str() == *name));
        let stored = |name: &str| TenantId::new(if name == list.default { TenantId::ANONYMOUS } else { name });
        let tenants: Vec<TenantId> = selected.filter_map(stored).collect();
        if tenants.is_empty() {
            return Err(only.cloned().map_or(Error::NoTenants, Error::UnknownTenant));
        }
        // Only operators may request the cluster ID.
        if queries.name() != blocks.name()
            && let (Ok(first), Ok(second)) = (cluster_id(&queries), cluster_id(&blocks))
            && first != second
        {
            return Err(Error::TwoClusters);
        }
        let is_whole = list.operator && only.is_none();
        Ok(BackupServer { queries, blocks, has_tenants: list.enabled, default: list.default, tenants, is_whole })
    }

    /// The stored names of the tenants that the credentials and flags select.
    pub fn tenants(&self) -> &[TenantId] {
        &self.tenants
    }

    /// Sends all later requests as `tenant`, which is one of [`BackupServer::tenants`].
    pub(crate) fn select(&mut self, tenant: &TenantId) {
        assert!(self.tenants.contains(tenant), "a server without tenants would ignore the name {tenant}");
        let name = if tenant.is_anonymous() { self.default.as_str() } else { tenant.as_str() };
        if let (true, Ok(value)) = (self.has_tenants, HeaderValue::try_from(name)) {
            for connection in [&mut self.queries, &mut self.blocks] {
                connection.set_header(HeaderName::from_static("x-scope-orgid"), value.clone());
            }
        }
    }

    pub(crate) fn contents(&self) -> Result<TenantContents, Error> {
        parse(self.get("/api/v1/backup")?)
    }

    pub(crate) fn files(&self, block: Ulid) -> Result<BlockFileSizes, Error> {
        let mut files: BlockFileSizes = parse(self.get(&format!("/api/v1/backup/blocks/{block}"))?)?;
        files.retain(|name, _| bucket::is_block_file(name));
        Ok(files)
    }

    /// The tenants with blocks that a backup of the whole server lacks. Call it only before [`BackupServer::select`],
    /// because a request that names a tenant is not an operator's request.
    pub(crate) fn unlisted_tenants(&self) -> Result<Vec<String>, Error> {
        if self.is_whole { parse(self.blocks.get("/api/v1/status/tenants/unlisted")?) } else { Ok(Vec::new()) }
    }

    /// Whether the server has recorded that all samples of a block were deleted.
    pub(crate) fn is_emptied(&self, block: Ulid) -> Result<bool, Error> {
        parse(self.get(&format!("/api/v1/backup/emptied/{block}"))?)
    }

    /// Updates the server's metric of the last backup.
    pub(crate) fn report_complete(&self) -> Result<(), Error> {
        self.blocks.send(Method::POST, "/api/v1/backup/complete", HeaderMap::new(), bytes::Bytes::new())?;
        Ok(())
    }

    /// Lets queries warn about these times. Only for an operator, because it concerns all tenants.
    pub(crate) fn record_losses(&self, losses: &[(i64, i64)]) -> Result<(), Error> {
        for part in losses.chunks(LOSSES_MAX) {
            self.blocks.post_json("/api/v1/admin/losses", &serde_json::json!(part))?;
        }
        Ok(())
    }

    /// Copies one of [`BackupServer::files`] into `folder`. `on_piece` gets the bytes of each piece.
    pub(crate) fn download(
        &self,
        block: Ulid,
        name: &str,
        folder: &Path,
        mut on_piece: impl FnMut(u64),
    ) -> Result<(), Error> {
        let mut response = self.get(&format!("/api/v1/backup/blocks/{block}/{name}"))?;
        let mut file = BackupFileWriter::create(folder, name)?;
        while let Some(piece) = response.chunk()? {
            file.write(&piece)?;
            on_piece(piece.len() as u64);
        }
        file.finish()
    }

    pub(crate) fn set_rule_group(&self, group: &StoredRuleGroup) -> Result<(), Error> {
        let StoredRuleGroup { namespace, name, definition, .. } = group.clone();
        let escaped = model::percent::escape(&namespace);
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/yaml"))]);
        let sent = self.queries.send(Method::POST, &format!("/config/v1/rules/{escaped}"), headers, definition.into());
        sent.map(drop).map_err(|source| Error::RuleGroup { namespace, name, source: Box::new(source) })
    }

    fn get(&self, path: &str) -> Result<Response<'_>, sample_transfer::Error> {
        sample_transfer::with_retries(&TransferProgress::new("", 0, ""), || match self.blocks.get(path) {
            // Unlike in an upload, a 404 is not transient here.
            Err(error @ sample_transfer::Error::Rejected { status: 404, .. }) => Ok(Err(error)),
            responded => responded.map(Ok),
        })?
    }
}

fn cluster_id(connection: &Connection) -> Result<serde_json::Value, Error> {
    let status: serde_json::Value = parse(connection.get("/api/v1/status/cluster")?)?;
    Ok(status["cluster"].clone())
}

fn parse<T: DeserializeOwned>(response: Response<'_>) -> Result<T, Error> {
    let url = response.url().to_owned();
    let reply = serde_json::from_slice::<BackupApiResponse<T>>(&response.read(RESPONSE_BYTES_MAX)?);
    reply.map(|reply| reply.data).map_err(|source| Error::InvalidResponse { url, source })
}
